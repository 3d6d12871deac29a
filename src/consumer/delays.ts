/**
 * The rules for due times during one lease. A record that isn't due goes to the group's pages instead of becoming open,
 * and is opened when a majority of the clocks has reached its time.
 * - From a group's first delayed record on, records with a due time are "timed". A timed record is never in a backlog,
 *   because a rescan couldn't tell whether it has left the pages. The queue of its key in the pages takes that role.
 * - Records leave the pages in the order of their due times.
 * @module
 */
import type { OpenRecord, StoredConsumerGroup } from "../wire/consumer-group.ts";
import type { DelayedRecord } from "../wire/delayed-page.ts";
import { groupOpenMax, openRecord, type RecordFacts, reopenShare } from "./backlogs.ts";
import { mainQueue, type Pages } from "./pages.ts";

/** Limit on the wait for a due time, because a timer doesn't notice when the wall clocks jump. */
const waitMaxMs = 300_000;
/** How soon to try again without an agreed time, without room, or while the cluster has older nodes. */
const retryMs = 1_000;
/** Limit on the due records that one lease takes from the main queue. */
const movedMax = 2_000;

export interface DelayOptions {
  readonly pages: Pages;
  /** The time that a majority of the clocks has reached, in milliseconds since 1970. Undefined if it is unknown. */
  readonly nowMs: number | undefined;
  /** If true, the group may get its first page, which older nodes can't read. */
  readonly mayDelay: boolean;
}

/** The outcome for a new record: it goes on like any other, it is in the pages now, or the group stops before it. */
export type Admission = "plain" | "timed" | "set aside" | "stop";

/**
 * The order in which a lease takes these open records. Due records have low offsets, so in offset order a burst of them
 * would starve the others. Instead, timed and other records each keep their order, and the one that was opened earlier
 * goes first. Repeated deliveries precede both.
 */
export function inLeaseOrder(records: readonly OpenRecord[]): readonly OpenRecord[] {
  if (!records.some(({ isTimed }) => isTimed)) return records;
  const ordered = records.filter(({ deliveries }) => deliveries > 0);
  const timed = records.filter(({ deliveries, isTimed }) => deliveries === 0 && isTimed).reverse();
  for (const record of records) {
    if (record.deliveries > 0 || record.isTimed) continue;
    for (let next = timed.at(-1); next !== undefined; next = timed.at(-1)) {
      if ((next.dueMs - record.dueMs || next.offset - record.offset) > 0) break;
      ordered.push(next);
      timed.pop();
    }
    ordered.push(record);
  }
  return [...ordered, ...timed.reverse()];
}

export class Delays {
  readonly #options: DelayOptions;
  readonly #facts: RecordFacts;
  readonly #openMax: number;
  #timedOffset: number | undefined;
  /** The due time of the record at which the group has stopped, and the reason. */
  #stop: { readonly dueMs: number; readonly reason: "gate" | "delayed_max" | "spent" } | undefined;
  #hasOpened = false;

  constructor(options: DelayOptions, group: StoredConsumerGroup, facts: RecordFacts, openMax: number) {
    this.#options = options;
    this.#facts = facts;
    this.#openMax = openMax;
    this.#timedOffset = group.pages?.timedOffset;
  }

  /** Whether the pages have a record that is due. */
  get hasDue(): boolean {
    return this.#isDue(this.#options.pages.first(mainQueue));
  }

  /** Whether due records compete with new ones. New ones are then opened even if the lease can't take them. */
  get isCompeting(): boolean {
    return this.#hasOpened || this.hasDue;
  }

  /** The first offset in the queue of a key. The key's later records wait for it. Infinity if there is none. */
  readonly queuedOffset = (key: bigint): number =>
    key === mainQueue ? Number.POSITIVE_INFINITY : this.#options.pages.first(key);

  /** Moves timed records of blocked keys to the queues of their keys. */
  park(records: readonly OpenRecord[]): void {
    for (const { offset, key, bytes } of records) this.#options.pages.add(key, { offset, key, bytes, dueMs: 0 });
  }

