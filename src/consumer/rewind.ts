/**
 * Moves cursors, groups and subscriptions back to the end of a stream that a restore, a repair or a recovery shortens.
 * Otherwise they would skip the new records that reuse the lost offsets. So it must precede the stream's next append.
 * @module
 */
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { decodeConsumerGroup, encodeConsumerGroup } from "../wire/consumer-group.ts";
import { decodeCursor, encodeCursor } from "../wire/cursor.ts";
import { decodeKeyedRecords, encodeKeyedRecords } from "../wire/keyed-records.ts";
import { decodeSubscription, encodeSubscription } from "../wire/subscription.ts";
import { idOf, kindOf } from "./key-index.ts";
import type { KeyedLog, KeyedValues } from "./keyed-log.ts";

/** The next offset of each shortened stream, by its id. */
export type NewEnds = ReadonlyMap<number, number>;

/** How many values are changed at once. */
const rewindsMax = 100;
const kinds = ["cursor", "group", "push", "subscription"];

/** Rewinds on the leader of `_consumers`. Idempotent. @throws {NotLeaderError} */
export async function rewindStored(log: Pick<KeyedLog, "transact">, ends: NewEnds): Promise<void> {
  const keys = await log.transact((values) =>
    [0, ...ends.keys()].flatMap((id) => kinds.flatMap((kind) => [...values.keys(kind, id)])),
  );
  const rewind = (key: string) => (values: KeyedValues) => {
    const value = values.get(key);
    const changed = value && rewound(key, value, ends);
    if (changed !== undefined) values.set(key, changed);
  };
  for (let at = 0; at < keys.length; at += rewindsMax) {
    await Promise.all(keys.slice(at, at + rewindsMax).map((key) => log.transact(rewind(key))));
  }
}

/** Rewinds without a node. */
export class ConsumersSeen {
  readonly #ends: NewEnds;
  /** The last value of each key that may have a position in those streams. */
  readonly #values = new Map<string, Uint8Array>();

  constructor(ends: NewEnds) {
    this.#ends = ends;
  }

  /** The batches of `_consumers` must be visited in order. */
  visit({ kind, payload }: StoredBatch): void {
    if (kind !== BatchKind.records || this.#ends.size === 0) return;
    for (const { key, value } of decodeKeyedRecords(payload)) {
      if (value === undefined) this.#values.delete(key);
      else if (idOf(key) === 0 || this.#ends.has(idOf(key))) this.#values.set(key, Uint8Array.from(value));
    }
  }

  /** The batches to append to `_consumers`. */
  rewinds(): Pick<StoredBatch, "kind" | "recordCount" | "payload">[] {
    return [...this.#values].flatMap(([key, value]) => {
      const changed = rewound(key, value, this.#ends);
      if (changed === undefined) return [];
      return { kind: BatchKind.records, recordCount: 1, payload: encodeKeyedRecords(new Map([[key, changed]])) };
    });
  }
}

/** Undefined if the value has no position beyond the ends. */
function rewound(key: string, value: Uint8Array, ends: NewEnds): Uint8Array | undefined {
  const kind = kindOf(key);
  if (kind === "subscription") {
    const { replayed, ...subscription } = decodeSubscription(value);
    const endOffset = replayed && ends.get(replayed.streamId);
    if (replayed === undefined || endOffset === undefined || replayed.endOffset <= endOffset) return undefined;
    return encodeSubscription({ ...subscription, replayed: { ...replayed, endOffset } });
  }
  const end = ends.get(idOf(key)) ?? Number.POSITIVE_INFINITY;
  if (kind === "cursor") {
    const cursor = decodeCursor(value);
    return cursor.offset > end ? encodeCursor({ ...cursor, offset: end }) : undefined;
  }
  const group = kind === "group" || kind === "push" ? decodeConsumerGroup(value) : undefined;
  if (group === undefined || Math.max(group.nextOffset, group.endOffset ?? 0) <= end) return undefined;
  const endOffset = group.endOffset && Math.min(group.endOffset, end);
  if (group.nextOffset <= end) return encodeConsumerGroup({ ...group, endOffset });
  // The pages may list lost offsets. So the group drops them, and reads again from its first delayed record.
  const { pages, ...kept } = group;
  const nextOffset = Math.min(end, pages?.timedOffset ?? end);
  const isKept = ({ offset }: { readonly offset: number }) => offset < nextOffset;
  const [open, backlogs] = [group.open.filter(isKept), group.backlogs.filter(isKept)];
  return encodeConsumerGroup({
    ...kept,
    nextOffset,
    endOffset,
    open,
    backlogs,
    delayed: 0,
    isDelayedMaxReached: false,
  });
}
