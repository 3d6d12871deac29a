import type { VNode } from "preact";
import { Page } from "../ui/layout.tsx";

export function ClusterView(): VNode {
  return <Page title="Cluster">{null}</Page>;
}
