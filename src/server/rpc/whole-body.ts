/**
 * Receives the body of a unary request, within limits of memory and time.
 * @module
 */
import type { Timer } from "../../host/clock.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import { type MessageBody, tooSlow } from "./message-body.ts";

/**
 * Resolves with the message that `body` has assembled, once the whole request has arrived.
 * @throws {TailraceError | ConnectError} The body is invalid or too slow, or the call ended.
 */
export function wholeBody(api: ApiContext, exchange: Exchange, call: Call, body: MessageBody): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    let heldBytes = 0;
    let isOver = false;
    let timer: Timer | undefined;
    let stop = () => {};
    const settle = () => {
      isOver = true;
      timer?.cancel();
      stop();
      api.bodyMemory.release(heldBytes);
    };
    const fail = (error: unknown) => {
      settle();
      reject(error);
    };
    exchange.read({
      data(chunk) {
        if (isOver) return;
        try {
          api.bodyMemory.reserve(chunk.length);
          heldBytes += chunk.length;
          body.add(chunk);
        } catch (error) {
          fail(error);
        }
      },
      end() {
        if (isOver) return;
        settle();
        try {
          resolve(body.finish());
        } catch (error) {
          reject(error);
        }
      },
    });
    // A short request may have arrived already.
    if (isOver) return;
    timer = api.clock.after(api.bodyTimeoutMs, () => fail(tooSlow(api.bodyTimeoutMs)));
    stop = call.onEnd(fail);
  });
}
