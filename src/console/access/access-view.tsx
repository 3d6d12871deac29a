import type { VNode } from "preact";
import { Page } from "../ui/layout.tsx";

export function AccessView(): VNode {
  return <Page title="Access">{null}</Page>;
}
