/**
 * Compares the options that must be the same on all nodes with those that the other nodes report. The gate checks them
 * at a feature's first use, but a node may join or restart with other options later.
 * @module
 */
import type { Notice } from "../model/notice.ts";
import type { NodeId } from "../raft/types.ts";
import type { SharedOptions } from "../routing/cluster-view.ts";
import { archiveFeature, type GatedFeature } from "../wire/features.ts";
import { listed } from "./admin-context.ts";

/** Maximum number of nodes that a notice names. */
const namesMax = 5;

/** @param features The features that the cluster has used. Options of other features may differ. */
export function mismatchNotices(
  { pushKeys = [], archiveLocation }: SharedOptions,
  others: ReadonlyMap<NodeId, SharedOptions>,
  features: readonly GatedFeature[],
): Notice[] {
  const nodesWith = (differs: (other: SharedOptions) => boolean) => {
    const nodes = [...others].flatMap(([node, options]) => (differs(options) ? node : []));
    return nodes.length === 0 ? undefined : `${nodes.length === 1 ? "node" : "nodes"} ${listed(nodes, namesMax)}`;
  };
  const notices: Notice[] = [];
  // During a rotation the lists of keys differ, but overlap.
  const withOtherKey = nodesWith((other) => other.pushKeys?.every((key) => !pushKeys.includes(key)) === true);
  if (features.includes("push") && withOtherKey !== undefined) {
    notices.push({
      kind: "push_key_differs",
      severity: "warning",
      what: `the push key of ${withOtherKey} is missing, so subscriptions may be blocked`,
      todo: "Restart with the same --push-key on all nodes",
    });
  }
  // A node without an archive has a notice of its own.
  const elsewhere = nodesWith((other) => (other.archiveLocation ?? archiveLocation) !== archiveLocation);
  if (features.includes(archiveFeature) && archiveLocation !== undefined && elsewhere !== undefined) {
    notices.push({
      kind: "archive_differs",
      severity: "warning",
      what: `--archive differs from that of ${elsewhere}, so the leaders may split the archive`,
      todo: 'Run "tailrace archive status", and restart with the same --archive on all nodes',
    });
  }
  return notices;
}
