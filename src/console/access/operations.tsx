/**
 * The operations of the policy, and the lists in which they appear.
 * @module
 */
import type { VNode } from "preact";
import type { Operation } from "../core/caller.ts";
import { Badge, None } from "../ui/values.tsx";

export const meanings: Readonly<Record<Operation, string>> = {
  view: "Read records, and see streams",
  read: "View, and use cursors and groups",
  contribute: "Append records, but not close or fence streams",
  append: "Append records, close and fence streams",
  create: "Create streams",
  configure: "Change settings, cursors and groups",
  delete: "Delete and trim streams",
  observe: "See the cluster and its metrics",
  administer: "Manage the policy, tokens and nodes",
};

export const operations = Object.keys(meanings) as readonly Operation[];

export function isOnCluster(operation: string): boolean {
  return operation === "observe" || operation === "administer";
}

export function OperationList({ allow }: { readonly allow: readonly string[] }): VNode {
  return (
    <span class="access-list">
      {allow.map((operation) => (
        <Badge key={operation} tone={operation === "administer" ? "warning" : "info"}>
          {operation}
        </Badge>
      ))}
    </span>
  );
}

/** Cluster operations have no streams. */
export function StreamList({ streams }: { readonly streams: readonly string[] }): VNode {
  return streams.length === 0 ? <span class="muted">the cluster</span> : <NameList names={streams} />;
}

export function NameList({ names }: { readonly names: readonly string[] }): VNode {
  if (names.length === 0) return <None />;
  return (
    <span class="access-list">
      {names.map((name) => (
        <code key={name}>{name}</code>
      ))}
    </span>
  );
}

/** The items of a list that the user has typed. */
export function itemsIn(text: string): string[] {
  return text
    .split(",")
    .map((item) => item.trim())
    .filter((item) => item !== "");
}
