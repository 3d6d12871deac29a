/**
 * The response memory of a call that reads a stream.
 * @module
 */
import { settlesWithin } from "../../../base/sleep.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { smallMaxBytes } from "../response-memory.ts";

export interface ReservedRead<T> {
  /** May be called twice. */
  readonly read: () => Promise<T>;
  /** The call's reservation. */
  readonly reservedBytes: number;
  /** See `Stream.readPatienceMs`. It may change during the wait for memory. */
  readonly patienceMs: () => number | undefined;
}

/** A read whose result may have any size. */
export interface SizedRead<T> extends Omit<ReservedRead<T>, "reservedBytes"> {
  /** The most that the read takes before its result is encoded: see `readBoundBytes`. */
  readonly boundBytes: number;
  /** The memory that a result takes until it is sent. */
  readonly bytesOf: (result: T) => number;
}

/** Reads, and leaves the call with a reservation for the result. Reads again if the first result found no room. */
export async function readWithinMemory<T>(api: ApiContext, call: Call, sized: SizedRead<T>): Promise<T> {
  const { responseMemory } = api;
  const { read, patienceMs, boundBytes, bytesOf } = sized;
  await responseMemory.takeForRead(call, boundBytes);
  // The bound is loose, so a user's large read claims only enough to keep many from beginning together.
  if (call.isUser && boundBytes > smallMaxBytes) await call.turn(boundBytes / 32, "bulk");
  // A dropped result must not pass through this function, which would keep it alive during the wait.
  const first = await patiently(api, call, sized).then((result) => {
    const bytes = bytesOf(result);
    if (responseMemory.keep(call, bytes)) return { result };
    api.allocated?.(Math.min(bytes, boundBytes));
    api.turns.caused(call, Math.min(bytes, boundBytes), "bulk");
    return bytes;
  });
  if (typeof first !== "number") return first.result;
  await responseMemory.take(call, first);
  const result = await readReserved(api, call, { read, patienceMs, reservedBytes: first });
  responseMemory.correct(call, bytesOf(result));
  return result;
}

/**
 * Upper bound for the batches of a read from `offset`. A first batch is read whole, whatever `maxBytes` says.
 * @param options.copies Of each byte in the response. Counting them keeps down the number of results that find no room.
 * @param options.controlBatches The read returns them, so it may find a snapshot after the last record.
 */
export function readBoundBytes(
  { limits }: ApiContext,
  stream: ServedStream,
  offset: number,
  maxBytes: number,
  { copies = 1, controlBatches = false } = {},
): number {
  const storedBytes = stream.localBytesFrom(offset);
  // Only the node that has the batches knows their size. It also bounds the reads that it serves.
  if (storedBytes === undefined) return Math.max(copies * maxBytes, limits.batchMaxBytes / 4);
  if (offset >= stream.highWatermark && !controlBatches) return smallMaxBytes;
  return Math.max(copies * Math.min(storedBytes, maxBytes), Math.min(storedBytes, limits.batchMaxBytes));
}

/** Replaces the call's reservation with one for a batch of any size, and reads. The end of the call releases it. */
export async function readAnyBatch<T>(
  api: ApiContext,
  call: Call,
  read: () => Promise<T>,
  patienceMs: number | undefined,
): Promise<T> {
  const reservedBytes = api.limits.batchMaxBytes;
  await api.responseMemory.take(call, reservedBytes);
  return await readReserved(api, call, { read, reservedBytes, patienceMs: () => patienceMs });
}

/** Gives up the call's reservation while the archive is slow, because reads of local records may need that memory. */
export function readReserved<T>(api: ApiContext, call: Call, reserved: ReservedRead<T>): Promise<T> {
  return patiently(api, call, reserved, () => api.responseMemory.take(call, reserved.reservedBytes));
}

async function patiently<T>(
  { clock, responseMemory }: ApiContext,
  call: Call,
  { read, patienceMs }: Omit<ReservedRead<T>, "reservedBytes">,
  reserveAgain?: () => Promise<void> | undefined,
): Promise<T> {
  const start = () => {
    if (call.ended !== undefined) throw call.ended;
    return read();
  };
  const maxMs = patienceMs();
  if (maxMs === undefined) return await call.race(responseMemory.pin(call, start()));
  let reading: Promise<T> | undefined = start();
  if (await call.race(responseMemory.pin(call, settlesWithin(clock, reading, maxMs)))) return await reading;
  responseMemory.correct(call, 0);
  // Without a reservation, the batches must not wait for a turn.
  await call.race(reading, false);
  const reserved = reserveAgain?.();
  // The batches can't wait without a reservation. Their piece is in the cache now.
  if (reserved !== undefined) reading = undefined;
  await reserved;
  return await (reading ?? call.race(start()));
}
