/**
 * The records that a group has set aside, stored in pages: other keys of `_consumers`, which change in the same
 * transaction as the group.
 * - The pages form queues. The main queue is ordered by due time. A blocked key has a queue of its own for records that
 *   are due, ordered by offset.
 * - A page is sorted, and a small key counts the entries that were taken from it. Only a trim rewrites a full page.
 * - Each key has the id of the group's pages. So one write voids them all, and the sweep of the log removes them.
 * - The heaps over the pages are a cache. They are rebuilt from the pages unless the group has their version.
 * @module
 */
import { present } from "../base/assert.ts";
import { Deadlines } from "../base/deadlines.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { Clock } from "../host/clock.ts";
import type { Random } from "../host/random.ts";
import { shareOf } from "../model/limit-share.ts";
import type { Limits } from "../model/limits.ts";
import { decodePagesOwner, type StoredConsumerGroup } from "../wire/consumer-group.ts";
import {
  type DelayedRecord,
  decodeOpened,
  decodePage,
  encodeOpened,
  encodePage,
  entryBytes,
} from "../wire/delayed-page.ts";
import { idOf } from "./key-index.ts";
import type { KeyedValues } from "./keyed-log.ts";

/** The limit on the records that all groups of the cluster have set aside. One node holds them in memory. */
export const delayedMax = { name: "delayed_max", value: 5_000_000 } as const;
/** The queue of the records that wait for their time. Each other queue is named by the hash of its key. */
export const mainQueue = 0n;

const pageMaxEntries = 256;
/** Limit on the pages that one transaction takes entries from. */
const changedPagesMax = 200;
/** Limit on the groups whose heaps are cached. */
const cachedGroupsMax = 1_000;
/** Maximum age of the cluster's count, which misses voided pages and the changes of other leaders. */
const countMaxAgeMs = 10_000;
/** The same, while the count is at the limit. */
const fullCountMaxAgeMs = 1_000;

export interface PageStoreOptions {
  readonly limits: Pick<Limits, "batchMaxBytes" | "batchMaxRecords" | "clientShareMaxPercent">;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly random: Random;
  readonly isDeleted: (streamId: number) => boolean;
  readonly delayedMax: number;
}

/** The pages of all groups, on the leader of `_consumers`. */
export class PageStore {
  readonly #options: PageStoreOptions;
  readonly #heaps = new RecentValues<Heaps>(cachedGroupsMax);
  /** The part of `#count` that each client has. */
  readonly #owned = new Map<bigint, number>();
  #count = 0;
  #countedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: PageStoreOptions) {
    this.#options = options;
  }

  /** The pages of a group, for one transaction. */
  open(values: KeyedValues, groupKey: string, { pages, delayed, owner }: StoredConsumerGroup): Pages {
    const id = pages?.id ?? randomId(this.#options.random);
    const cached = this.#heaps.get(groupKey);
    const isCurrent = pages !== undefined && cached?.version === pages.version;
    const heaps = isCurrent ? cached : new Heaps(pages?.version ?? 0);
    const opened = new Pages({
      values,
      groupKey,
      id,
      heaps,
      count: delayed,
      limits: this.#options.limits,
      random: this.#options.random,
      room: () => this.#room(values, owner),
      stored: (added) => {
        this.#add(owner, added);
        this.#heaps.set(groupKey, heaps);
      },
    });
    if (!isCurrent && delayed > 0) {
      opened.load();
      this.#heaps.set(groupKey, heaps);
    }
    return opened;
  }

  #room(values: KeyedValues, owner: bigint | undefined): number {
    const { clock, isDeleted } = this.#options;
    const maxAgeMs = this.#countedRoom(owner) <= 0 ? fullCountMaxAgeMs : countMaxAgeMs;
    if (clock.monotonicMs() - this.#countedAtMs >= maxAgeMs) {
      this.#count = 0;
      this.#owned.clear();
      for (const groupKey of new Set(Array.from(values.keys("page"), groupKeyOf))) {
        const value = isDeleted(idOf(groupKey)) ? undefined : values.get(groupKey);
        const group = value && decodePagesOwner(value);
        if (group !== undefined) this.#add(group.owner, group.delayed);
      }
      this.#countedAtMs = clock.monotonicMs();
    }
    return this.#countedRoom(owner);
  }

  /** A client has a share of the room that the others leave, so not even several clients can use it all up. */
  #countedRoom(owner: bigint | undefined): number {
    const free = this.#options.delayedMax - this.#count;
    if (owner === undefined) return free;
    const owned = this.#owned.get(owner) ?? 0;
    return shareOf(free + owned, this.#options.limits) - owned;
  }

  #add(owner: bigint | undefined, count: number): void {
    this.#count += count;
    if (owner !== undefined) this.#owned.set(owner, (this.#owned.get(owner) ?? 0) + count);
  }
}

