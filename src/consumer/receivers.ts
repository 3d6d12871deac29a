/**
 * Tracks the workers of each consumer group that are waiting for records on this node. One worker watches for records
 * on behalf of all, so an idle group costs almost nothing, however many workers it has.
 * @module
 */
import { RecentValues } from "../base/recent-values.ts";
import { Semaphore } from "../base/semaphore.ts";
import { Waker } from "../base/waker.ts";
import type { CatalogueEvent } from "../catalogue/catalogue.ts";

/**
 * Limit on a group's concurrent lease requests. With a higher limit, most workers would read records that are then
 * leased to other workers.
 */
const leasingMax = 8;
/** Limit on the idle groups that are remembered. */
const idleGroupsMax = 1_000;

export class Receivers {
  readonly #groups = new RecentValues<ConsumerGroupReceivers>(
    idleGroupsMax,
    ({ waiting, moving }) => waiting + moving.size > 0,
  );

  of(streamId: number, group: string): ConsumerGroupReceivers {
    const key = `${streamId}/${group}`;
    const known = this.#groups.get(key);
    if (known !== undefined) return known;
    const receivers = new ConsumerGroupReceivers();
    this.#groups.set(key, receivers);
    return receivers;
  }

  /** Forgets all offsets when a stream is recovered, because that may lower them. Each group's next request learns them again. */
  changed(events: readonly CatalogueEvent[]): void {
    if (!events.some(({ stream }) => stream.soleVoter?.replica)) return;
    for (const receivers of this.#groups.values()) {
      receivers.nextOffset = undefined;
      receivers.rescanOffset = undefined;
      receivers.logStart = 0;
    }
  }
}

export class ConsumerGroupReceivers {
  /**
   * The first offset that has never been leased, as far as this node knows. Undefined until this node has made a lease
   * request for the group.
   */
  nextOffset: number | undefined;
  /** Where the group needs earlier records to be read again, as far as this node knows. */
  rescanOffset: number | undefined;
  /**
   * The highest log start that a read has reported. A node without a replica may have no other way to learn the log
   * start.
   */
  logStart = 0;
  /** Wakes the watching worker when more records may be available. */
  readonly waker = new Waker();
  waiting = 0;
  /** Records that this node is moving to the dead-letter stream. Maps each offset to the id of its latest lease. */
  readonly moving = new Map<number, bigint>();
  readonly leasing = new Semaphore(leasingMax);
  readonly #watch = new Semaphore(1);

  /** Where to read the records for the next lease request. */
  get windowOffset(): number | undefined {
    return this.rescanOffset ?? this.nextOffset;
  }

  /** Waits to become the watching worker. Resolves with false if `end` resolves first. */
  async watch(end: Promise<void>): Promise<boolean> {
    const acquired = this.#watch.acquire();
    const isMine = await Promise.race([acquired.then(() => true), end.then(() => false)]);
    if (!isMine) void acquired.then(() => this.#watch.release());
    return isMine;
  }

  /** Lets the next worker become the watching worker. */
  leave(): void {
    this.#watch.release();
  }
}
