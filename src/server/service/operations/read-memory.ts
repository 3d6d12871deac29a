/**
 * The response memory of a call that reads a stream.
 * @module
 */
import { settlesWithin } from "../../../base/sleep.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";

export interface ReservedRead<T> {
  /** May be called twice. Must reject when the call ends. */
  readonly read: () => Promise<T>;
  /** The call's reservation. */
  readonly reservedBytes: number;
  /** See `Stream.readPatienceMs`. */
  readonly patienceMs: number | undefined;
}

/** Reserves memory for the response. A forwarded read doesn't wait: the node that forwarded it has waited already. */
export async function reserveMemory({ responseMemory }: ApiContext, call: Call, bytes: number): Promise<void> {
  const { channel, routing } = call;
  if (routing === "forwarded") responseMemory.correct(channel, bytes);
  else await responseMemory.take(channel, bytes, call);
}

/** Gives up the call's reservation while the archive is slow, because reads of local records may need that memory. */
export function readReserved<T>(api: ApiContext, call: Call, reserved: ReservedRead<T>): Promise<T> {
  const { read, patienceMs } = reserved;
  return patienceMs === undefined ? read() : readArchived(api, call, { ...reserved, patienceMs });
}

async function readArchived<T>(
  { clock, responseMemory }: ApiContext,
  call: Call,
  { read, reservedBytes, patienceMs }: ReservedRead<T> & { readonly patienceMs: number },
): Promise<T> {
  let reading: Promise<T> | undefined = read();
  if (await settlesWithin(clock, reading, patienceMs)) return await reading;
  responseMemory.correct(call.channel, 0);
  await reading;
  const reserved = call.routing === "forwarded" ? undefined : responseMemory.take(call.channel, reservedBytes, call);
  // The batches can't wait without a reservation. Their piece is in the cache now.
  if (reserved !== undefined) reading = undefined;
  await reserved;
  return await (reading ?? read());
}
