/**
 * Moves cursors and groups back to the end of a stream that a restore has shortened. Otherwise they would skip the new
 * records that reuse the lost offsets.
 * @module
 */
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { decodeConsumerGroup, encodeConsumerGroup } from "../../wire/consumer-group.ts";
import { decodeCursor, encodeCursor } from "../../wire/cursor.ts";
import { decodeKeyedRecords, encodeKeyedRecords } from "../../wire/keyed-records.ts";
import type { NewBatch } from "./log-writer.ts";

export class ConsumersSeen {
  readonly #ends: ReadonlyMap<number, number>;
  /** The last value of each cursor and group of those streams. */
  readonly #values = new Map<string, Uint8Array>();

  /** @param ends The next offset of each shortened stream, by its id. */
  constructor(ends: ReadonlyMap<number, number>) {
    this.#ends = ends;
  }

  /** The batches of `_consumers` must be visited in order. */
  visit({ kind, payload }: StoredBatch): void {
    if (kind !== BatchKind.records || this.#ends.size === 0) return;
    for (const { key, value } of decodeKeyedRecords(payload)) {
      if (value === undefined) this.#values.delete(key);
      else if (this.#ends.has(Number.parseInt(key, 10))) this.#values.set(key, Uint8Array.from(value));
    }
  }

  /** The batches to append to `_consumers`. */
  rewinds(): NewBatch[] {
    return [...this.#values].flatMap(([key, value]) => {
      const changed = rewound(key, value, this.#ends.get(Number.parseInt(key, 10)) ?? 0);
      if (changed === undefined) return [];
      return { kind: BatchKind.records, recordCount: 1, payload: encodeKeyedRecords(new Map([[key, changed]])) };
    });
  }
}

/** Undefined if the value is not beyond `end`. */
function rewound(key: string, value: Uint8Array, end: number): Uint8Array | undefined {
  const [, kind] = key.split("/");
  if (kind === "cursor") {
    const cursor = decodeCursor(value);
    return cursor.offset > end ? encodeCursor({ ...cursor, offset: end }) : undefined;
  }
  const group = kind === "group" || kind === "push" ? decodeConsumerGroup(value) : undefined;
  if (group === undefined || group.nextOffset <= end) return undefined;
  // The pages may list lost offsets. So the group drops them, and reads again from its first delayed record.
  const { pages, ...kept } = group;
  const nextOffset = Math.min(end, pages?.timedOffset ?? end);
  const isKept = ({ offset }: { readonly offset: number }) => offset < nextOffset;
  const [open, backlogs] = [group.open.filter(isKept), group.backlogs.filter(isKept)];
  return encodeConsumerGroup({ ...kept, nextOffset, open, backlogs, delayed: 0, isDelayedMaxReached: false });
}
