/**
 * The memory and the time that records take if they are encoded for a response, as JSON for example, and not sent as stored.
 * @module
 */
import { laneOf } from "../../../model/turn-lane.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";

/** A batch that is being sent is in memory several times: as stored, as a message, and encoded. */
export const memoryPerByte = 4;

/** Less than this is sent at once, so its copies die young, and the collector needs no help. */
const countedMinBytes = 64 << 10;

/** Counts batches that will be encoded. Their copies can't be recycled, so the garbage collector must keep up. */
export function countEncoded(api: ApiContext, batchBytes: number): void {
  if (batchBytes >= countedMinBytes) api.allocated?.(memoryPerByte * batchBytes);
}

/** Asks for the turn to encode `bytes` of a response: see `Call.turn`. */
export function encodingTurn(call: Call, bytes: number): Promise<void> | undefined {
  return call.turn(bytes, laneOf(bytes));
}
