/**
 * Cluster members, as `src/membership/` reports them to placement, the cluster status and the metrics.
 * @module
 */

/** A node of the cluster, as the local node knows it. */
export interface Member {
  readonly id: string;
  /** `HOST:PORT` of the member's peer port. Empty for a standalone node. */
  readonly peerAddress: string;
  /** URL of its API port. Empty if unknown. */
  readonly apiUrl: string;
  readonly region: string;
  /** The role that the member was started with. The cluster's replicated metadata decides whether it actually votes. */
  readonly role: "voter" | "observer";
  readonly version: string;
  /** The `--voters-wanted` of another member, if gossip has reported it. */
  readonly votersWanted?: number;
  /** Its state according to gossip. */
  readonly state: "alive" | "suspect" | "dead" | "left";
  readonly isSelf: boolean;
  /** Peer address of a process that was recently started on a copy of this member's data folder. */
  readonly copyAddress?: string;
}

/** The members of the cluster. */
export interface MemberList {
  /** All known members, including the local node, ordered by id. */
  members(): readonly Member[];
  /** Calls `listener` after each change of a member or its state, until the returned function is called. */
  onChange(listener: () => void): () => void;
}

/** Whether a member is alive or only suspected: gossip has not declared it dead, and it has not left. */
export function mayBeUp({ state }: Pick<Member, "state">): boolean {
  return state === "alive" || state === "suspect";
}

/** While the voters stay the same, their replica counts may differ by this much, because streams come and go. */
export const replicasSlack = 32;
