/**
 * Reports seeds that belong to another cluster.
 * - A cluster with several voters has agreed on its members, so a wrong seed only makes the node degraded.
 * - A node that is its cluster's only voter may be one of several that were restored from one backup, and that clients
 *   take for one cluster. Each would acknowledge other records at the same offset, so none accepts changes.
 * @module
 */
import type { ForeignSeed } from "../../membership/discovery.ts";

/** Maximum number of seeds that a message names. */
const namesMax = 3;

const olderHint =
  "That cluster is older. If this one has replaced it after a repair or a restore, stop that node, move its data folder away, and start it " +
  "with an empty one. Keep the old folder, which may have other records. Otherwise, correct --seeds";
const replacedHint =
  "That cluster is newer. If it comes from a repair or a restore, it has replaced this one: stop this node, move its data folder away, " +
  "and start it with an empty one. Keep the old folder, which may have other records. Don't repair again. Otherwise, correct --seeds, or start the other node with its folder of this cluster. " +
  "If it has none, start it with an empty data folder, and keep its old one";

/** Says which seeds are wrong, and what to do. Undefined if there are none. */
export function foreignSeedsWords(
  seeds: readonly ForeignSeed[],
  isSoleVoter: boolean,
): { readonly why: string; readonly todo: string } | undefined {
  if (seeds.length === 0) return undefined;
  const named = seeds
    .slice(0, namesMax)
    .map(({ node, peerAddress, clusterId }) => `node "${node}" at ${peerAddress} (cluster ${clusterId})`);
  const which =
    seeds.length === 1 ? "a seed belongs to another cluster" : `${seeds.length} seeds belong to other clusters`;
  const why = `${which}: ${named.join(", ")}${seeds.length > namesMax ? " and more" : ""}`;
  if (!isSoleVoter) return { why, todo: seeds.some(({ isNewer }) => isNewer) ? replacedHint : olderHint };
  return {
    why: `${why}. This node is the only voter of its cluster, and accepts no appends or other changes meanwhile`,
    todo:
      `If this node was repaired or restored, stop ${seeds
        .map(({ node }) => node)
        .sort()
        .join(", ")}, move their data folders away, and start them with empty ones. ` +
      "If a backup was restored on several nodes, keep the one with the newest records instead. " +
      "Keep the old folders, which may have other records. Otherwise, correct --seeds",
  };
}
