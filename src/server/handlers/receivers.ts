/**
 * Workers that wait at this node for records of a group. One of them watches for all: so an idle group costs next to nothing, however
 * many workers it has.
 * @module
 */
import { RecentValues } from "../../base/recent-values.ts";
import { Slots } from "../../base/slots.ts";
import { Waker } from "./waker.ts";

/** Workers of a group that ask for records at once. Of more, most would read records that others get. */
const turnsMax = 8;
/** Groups that are remembered while nobody waits. */
const idleGroupsMax = 1_000;

export class Receivers {
  readonly #groups = new RecentValues<GroupReceivers>(
    idleGroupsMax,
    ({ waiting, moving }) => waiting + moving.size > 0,
  );

  of(streamId: number, group: string): GroupReceivers {
    const key = `${streamId}/${group}`;
    const known = this.#groups.get(key);
    if (known !== undefined) return known;
    const receivers = new GroupReceivers();
    this.#groups.set(key, receivers);
    return receivers;
  }
}

export class GroupReceivers {
  /** Where the next window of new records begins, as far as this node knows. Undefined: it has not asked yet. */
  nextOffset: number | undefined;
  /** The highest log start that a read has told. A node without a copy may know no other. */
  logStart = 0;
  /** Wakes the worker that watches, because other records may be leased now. */
  readonly waker = new Waker();
  waiting = 0;
  /** Records that this node is moving to the dead-letter stream: the last lease of each, by offset. */
  readonly moving = new Map<number, bigint>();
  readonly turns = new Slots(turnsMax);
  readonly #watch = new Slots(1);

  /** Waits for the turn to watch. @param end Resolves when the call is over. Then this resolves with false. */
  async watch(end: Promise<void>): Promise<boolean> {
    const turn = this.#watch.acquire();
    const isMine = await Promise.race([turn.then(() => true), end.then(() => false)]);
    if (!isMine) void turn.then(() => this.#watch.release());
    return isMine;
  }

  /** The next worker watches. */
  leave(): void {
    this.#watch.release();
  }
}
