/**
 * One member's view of all other members, present and past. `rumors.ts` decides how rumors change it.
 * - A member is in one of two tables: `members` (alive or suspected) or `tombstones` (dead or left).
 * - The state of an id only advances: to a higher incarnation, or, within the same incarnation, in the order alive,
 *   suspect, dead, left.
 * - The digest covers both tables. It ignores suspicions, because they resolve by themselves.
 * @module
 */
import { assert, present } from "../base/assert.ts";
import type { Digest, MemberInfo, NodeId } from "./types.ts";

/** A suspicion. Unless it is refuted, the member is declared dead at `deadlineMs`. */
export interface Suspicion {
  readonly kind: "suspect";
  /** When the suspicion began. Moved forward by the length of each pause of this process. */
  sinceMs: number;
  readonly minMs: number;
  readonly maxMs: number;
  /** Confirmations that reduce the timeout to `minMs`. */
  readonly confirmationsMax: number;
  /** The members that have raised or confirmed the suspicion. */
  readonly by: Set<NodeId>;
  deadlineMs: number;
}

/** A member that is alive or suspected. */
export interface Member {
  info: MemberInfo;
  incarnation: number;
  standing: { readonly kind: "alive" } | Suspicion;
  /** The member's index in the array used for random selection. */
  index: number;
}

/** A member that died or left. */
export interface Tombstone {
  readonly info: MemberInfo;
  readonly incarnation: number;
  readonly how: "dead" | "left";
  readonly sinceMs: number;
}

/** Shared by all members that aren't suspected. */
export const alive = { kind: "alive" } as const;

export class View {
  readonly #members = new Map<NodeId, Member>();
  readonly #tombstones = new Map<NodeId, Tombstone>();
  readonly #suspects = new Set<NodeId>();
  /** Live members in arbitrary order, for random selection. */
  readonly #living: Member[] = [];
  readonly #random: () => number;
  #sortedIds: readonly NodeId[] | undefined;
  #high = 0;
  #low = 0;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Number of members that are alive or suspected. */
  get size(): number {
    return this.#living.length;
  }

  get members(): ReadonlyMap<NodeId, Readonly<Member>> {
    return this.#members;
  }

  get tombstones(): ReadonlyMap<NodeId, Tombstone> {
    return this.#tombstones;
  }

  get suspects(): ReadonlySet<NodeId> {
    return this.#suspects;
  }

  /** Returns the digest of both tables and of this member itself. */
  digestWith(self: MemberInfo, incarnation: number): Digest {
    const { high, low } = hashOf(self, incarnation, "alive");
    return { high: (this.#high ^ high) >>> 0, low: (this.#low ^ low) >>> 0 };
  }

  /** Every id in either table, sorted. */
  sortedIds(): readonly NodeId[] {
    this.#sortedIds ??= [...this.#members.keys(), ...this.#tombstones.keys()].sort(compareIds);
    return this.#sortedIds;
  }

  /** Adds a live member, replacing any earlier state of its id. */
  add(info: MemberInfo, incarnation: number): void {
    this.forget(info.id);
    const member = { info, incarnation, standing: alive, index: this.#living.length };
    this.#living.push(member);
    this.#members.set(info.id, member);
    this.#toggleDigest(info, incarnation, "alive");
    this.#sortedIds = undefined;
  }

  /** Updates a live member to a higher incarnation, which clears a suspicion. */
  update(info: MemberInfo, incarnation: number): void {
    const member = this.#member(info.id);
    assert(incarnation > member.incarnation, "an update raises the incarnation");
    this.#toggleDigest(member.info, member.incarnation, "alive");
    // rule newest-address-counts: otherwise messages would still go to the old address of a member that moved
    member.info = info;
    member.incarnation = incarnation;
    member.standing = alive;
    this.#suspects.delete(info.id);
    this.#toggleDigest(info, incarnation, "alive");
  }

  /** Marks a live member as suspected, in its known incarnation or a higher one. */
  suspect(id: NodeId, incarnation: number, suspicion: Suspicion): void {
    const member = this.#member(id);
    assert(incarnation >= member.incarnation, "a suspicion is not about an older incarnation");
    this.#toggleDigest(member.info, member.incarnation, "alive");
    member.incarnation = incarnation;
    member.standing = suspicion;
    this.#suspects.add(id);
    this.#toggleDigest(member.info, incarnation, "alive");
  }

  /** Adds a tombstone, replacing any earlier state of its id. */
  bury(tombstone: Tombstone): void {
    const { info, incarnation, how } = tombstone;
    this.forget(info.id);
    this.#tombstones.set(info.id, tombstone);
    this.#toggleDigest(info, incarnation, how);
    this.#sortedIds = undefined;
  }

  /** Removes an id from both tables. */
  forget(id: NodeId): void {
    const tombstone = this.#tombstones.get(id);
    if (tombstone) {
      this.#tombstones.delete(id);
      this.#toggleDigest(tombstone.info, tombstone.incarnation, tombstone.how);
    }
    const member = this.#members.get(id);
    if (member) {
      this.#members.delete(id);
      this.#suspects.delete(id);
      this.#toggleDigest(member.info, member.incarnation, "alive");
      const last = present(this.#living.pop(), "every member of the table is in the list");
      if (last !== member) this.#put(last, member.index);
    }
    this.#sortedIds = undefined;
  }

  /** Picks up to `count` live members that satisfy `fits`, uniformly at random. */
  pick(count: number, fits: (member: Readonly<Member>) => boolean): Readonly<Member>[] {
    const picked: Readonly<Member>[] = [];
    const living = this.#living;
    for (let at = 0; at < living.length && picked.length < count; at++) {
      const other = at + Math.floor(this.#random() * (living.length - at));
      const [one, drawn] = [this.#at(at), this.#at(other)];
      this.#put(one, other);
      this.#put(drawn, at);
      if (fits(drawn)) picked.push(drawn);
    }
    return picked;
  }

  #put(member: Member, index: number): void {
    member.index = index;
    this.#living[index] = member;
  }

  #at(index: number): Member {
    return present(this.#living[index], "the index is within the list");
  }

  #member(id: NodeId): Member {
    return present(this.#members.get(id), `${id} is a live member`);
  }

  /** Toggles an entry in the digest: XOR both adds and removes it. */
  #toggleDigest(info: MemberInfo, incarnation: number, is: "alive" | "dead" | "left"): void {
    const { high, low } = hashOf(info, incarnation, is);
    this.#high ^= high;
    this.#low ^= low;
  }
}

/** Orders ids by UTF-16 code units, independent of the locale. */
export function compareIds(a: NodeId, b: NodeId): number {
  if (a === b) return 0;
  return a < b ? -1 : 1;
}

/** Two FNV-1a hashes with different offsets, each with a final mix. Not cryptographic. */
function hashOf({ id, instance }: MemberInfo, incarnation: number, is: string): Digest {
  const text = `${id}\n${instance}\n${incarnation}\n${is}`;
  let [high, low] = [0x811c9dc5, 0x050c5d1f];
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    high = Math.imul(high ^ code, 0x01000193);
    low = Math.imul(low ^ code, 0x01000193);
  }
  return { high: mixed(high), low: mixed(low ^ (high >>> 7)) };
}

function mixed(hash: number): number {
  const once = Math.imul(hash ^ (hash >>> 15), 0x2c1b3c6d);
  return (once ^ (once >>> 13)) >>> 0;
}
