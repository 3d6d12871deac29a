/**
 * The promises that the replicas of one group have made to others: their terms, their votes, and the batches that they
 * reported as durable. A replica must keep its promises across restarts, and may vote only once in a term.
 * @module
 */
import type { Group } from "../../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import { must } from "../common/must.ts";

/** The promises of one replica. */
interface Promises {
  /** The highest term in its messages. */
  term: number;
  /** The candidate that the replica voted for, by term. */
  readonly votes: Map<number, ReplicaId>;
  /** The durable end that the replica last reported, and the digest of the last batch before that end. */
  durable: { end: number; digest: string | undefined } | undefined;
  /** The highest high watermark that it has shown to clients. */
  highWatermark: number;
}

export class PromiseWatch {
  readonly #promises = new Map<ReplicaId, Promises>();

  /** The replica sent a message of this term. */
  term(replica: ReplicaId, term: number): void {
    const promised = this.#of(replica);
    promised.term = Math.max(promised.term, term);
  }

  /** The replica granted its vote. */
  vote(replica: ReplicaId, group: number, term: number, to: ReplicaId): void {
    const { votes } = this.#of(replica);
    const given = votes.get(term) ?? to;
    votes.set(term, to);
    must(given === to, `invariant 5: ${replica} gave its vote in term ${term} of group ${group} to ${given} and ${to}`);
  }

  /** The candidate to which the replica has sent its vote of a term. */
  voteOf(replica: ReplicaId, term: number): ReplicaId | undefined {
    return this.#promises.get(replica)?.votes.get(term);
  }

  /** The replica reported all batches below `end` as durable. */
  durable(replica: ReplicaId, end: number, digest: string | undefined): void {
    this.#of(replica).durable = { end, digest };
  }

  /** The durable end that the replica last reported, lowered by later truncations. */
  durableEnd(replica: ReplicaId): number {
    return this.#promises.get(replica)?.durable?.end ?? 0;
  }

  /** The replica showed this high watermark to clients. The value must never decrease, not even after a restart. */
  shown(replica: ReplicaId, highWatermark: number): void {
    const promised = this.#of(replica);
    must(
      highWatermark >= promised.highWatermark,
      `invariant 4: the high watermark of ${replica} falls from ${promised.highWatermark} to ${highWatermark}`,
    );
    promised.highWatermark = highWatermark;
  }

  /** The replica truncated its log to `end`. */
  truncated(replica: ReplicaId, end: number, digest: string | undefined): void {
    const { durable } = this.#of(replica);
    if (durable && durable.end > end) durable.end = end;
    if (durable && durable.end === end) durable.digest = digest;
  }

  /**
   * A checkpoint replaced the replica's log, so the replica need not hold the batches that it acknowledged earlier. Its
   * vote floor protects those batches instead: the replica never votes for a log that is behind the one it discarded.
   */
  restarted(replica: ReplicaId): void {
    this.#of(replica).durable = undefined;
  }

  /** An old copy of a node's disk was restored, so the node has forgotten the promises that it made after the copy. */
  forget(node: NodeId): void {
    for (const replica of [...this.#promises.keys()]) if (nodeOf(replica) === node) this.#promises.delete(replica);
  }

  /** Checks the state that a replica finds at startup against its promises. */
  found(name: string, replica: ReplicaId, on: Kept): void {
    const promised = this.#promises.get(replica);
    if (!promised) return;
    const { term, votedFor, end, digestAt } = on;
    must(promised.term <= term, `invariant 5: ${name} was in term ${promised.term}, but is in ${term} after a restart`);
    const vote = promised.votes.get(term);
    // The journal stores the candidate's disk id and generation, but not its node id.
    const isKept = vote === undefined || (votedFor !== null && endOf(votedFor) === endOf(vote));
    must(isKept, `invariant 5: ${name} voted for ${vote} in term ${term}, but has ${votedFor} after a restart`);
    if (!promised.durable) return;
    const { end: durable, digest } = promised.durable;
    must(durable <= end, `invariant 13: ${name} acknowledged up to ${durable}, but ends at ${end} after a restart`);
    const found = digestAt(durable - 1);
    const isSame = digest === undefined || found === undefined || found === digest;
    must(isSame, `invariant 13: ${name} has a different batch at ${durable - 1}`);
  }

  #of(replica: ReplicaId): Promises {
    const known = this.#promises.get(replica);
    if (known) return known;
    const promised: Promises = { term: 0, votes: new Map(), durable: undefined, highWatermark: 0 };
    this.#promises.set(replica, promised);
    return promised;
  }
}

/** The durable state of a replica. */
export interface Kept {
  readonly term: number;
  readonly votedFor: ReplicaId | null;
  readonly end: number;
  /** Digest of the batch at an index, if it is known. */
  readonly digestAt: (index: number) => string | undefined;
}

/** The durable state of an open replica. */
export function keptOf({ term, votedFor, log }: Group, digests: readonly (string | undefined)[]): Kept {
  return { term, votedFor, end: log.durable, digestAt: (index) => digests[index] };
}

function endOf(replica: ReplicaId): string {
  return replica.split("/").slice(-2).join("/");
}
