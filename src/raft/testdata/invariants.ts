/**
 * The invariants that are checked after each step of a script: those of Raft (Ongaro and Ousterhout 2014, figure 3),
 * and the ones that fetching adds.
 * @module
 */
import assert from "node:assert/strict";
import { type Group, isMajority } from "../group.ts";
import type { Batch, RaftCall, ReplicaId } from "../types.ts";

/** A running replica. */
export interface Seen {
  readonly group: Group;
  /** Its written batches, synced or not. */
  readonly log: readonly Batch[];
}

export class Invariants {
  /** Set when the script makes replicas differ on purpose. Their logs are then no longer compared. */
  isBroken = false;
  readonly #leaders = new Map<string, ReplicaId>();
  readonly #digests = new Map<string, string>();
  readonly #votes = new Map<string, ReplicaId>();
  /** Digests of the committed batches of each group, by index. */
  readonly #committed = new Map<number, string[]>();
  readonly #positions = new Map<string, { commit: number; term: number; base: number }>();

  /** Returns the highest commit index that any replica of a group has reached. */
  committed(group: number): number {
    return this.#committed.get(group)?.length ?? 0;
  }

  /** Checks that a replica votes once in a term. A vote request counts as the sender's vote for itself. */
  called(call: RaftCall): void {
    const isVote = (call.kind === "voted" && call.granted && !call.pre) || (call.kind === "vote" && !call.pre);
    if (!isVote) return;
    const { group, from } = call;
    const [term, to] = call.kind === "voted" ? [call.asked, call.to] : [call.term, from];
    const known = setOnce(this.#votes, `${group} ${term} ${from}`, to);
    assert.equal(known, to, `${from} votes twice in term ${term}`);
  }

  /** Checks the state of a replica after a restart. */
  restarted(group: number, self: ReplicaId, kept: { readonly commit: number; readonly term: number }): void {
    const key = `${group} ${self}`;
    const before = this.#positions.get(key);
    if (before) this.#positions.set(key, { ...before, ...kept, base: 0 });
  }

  /** Checks a message when it is sent. */
  sent(message: object, node: string, promised: number): void {
    const { term } = { term: 0, ...message };
    assert.ok(term <= promised, `${node} sends term ${term}, but its disk has only ${promised}`);
  }

  /**
   * Checks all running replicas of a group.
   * @param durable Returns the digest that a replica has durably at an index.
   */
  check(
    group: number,
    replicas: readonly Seen[],
    durable: (replica: ReplicaId, index: number) => string | undefined,
  ): void {
    if (this.isBroken) return;
    for (const seen of replicas) {
      this.#checkLeader(seen.group);
      this.#checkLog(group, seen);
      this.#checkPositions(seen.group);
    }
    for (const seen of replicas) this.#checkCommitted(group, seen, durable);
    for (const seen of replicas) this.#checkHolds(group, seen);
  }

  #checkLeader({ role, group, term, self }: Group): void {
    if (role.kind !== "leader") return;
    const leader = setOnce(this.#leaders, `${group} ${term}`, self);
    assert.equal(leader, self, `term ${term} has two leaders`);
  }

  #checkLog(group: number, { group: { log, self, role }, log: batches }: Seen): void {
    assert.equal(batches.at(-1)?.index, log.end - 1, `${self} ends where its log does`);
    assert.equal(batches[0]?.index, log.base.index, `${self} begins where its log does`);
    for (const { index, term, digest } of batches) {
      assert.equal(log.termAt(index), term, `${self} knows the term of batch ${index}`);
      // A leader may roll back batches that it has neither synced nor sent.
      if (role.kind === "leader" && index >= log.durable) break;
      const key = `${group} ${index} ${term}`;
      const known = setOnce(this.#digests, key, hex(digest));
      assert.equal(known, hex(digest), `${self} holds another batch ${index} of term ${term}`);
    }
  }

  #checkPositions({ group, self, log, term }: Group): void {
    const key = `${group} ${self}`;
    // Batches that aren't durable here were never reported. They may have to be fetched again.
    const base = log.base.index;
    const commit = Math.min(log.commit, Math.max(log.durable, base + 1));
    const before = this.#positions.get(key) ?? { commit, term, base };
    assert.ok(commit >= before.commit, `the commit index of ${self} went from ${before.commit} to ${commit}`);
    assert.ok(term >= before.term, `the term of ${self} went from ${before.term} to ${term}`);
    assert.ok(base >= before.base, `the base of ${self} went from ${before.base} to ${base}`);
    this.#positions.set(key, { commit, term, base });
  }

  /** Committed batches stay committed. A leader commits only batches that are durable on a majority of its voters. */
  #checkCommitted(
    group: number,
    { group: { log, self, role }, log: batches }: Seen,
    durable: (replica: ReplicaId, index: number) => string | undefined,
  ): void {
    const known = this.#committed.get(group) ?? [];
    this.#committed.set(group, known);
    for (const { index, digest } of batches) {
      if (index >= log.commit) break;
      if (index === known.length) {
        known.push(hex(digest));
        if (role.kind !== "leader") continue;
        const isHeld = (voter: ReplicaId) => durable(voter, index) === hex(digest);
        // If a new set of voters was written in the same step, the previous one was counted.
        const isHeldByMost = isMajority(log.voters, isHeld) || isMajority(log.committedVoters, isHeld);
        assert.ok(isHeldByMost, `${self} commits batch ${index}, which no majority holds`);
      }
      assert.equal(known[index], hex(digest), `${self} has another committed batch ${index}`);
    }
  }

  /** A leader has all committed batches. */
  #checkHolds(group: number, { group: { log, self, role, term }, log: batches }: Seen): void {
    const known = this.#committed.get(group) ?? [];
    // A leader that doesn't know yet that it is deposed may lack batches of later terms.
    const isNewest = ![...this.#leaders.keys()].some((key) => isLater(key, group, term));
    if (role.kind !== "leader" || !isNewest) return;
    const held = new Map(batches.map(({ index, digest }) => [index, hex(digest)]));
    for (let index = log.base.index; index < known.length; index++) {
      assert.equal(held.get(index), known[index], `${self} leads term ${term} without committed batch ${index}`);
    }
  }
}

export function hex(digest: Uint8Array): string {
  return Buffer.from(digest).toString("hex");
}

function isLater(key: string, group: number, term: number): boolean {
  const [ofGroup, ofTerm] = key.split(" ").map(Number);
  return ofGroup === group && ofTerm !== undefined && ofTerm > term;
}

function setOnce<V>(map: Map<string, V>, key: string, value: V): V {
  const known = map.get(key);
  if (known !== undefined) return known;
  map.set(key, value);
  return value;
}
