/**
 * The streams of a subscription that have no worker, as rows of about 10 bytes. A stream rests while it has no open
 * record: it is caught up, or it waits for a place. Its worker is made from the row again.
 * @module
 */
import { NumberRows } from "../base/number-rows.ts";
import type { ConsumerName } from "../consumer/consumer-log.ts";
import { type CloseReason, closeReasons } from "../model/close-reason.ts";
import type { StoredConsumerGroup } from "../wire/consumer-group.ts";

export type RouteSettings = Pick<StoredConsumerGroup, "deadLetterStream" | "deliveriesMax">;

/** What remains of a worker. See `GroupWorker` for the fields. */
export interface Rest {
  /** Undefined until the group exists. */
  readonly group: RestingGroup | undefined;
  /** Undefined if the stream is caught up. */
  readonly work: Work | undefined;
}

export interface RestingGroup extends Pick<StoredConsumerGroup, "nextOffset" | "endOffset" | "deleted"> {
  readonly pendingOffset: number;
  readonly settings: RouteSettings;
}

export interface Work {
  readonly endOffset: number;
  readonly closeReason: CloseReason | undefined;
  readonly fromOffset: number;
  readonly logStart: number;
  readonly unseenOffset: number;
  /** At least 1. */
  readonly lag: number;
}

const never = Number.POSITIVE_INFINITY;

export class RestingStreams {
  /** The sums over all rows. */
  readonly totals = { waiting: 0, lag: 0, deleted: 0 };
  readonly #rows = new NumberRows();
  /** Each change of the subscription's settings adds one. */
  readonly #settings: RouteSettings[] = [];
  /** The queue of the waiting streams: `#front` reversed, then `#back`. It may have streams that were deleted. */
  #front: number[] = [];
  #back: number[] = [];

  get size(): number {
    return this.#rows.size;
  }

  has(streamId: number): boolean {
    return this.#rows.has(streamId);
  }

  ids(): Iterable<number> {
    return this.#rows.ids();
  }

  get(streamId: number): Rest | undefined {
    const row = this.#rows.get(streamId);
    if (row === undefined) return undefined;
    const [number = 0, nextOffset = 0, storedEnd = 0, deleted = 0, pending = 0, lag = 0, ...ofWork] = row;
    const [endOffset = 0, close = 0, fromOffset = 0, logStart = 0, unseen = 0] = ofWork;
    const settings = this.#settings[number - 1];
    const pendingOffset = nextOffset - pending;
    const unseenOffset = unseen === 0 ? never : unseen - 1;
    const closeReason = closeReasons[close - 1];
    return {
      group: settings && { nextOffset, endOffset: storedEnd || undefined, deleted, pendingOffset, settings },
      work: lag === 0 ? undefined : { endOffset, closeReason, fromOffset, logStart, unseenOffset, lag },
    };
  }

  /** A stream that begins to wait goes to the end of the queue. */
  set(streamId: number, rest: Rest): void {
    const { group, work } = rest;
    const before = this.get(streamId);
    if (work && !before?.work) this.#back.push(streamId);
    this.#count(before, -1);
    this.#count(rest, 1);
    const { nextOffset = 0, endOffset = 0, deleted = 0, pendingOffset = 0 } = group ?? {};
    const row = [
      group ? this.#numberOf(group.settings) : 0,
      nextOffset,
      endOffset,
      deleted,
      nextOffset - pendingOffset,
    ];
    if (work) {
      const close = work.closeReason ? closeReasons.indexOf(work.closeReason) + 1 : 0;
      const unseen = work.unseenOffset === never ? 0 : work.unseenOffset + 1;
      row.push(work.lag, work.endOffset, close, work.fromOffset, work.logStart, unseen);
    }
    this.#rows.set(streamId, row);
  }

  /** Removes a row, and returns it. */
  take(streamId: number): Rest | undefined {
    const rest = this.get(streamId);
    this.#count(rest, -1);
    this.#rows.delete(streamId);
    return rest;
  }

  /** The stream that has waited longest. It stays first until it is taken. */
  firstWaiting(): number | undefined {
    while (this.totals.waiting > 0) {
      if (this.#front.length === 0) [this.#front, this.#back] = [this.#back.reverse(), []];
      const id = this.#front.at(-1);
      if (id === undefined || this.get(id)?.work) return id;
      this.#front.pop();
    }
    if (this.#front.length + this.#back.length > 0) [this.#front, this.#back] = [[], []];
    return undefined;
  }

  /** Takes the stream that `firstWaiting` has returned. */
  takeFirst(): Rest | undefined {
    return this.take(this.#front.pop() ?? 0);
  }

  #count(rest: Rest | undefined, sign: 1 | -1): void {
    this.totals.waiting += rest?.work ? sign : 0;
    this.totals.lag += sign * (rest?.work?.lag ?? 0);
    this.totals.deleted += sign * (rest?.group?.deleted ?? 0);
  }

  #numberOf({ deadLetterStream, deliveriesMax }: RouteSettings): number {
    const at = this.#settings.findLastIndex(
      (known) => known.deadLetterStream === deadLetterStream && known.deliveriesMax === deliveriesMax,
    );
    return at + 1 || this.#settings.push({ deadLetterStream, deliveriesMax });
  }
}

/** Groups by their name. */
export type GroupSets = Map<string, RestingStreams>;

export function* namesIn(sets: GroupSets): Generator<ConsumerName> {
  for (const [name, streams] of sets) for (const streamId of streams.ids()) yield { streamId, name };
}

/** The groups from before a replay. Each stays stored until its successor is, because it says where that must begin. */
export class SupersededGroups {
  readonly sets: GroupSets = new Map();

  /** Undefined if the stream has no such group. */
  pendingOffset(streamId: number): number | undefined {
    let lowest = never;
    for (const streams of this.sets.values())
      lowest = Math.min(lowest, streams.get(streamId)?.group?.pendingOffset ?? never);
    return lowest === never ? undefined : lowest;
  }

  /** Forgets the groups of a stream, and returns them. */
  take(streamId: number): ConsumerName[] {
    const names = [];
    for (const [name, streams] of this.sets) {
      if (streams.take(streamId)) names.push({ streamId, name });
      if (streams.size === 0) this.sets.delete(name);
    }
    return names;
  }
}
