/**
 * A loss that shortens `_consumers` may undo the rewinds of earlier losses. The leader of `_consumers` repeats them before
 * it runs any other transaction, so no consumer sees a position beyond a branch.
 * @module
 */
import { type Branch, branchedMicros } from "../model/branch.ts";
import type { Stream } from "../stream/types.ts";
import type { KeyedLog, KeyedValues } from "./keyed-log.ts";
import { type NewEnds, rewindStored } from "./rewind.ts";

export type BranchedStreams = () => Iterable<{ readonly id: number; readonly branches?: readonly Branch[] }>;

/** Its value is the time of the newest branch of `_consumers` after which the rewinds were repeated. */
const repeatedKey = "0/rewinds/repeated";

export function mayLackRewinds(values: KeyedValues, { branches }: Pick<Stream, "branches">): boolean {
  return branches.length > 0 && repeatedMicros(values) < branchedMicros(branches);
}

/** Safe to repeat, because no position advances until it has finished. Throws like `KeyedLog.transact`. */
export async function repeatRewinds(log: KeyedLog, consumers: Stream, streams: BranchedStreams): Promise<void> {
  const doneMicros = await log.transact(repeatedMicros);
  const losses = consumers.branches.filter(({ micros }) => micros > doneMicros);
  if (losses.length === 0) return;
  const lossMicros = branchedMicros(losses);
  const keptMicros = await timeBefore(consumers, Math.min(...losses.map(({ offset }) => offset)));
  // rule lost-rewinds-are-repeated
  await rewindStored(log, endsBetween(streams(), keptMicros, lossMicros));
  const value = new Uint8Array(8);
  new DataView(value.buffer).setBigUint64(0, BigInt(lossMicros), true);
  await log.transact((values) => values.set(repeatedKey, value));
}

function repeatedMicros(values: KeyedValues): number {
  const value = values.get(repeatedKey);
  return value ? Number(new DataView(value.buffer, value.byteOffset).getBigUint64(0, true)) : 0;
}

/** The append time of the record before an offset, or 0. */
async function timeBefore(stream: Stream, offset: number): Promise<number> {
  const startOffset = Math.min(offset, stream.highWatermark) - 1;
  if (startOffset < stream.logStart) return 0;
  const { batches } = await stream.read({ startOffset, maxBytes: 1, controlBatches: false });
  return batches[0]?.batch.appendTimeMicros ?? 0;
}

/** Each stream's lowest branch in a period. The loss at its end has rewound its own streams. */
function endsBetween(streams: ReturnType<BranchedStreams>, fromMicros: number, endMicros: number): NewEnds {
  const ends = new Map<number, number>();
  for (const { id, branches = [] } of streams) {
    for (const { offset, micros } of branches) {
      if (micros >= fromMicros && micros < endMicros) ends.set(id, Math.min(offset, ends.get(id) ?? offset));
    }
  }
  return ends;
}
