/**
 * Compares the options that must be the same on all nodes with those that the other nodes report. A node reports only
 * options that another node has named, so an older node that names none causes no notice.
 * @module
 */
import type { Notice } from "../../model/notice.ts";
import type { NodeId } from "../../raft/types.ts";
import type { SharedOptions } from "../../routing/cluster-view.ts";
import { archiveFeature, type GatedFeature } from "../../wire/features.ts";
import { listed } from "../common/admin-context.ts";

/** Maximum number of nodes that a notice names. */
const namesMax = 5;

/** @param features The features that the cluster has used. */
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
  if (withOtherKey !== undefined) {
    notices.push({
      kind: "push_key_differs",
      severity: "warning",
      what: `the push key of ${withOtherKey} is missing, so subscriptions may be blocked`,
      todo: "Restart with the same --push-key on all nodes",
    });
  }
  const elsewhere = nodesWith((other) => (other.archiveLocation ?? archiveLocation) !== archiveLocation);
  const isUsed = features.includes(archiveFeature);
  // If most nodes agree, only the others report the difference.
  const locations = [archiveLocation, ...[...others.values()].map((other) => other.archiveLocation)].flatMap(
    (location) => location ?? [],
  );
  const isInMajority = 2 * locations.filter((location) => location === archiveLocation).length > locations.length;
  // Once the archive is used, a node without one has a notice of its own.
  if (elsewhere !== undefined && !isInMajority && !(isUsed && archiveLocation === undefined)) {
    notices.push({
      kind: "archive_differs",
      severity: "warning",
      what: `--archive differs from that of ${elsewhere}, so ${isUsed ? "the leaders may split the archive" : "streams may not be archived"}`,
      todo: 'Run "tailrace archive status", and restart with the same --archive on all nodes',
    });
  }
  return notices;
}
