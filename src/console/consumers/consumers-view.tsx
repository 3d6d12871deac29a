import type { VNode } from "preact";
import { Page } from "../ui/layout.tsx";

export function ConsumersView(): VNode {
  return <Page title="Consumers">{null}</Page>;
}
