/**
 * Tells a replica which node to ask for the leader when the replica's own log doesn't help: either the replica is not a
 * voter, or the voters listed in its log don't answer.
 * @module
 */
import { type Group, upstreamOf } from "../raft/group.ts";
import type { GroupInput } from "../raft/inputs.ts";
import { type NodeId, nodeOf, replicaId } from "../raft/types.ts";

/** Pause between two hints for a replica that is already fetching from another node. */
const pauseMs = 2_000;

export class LeaderHints {
  readonly #node: NodeId;
  /** For each group: when the next hint is due, and how many hints have been given. */
  readonly #given = new Map<number, { readonly nextMs: number; readonly count: number }>();

  /** @param node The node that the replicas are on. */
  constructor(node: NodeId) {
    this.#node = node;
  }

  /**
   * Returns the next hint for a replica, if it needs one now. Hints cycle through the nodes until one helps.
   * @param nodes Nodes that may lead the group or know its leader.
   */
  next(g: Group, nodes: Iterable<NodeId>, nowMs: number): GroupInput | undefined {
    const isVoter = g.log.voters.includes(g.self);
    if (isVoter && g.role.kind !== "prospective") return undefined;
    const isIdle = upstreamOf(g)?.isAccepted !== true;
    const { nextMs, count } = this.#given.get(g.group) ?? { nextMs: 0, count: 0 };
    if (nowMs < nextMs && !isIdle) return undefined;
    this.#given.set(g.group, { nextMs: nowMs + pauseMs, count: count + 1 });
    // If the replica is a voter, skip the voters listed in its log: it has already asked them.
    const asked = new Set(isVoter ? g.log.voters.map(nodeOf) : []);
    const others = [...nodes].filter((node) => node !== this.#node && node !== "" && !asked.has(node));
    const node = others[count % others.length];
    return node === undefined ? undefined : { kind: "hint", from: replicaId(node, "", 0) };
  }

  /** Called when a group is no longer awake on this node. */
  forget(group: number): void {
    this.#given.delete(group);
  }
}