/** Whether a key belongs to the pages of a group that was deleted or moved. */
export function isVoidPage(key: string, get: KeyedValues["get"]): boolean {
  if (!/^\d+\/(page|opened)\//.test(key)) return false;
  const group = get(groupKeyOf(key));
  return group === undefined || String(decodePagesOwner(group).pagesId) !== key.split(":").at(-3);
}

/** The order of one group's pages. */
class Heaps {
  version: number;
  /** For each queue that has entries: its pages by the rank of their next entry, and its newest page. */
  readonly queues = new Map<bigint, { readonly pages: Deadlines; newest: number }>();
  /** All pages by their lowest offset, for trims. The offset may be that of an entry that was taken. */
  readonly lowest = new Deadlines();
  readonly queueOf = new Map<number, bigint>();
  lastNumber = 0;

  constructor(version: number) {
    this.version = version;
  }

  /** @param next The page's next entry. Undefined removes the page. */
  set(queue: bigint, number: number, next: DelayedRecord | undefined): void {
    const known = this.queues.get(queue) ?? { pages: new Deadlines(), newest: number };
    known.pages.set(number, next === undefined ? Number.POSITIVE_INFINITY : next[rankField(queue)]);
    known.newest = Math.max(known.newest, number);
    this.lastNumber = Math.max(this.lastNumber, number);
    if (known.pages.size === 0) this.queues.delete(queue);
    else this.queues.set(queue, known);
    if (next !== undefined) this.queueOf.set(number, queue);
    else {
      this.queueOf.delete(number);
      this.lowest.set(number, Number.POSITIVE_INFINITY);
    }
  }
}

interface PagesOptions {
  readonly values: KeyedValues;
  readonly groupKey: string;
  readonly id: number;
  readonly heaps: Heaps;
  readonly count: number;
  readonly limits: PageStoreOptions["limits"];
  readonly random: Random;
  /** How many more records the group may set aside. */
  readonly room: () => number;
  /** Gets the net number of records that the transaction has added. */
  readonly stored: (added: number) => void;
}

/** A page that the transaction has changed: more of its entries are taken, or it has other entries. */
type Change =
  | { readonly kind: "taken"; readonly queue: bigint; readonly opened: number }
  | { readonly kind: "rewritten"; readonly queue: bigint; readonly records: DelayedRecord[] };

/** The pages of one group during a transaction. Only `store` changes the transaction's values. */
export class Pages {
  readonly #options: PagesOptions;
  readonly #changes = new Map<number, Change>();
  #rewritten = 0;
  #added = 0;

  constructor(options: PagesOptions) {
    this.#options = options;
  }

  /** Fills the heaps from the stored pages. */
  load(): void {
    const { values, groupKey, heaps } = this.#options;
    const prefix = this.#prefix("page");
    for (const key of values.keys("page", idOf(groupKey))) {
      if (!key.startsWith(prefix)) continue;
      const [hash, digits] = key.slice(prefix.length).split(":");
      const [queue, number] = [BigInt(`0x${hash}`), Number(digits)];
      const records = this.#read(queue, number);
      heaps.set(queue, number, records[0]);
      heaps.lowest.set(number, lowestOffset(records));
    }
  }

  /** Whether `delayed_max` allows another record. */
  get hasRoom(): boolean {
    return this.#options.room() > this.#added;
  }

  /** Whether further changes should wait for another transaction, so that this one fits into its batch. */
  get isSpent(): boolean {
    const { batchMaxBytes, batchMaxRecords } = this.#options.limits;
    return (
      this.#changes.size >= Math.min(changedPagesMax, batchMaxRecords / 5) ||
      this.#rewritten * pageMaxEntries * entryBytes >= batchMaxBytes / 4
    );
  }

  /** The keys that have a queue. */
  get keys(): bigint[] {
    return [...this.#options.heaps.queues.keys()].filter((queue) => queue !== mainQueue);
  }

  /** The first due time in the main queue, or the first offset in the queue of a key. Infinity for an empty queue. */
  first(queue: bigint): number {
    return this.#options.heaps.queues.get(queue)?.pages.nextMs ?? Number.POSITIVE_INFINITY;
  }

  /** The first record of a queue that is not empty. */
  peek(queue: bigint): DelayedRecord {
    return present(this.#read(queue, this.#firstPage(queue), 1)[0], "a page has an entry");
  }

  /** Removes the first record of a queue that is not empty. */
  take(queue: bigint): void {
    const number = this.#firstPage(queue);
    const change = this.#changes.get(number);
    if (change?.kind === "rewritten") change.records.shift();
    else this.#change(number, { kind: "taken", queue, opened: this.#opened(queue, number) + 1 });
    this.#options.heaps.set(queue, number, this.#read(queue, number, 1)[0]);
    this.#added--;
  }

  add(queue: bigint, record: DelayedRecord): void {
    const { heaps } = this.#options;
    const newest = heaps.queues.get(queue)?.newest;
    const hasSpace = newest !== undefined && heaps.queueOf.has(newest) && this.#size(queue, newest) < pageMaxEntries;
    const number = hasSpace ? newest : heaps.lastNumber + 1;
    const records = this.#rewrite(queue, number);
    const by = rankField(queue);
    const rank = record[by];
    records.splice(records.findLastIndex((each) => each[by] <= rank) + 1, 0, record);
    heaps.set(queue, number, records[0]);
    this.#added++;
  }

  /** Removes the records below the log start, as far as one transaction can. Returns their number. */
  trim(logStart: number): number {
    const { heaps } = this.#options;
    const before = this.#added;
    while (heaps.lowest.nextMs < logStart && !this.isSpent) {
      const number = present(heaps.lowest.firstKey, "the heap has a page");
      const queue = present(heaps.queueOf.get(number), "a page has a queue");
      const records = this.#rewrite(queue, number);
      const kept = records.filter(({ offset }) => offset >= logStart);
      this.#added -= records.length - kept.length;
      records.splice(0, records.length, ...kept);
      heaps.set(queue, number, kept[0]);
      heaps.lowest.set(number, lowestOffset(kept));
    }
    return before - this.#added;
  }

  /** Whether a trim has left records for another transaction. */
  hasTrimmed(logStart: number): boolean {
    return this.#options.heaps.lowest.nextMs < logStart;
  }

  /** Writes the changed pages. Returns the fields that the group must store with them, or undefined without changes. */
  store(): { readonly id: number; readonly version: number; readonly count: number } | undefined {
    if (this.#changes.size === 0) return undefined;
    const { values, heaps, id, count, stored } = this.#options;
    const set = (key: string, value: Uint8Array | undefined) => {
      if (value !== undefined || values.get(key) !== undefined) values.set(key, value);
    };
    for (const [number, change] of this.#changes) {
      const [page, opened] = [this.#key("page", change.queue, number), this.#key("opened", change.queue, number)];
      const isEmpty = !heaps.queueOf.has(number);
      set(opened, isEmpty || change.kind === "rewritten" ? undefined : encodeOpened(change.opened));
      if (isEmpty) set(page, undefined);
      else if (change.kind === "rewritten") {
        set(page, encodePage(change.records));
        heaps.lowest.set(number, lowestOffset(change.records));
      }
    }
    stored(this.#added);
    return { id, version: heaps.version, count: count + this.#added };
  }

  #firstPage(queue: bigint): number {
    return present(this.#options.heaps.queues.get(queue)?.pages.firstKey, "the queue has a page");
  }

  /** The entries that are left in a page, as a list that `store` will write. */
  #rewrite(queue: bigint, number: number): DelayedRecord[] {
    const change = this.#changes.get(number);
    if (change?.kind === "rewritten") return change.records;
    const records = this.#read(queue, number);
    this.#change(number, { kind: "rewritten", queue, records });
    this.#rewritten++;
    return records;
  }

  #change(number: number, change: Change): void {
    // If the transaction is not committed, no stored group has this version, and the heaps are rebuilt.
    if (this.#changes.size === 0) this.#options.heaps.version = randomId(this.#options.random);
    this.#changes.set(number, change);
  }

  /** The next entries of a page. */
  #read(queue: bigint, number: number, count = pageMaxEntries): DelayedRecord[] {
    const change = this.#changes.get(number);
    if (change?.kind === "rewritten") return change.records.slice(0, count);
    const page = this.#options.values.get(this.#key("page", queue, number));
    const opened = this.#opened(queue, number);
    return page === undefined ? [] : decodePage(page, opened, opened + count);
  }

  /** The number of entries in a page, with those that were taken. */
  #size(queue: bigint, number: number): number {
    const change = this.#changes.get(number);
    if (change?.kind === "rewritten") return change.records.length;
    return (this.#options.values.get(this.#key("page", queue, number))?.length ?? 0) / entryBytes;
  }

  #opened(queue: bigint, number: number): number {
    const change = this.#changes.get(number);
    if (change?.kind === "taken") return change.opened;
    return decodeOpened(this.#options.values.get(this.#key("opened", queue, number)));
  }

  /** `STREAM_ID/page/KIND/NAME:PAGES_ID:QUEUE:NUMBER`, or the same with `opened`. */
  #key(kind: "page" | "opened", queue: bigint, number: number): string {
    return `${this.#prefix(kind)}${queue.toString(16)}:${number}`;
  }

  #prefix(kind: "page" | "opened"): string {
    const { groupKey, id } = this.#options;
    return `${groupKey.replace("/", `/${kind}/`)}:${id}:`;
  }
}

function groupKeyOf(pageKey: string): string {
  return pageKey.replace(/\/(page|opened)\//, "/").replace(/(:[^:]+){3}$/, "");
}

function rankField(queue: bigint): "dueMs" | "offset" {
  return queue === mainQueue ? "dueMs" : "offset";
}

function lowestOffset(records: readonly DelayedRecord[]): number {
  return Math.min(...records.map(({ offset }) => offset));
}

/** Random, so that two leaders never choose the same. */
function randomId(random: Random): number {
  return Math.max(Buffer.from(random.bytes(6)).readUIntBE(0, 6), 1);
}