  /** Applies trims to the pages, and opens the queued records of the keys that are free again. */
  reopen(group: StoredConsumerGroup): StoredConsumerGroup {
    if (this.#timedOffset === undefined) return group;
    const { pages } = this.#options;
    const trimmed = pages.trim(this.#facts.logStart);
    const share = reopenShare(this.#openMax, pages.keys.length);
    // After undone deliveries, every open record may wait for a queued one. The group then exceeds its limit by one.
    const isStuck = group.open.every(
      ({ key, offset, deliveries }) => deliveries === 0 && this.queuedOffset(key) < offset,
    );
    const room = Math.max(this.#openMax - group.open.length, isStuck && group.open.length > 0 ? 1 : 0);
    const taken: DelayedRecord[] = [];
    for (const [key, endOffset] of this.#freeKeys(group)) {
      const fullAt = Math.min(taken.length + share, room);
      while (taken.length < fullAt && pages.first(key) < endOffset && !pages.isSpent) {
        taken.push(pages.peek(key));
        pages.take(key);
      }
    }
    return this.#withOpened(trimmed === 0 ? group : { ...group, deleted: group.deleted + trimmed }, taken);
  }

  /** Opens the records that are due. They get at most half of the free room while new records wait. */
  openDue(group: StoredConsumerGroup): StoredConsumerGroup {
    if (!this.hasDue) return group;
    const { pages } = this.#options;
    const free = this.#openMax - group.open.length;
    const newDueMs = this.#facts.dues?.[group.nextOffset - this.#facts.startOffset];
    // New and delayed records alternate in getting an odd place, which may be the only one.
    const room = newDueMs === 0 ? Math.floor((free + (group.lastLeaseId % 2)) / 2) : free;
    const backlogs = new Map(group.backlogs.map(({ key, offset }) => [key, offset]));
    const taken: DelayedRecord[] = [];
    for (let moved = 0; this.hasDue && !pages.isSpent && moved < movedMax; moved++) {
      const record = pages.peek(mainQueue);
      const isBehind = this.#isBehind(record, backlogs.get(record.key));
      if (!isBehind && taken.length >= room) break;
      pages.take(mainQueue);
      if (isBehind) pages.add(record.key, record);
      else taken.push(record);
    }
    this.#hasOpened = taken.length > 0;
    return this.#withOpened(group, taken);
  }

  /** Decides on the group's next record. @param backlogOffset The offset of its key's backlog. */
  admit({ offset, key, bytes }: OpenRecord, backlogOffset: number | undefined): Admission {
    const { pages, mayDelay } = this.#options;
    const dueMs = this.#facts.dues?.[offset - this.#facts.startOffset] ?? 0;
    if (dueMs === 0) return "plain";
    const record = { offset, key, bytes, dueMs };
    if (this.#timedOffset === undefined && this.#isDue(dueMs)) return "plain";
    // A record that is due already must not overtake those in the pages.
    const queue = !this.#isDue(dueMs) || this.hasDue ? mainQueue : this.#isBehind(record, backlogOffset) && key;
    if (queue === false) return "timed";
    const isGated = this.#timedOffset === undefined && !mayDelay;
    const reason = isGated ? "gate" : !pages.hasRoom ? "delayed_max" : pages.isSpent ? "spent" : undefined;
    if (reason !== undefined) {
      this.#stop = { dueMs, reason };
      return "stop";
    }
    this.#timedOffset ??= offset;
    pages.add(queue, record);
    return "set aside";
  }

  /** Stores the pages, and returns the group that must be stored with them. */
  finish(group: StoredConsumerGroup, before: StoredConsumerGroup): StoredConsumerGroup {
    // A request that has not come to the next record says nothing about it.
    const isUnseen = this.#stop === undefined && group.nextOffset === before.nextOffset;
    const isDelayedMaxReached = isUnseen ? group.isDelayedMaxReached : this.#stop?.reason === "delayed_max";
    const flagged = isDelayedMaxReached === group.isDelayedMaxReached ? group : { ...group, isDelayedMaxReached };
    const stored = this.#options.pages.store();
    if (stored === undefined || this.#timedOffset === undefined) return flagged;
    const { id, version, count } = stored;
    return { ...flagged, delayed: count, pages: { id, version, timedOffset: this.#timedOffset } };
  }

  /** How long until another lease has work with delayed records. Undefined if no time will bring any. */
  waitMs(group: StoredConsumerGroup): number | undefined {
    const { pages, nowMs } = this.#options;
    // The caller knows best when its lower limit on open records will allow more.
    const isReady = group.open.length < groupOpenMax && (this.hasDue || this.#freeKeys(group).size > 0);
    if (isReady || this.#stop?.reason === "spent" || pages.hasTrimmed(this.#facts.logStart)) return 0;
    const times = [pages.first(mainQueue), this.#stop?.dueMs ?? Number.POSITIVE_INFINITY];
    const dueMs = Math.min(...times.filter((ms) => !this.#isDue(ms)));
    const isRetry = this.#stop !== undefined || group.isDelayedMaxReached || this.hasDue;
    if (dueMs === Number.POSITIVE_INFINITY && !isRetry) return undefined;
    return nowMs === undefined ? retryMs : Math.min(dueMs - nowMs, isRetry ? retryMs : waitMaxMs);
  }

  #isDue(dueMs: number): boolean {
    return dueMs <= (this.#options.nowMs ?? 0);
  }

  /** Whether earlier records of its key wait outside the open records. */
  #isBehind({ key, offset }: DelayedRecord, backlogOffset: number | undefined): boolean {
    return Math.min(this.queuedOffset(key), backlogOffset ?? offset) < offset;
  }

  /** The keys whose next record is in their queue, each with the offset at which its backlog takes over. */
  #freeKeys({ open, backlogs }: StoredConsumerGroup): Map<bigint, number> {
    const free = new Map(this.#options.pages.keys.map((key) => [key, Number.POSITIVE_INFINITY]));
    if (free.size === 0) return free;
    for (const { key, offset, deliveries } of open) {
      if (deliveries > 0 || offset < this.queuedOffset(key)) free.delete(key);
    }
    for (const { key, offset } of backlogs) {
      if (offset < this.queuedOffset(key)) free.delete(key);
      else if (free.has(key)) free.set(key, offset + 1);
    }
    return free;
  }

  #withOpened(group: StoredConsumerGroup, taken: readonly DelayedRecord[]): StoredConsumerGroup {
    if (taken.length === 0) return group;
    const kept = taken.filter(({ offset }) => offset >= this.#facts.logStart);
    const opened = kept.map((record) => ({ ...openRecord(record, group.written.ms), isTimed: true }));
    const open = [...group.open, ...opened].sort((a, b) => a.offset - b.offset);
    return { ...group, open, deleted: group.deleted + taken.length - kept.length };
  }
}
