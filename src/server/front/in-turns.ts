/**
 * Runs the steps of a call in its client's turns.
 * @module
 */
import { type Pause, runSteps, type Steps, sharedWork, type Work } from "../../base/steps.ts";
import type { Call } from "../service/call/call.ts";
import { encodedOnce, type SharedRead } from "../service/feeds.ts";
import type { FrontContext, HttpCall } from "./context.ts";

export type TakesTurns = Pick<Call, "turn">;

/**
 * Decodes a request. A client's long requests are decoded one at a time, in order.
 * @param uncountedBytes The size of the request, unless the call's body still counts it.
 */
export function decodeInTurns<T>(
  api: Pick<FrontContext, "bodyMemory">,
  call: HttpCall,
  steps: Steps<T>,
  uncountedBytes = 0,
): T | Promise<T> {
  const first = steps.next();
  if (first.done) return first.value;
  const memory = api.bodyMemory.of(call);
  const waitingBytes = uncountedBytes + (first.value ?? 0);
  if (waitingBytes > 0) memory.reserve(waitingBytes);
  const decoded = memory.converting(async (hold) => {
    const turn = (bytes: Pause) => {
      if (bytes) hold(bytes);
      return call.turn(0, "bulk");
    };
    await turn(0);
    call.authorize();
    return runSteps(steps, turn);
  });
  return decoded.finally(() => memory.release(waitingBytes));
}

/** Encodes a response, whose memory the read has reserved. */
export function encodeInTurns<T>(call: TakesTurns, work: Work<T>): T | Promise<T> {
  return runSteps(work, () => call.turn(0, "bulk"));
}

/** Like `encodedOnce`, for an encoder that has steps. */
export function sharedEncoding<T>(shared: SharedRead | undefined, form: string, encode: () => Steps<T>): Work<T> {
  return shared?.encodings === undefined ? encode() : encodedOnce(shared, form, () => sharedWork(encode()));
}
