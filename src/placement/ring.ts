/**
 * Copysets. The voters form a ring, and a leader's followers are its neighbours. So a node replicates with few others,
 * however large the cluster is, and each message carries the batches of many streams.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import type { Candidates } from "./candidates.ts";

/** A node with fewer replicas has little to batch. An exactly even spread is worth more. */
export const ringMinReplicas = 16;

/** The number of steps between two voters. */
export type Distance = (from: NodeId, to: NodeId) => number;

/** Regions alternate along the ring, so that neighbours are in different ones. Within a region, the order is by id. */
export function ringOf({ voters, regions }: Candidates): Distance {
  const regionOf = (node: NodeId) => regions?.get(node) ?? "";
  const sorted = [...voters].sort();
  const ring = [...new Set(sorted.map(regionOf))]
    .flatMap((region) =>
      sorted
        .filter((node) => regionOf(node) === region)
        .map((node, at, all) => ({ node, position: (at + 0.5) / all.length })),
    )
    .sort((a, b) => a.position - b.position)
    .map(({ node }) => node);
  return (from, to) => {
    const steps = Math.abs(ring.indexOf(from) - ring.indexOf(to));
    return Math.min(steps, ring.length - steps);
  };
}
