import type { VNode } from "preact";
import { route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Page } from "../ui/layout.tsx";
import { StreamPage } from "./stream-page.tsx";

export function StreamsView(): VNode {
  const { name } = useStore(route);
  return name === "" ? <Page title="Streams">{null}</Page> : <StreamPage name={name} />;
}
