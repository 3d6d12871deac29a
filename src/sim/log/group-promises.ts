/**
 * The expected hard state of a replica, called its promises here: vote, floor and note (see `HardState`). After every
 * restart, the log must have the values that were saved last, or those that were being saved.
 * @module
 */
import { sameBytes } from "../../base/bytes.ts";
import type { Floor, GroupLog, HardState, Vote } from "../../log/state/types.ts";
import { must } from "../common/must.ts";

/** A value that is saved repeatedly. */
class Saved<T> {
  #now: T;
  /** Values whose save is in flight, or was interrupted. */
  #coming: T[] = [];
  readonly #same: (a: T, b: T) => boolean;

  constructor(first: T, same: (a: T, b: T) => boolean) {
    this.#now = first;
    this.#same = same;
  }

  get now(): T {
    return this.#now;
  }

  get isSaving(): boolean {
    return this.#coming.length > 0;
  }

  /** A save begins. */
  begin(value: T): void {
    this.#coming.push(value);
  }

  /** The value is durable. */
  done(value: T): void {
    this.#now = value;
    this.#coming = [];
  }

  /** The save was rejected and will have no effect. */
  rejected(): void {
    this.#coming = [];
  }

  /** Adopts the value that was found at startup. Returns whether it is one of the allowed values. */
  found(value: T): boolean {
    const isRight = this.#same(value, this.#now) || this.#coming.some((coming) => this.#same(value, coming));
    this.done(value);
    return isRight;
  }
}

/** The promises of one group's replica. */
export class GroupPromises {
  readonly #group: number;
  readonly #vote = new Saved<Vote>({ term: 0 }, sameVote);
  readonly #floor = new Saved<Floor>({ term: 0, index: 0 }, sameFloor);
  readonly #note: Saved<Uint8Array>;

  constructor(group: number, note: Uint8Array) {
    this.#group = group;
    this.#note = new Saved(note, sameBytes);
  }

  get vote(): Vote {
    return this.#vote.now;
  }

  get floor(): Floor {
    return this.#floor.now;
  }

  /** Whether a save is in flight. */
  get isSaving(): boolean {
    return this.#vote.isSaving || this.#floor.isSaving || this.#note.isSaving;
  }

  begin({ vote, floor, note }: HardState): void {
    if (vote) this.#vote.begin(vote);
    if (floor) this.#floor.begin(floor);
    if (note) this.#note.begin(note);
  }

  done({ vote, floor, note }: HardState): void {
    if (vote) this.#vote.done(vote);
    if (floor) this.#floor.done(floor);
    if (note) this.#note.done(note);
  }

  rejected(): void {
    for (const saved of [this.#vote, this.#floor, this.#note]) saved.rejected();
  }

  /** Checks the promises that were found at startup. */
  found(log: Pick<GroupLog, "vote" | "floor" | "note">): void {
    const { term } = this.vote;
    const name = `group ${this.#group}`;
    const before = JSON.stringify(this.#floor.now);
    must(
      this.#vote.found(log.vote),
      `${name}: the vote saved in term ${term} changed; the log has term ${log.vote.term}`,
    );
    must(this.#floor.found(log.floor), `${name}: the floor is ${JSON.stringify(log.floor)}, expected ${before}`);
    must(this.#note.found(log.note.slice()), `${name}: the note differs from the saved one`);
  }

  /** Checks the promises that the open log reports. */
  check(log: Pick<GroupLog, "vote" | "floor" | "note">): void {
    if (this.isSaving) return;
    const same =
      sameVote(log.vote, this.vote) && sameFloor(log.floor, this.floor) && sameBytes(log.note, this.#note.now);
    must(same, `group ${this.#group}: the hard state differs from the saved one`);
  }
}

function sameVote(a: Vote, b: Vote): boolean {
  if (a.term !== b.term) return false;
  const [to, other] = [a.votedFor, b.votedFor];
  if (!to || !other) return to === other;
  return to.generation === other.generation && sameBytes(to.diskId, other.diskId);
}

function sameFloor(a: Floor, b: Floor): boolean {
  return a.term === b.term && a.index === b.index;
}
