/**
 * Runs a tail as a response of Server-Sent Events, which are written straight to the exchange.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import type { ResponseHeaders } from "../../http/exchange.ts";
import { logService } from "../service/operations/log-service.ts";
import type { TailQuery } from "../service/operations/requests.ts";
import type { TailFrame } from "../service/operations/tail-frames.ts";
import type { Outcome } from "../service/pipeline.ts";
import type { FrontContext, HttpCall } from "./context.ts";
import { type Chunks, writeChunks } from "./frame-writing.ts";

/** One front's events for one reader. */
export interface EventEncoder {
  readonly headers: ResponseHeaders;
  /** The events of a frame, if any. Encode batches through `sharedEncoding`. */
  encode(frame: TailFrame): Chunks;
  /** The last event of a response that has begun, and then fails. */
  failed(failure: ConnectError): Uint8Array | undefined;
}

/**
 * Begins the response at the tail's first frame, and resolves at its end. If it rejects, nothing has been sent.
 * Return the promise instead of awaiting it: a suspended function keeps its variables for as long as the reader stays.
 */
export function streamEvents(
  api: FrontContext,
  call: HttpCall,
  query: TailQuery,
  encoder: EventEncoder,
): Promise<Outcome> {
  const { channel: exchange } = call;
  let hasBegun = false;
  const send = (frame: TailFrame) => {
    if (!hasBegun) {
      exchange.startStream(200, encoder.headers);
      hasBegun = true;
    }
    return writeChunks(call, encoder.encode(frame));
  };
  return Promise.resolve(api.pipeline.run(logService.tail, { ...query, send, endsIfStale: true }, call)).then(
    () => {
      exchange.end();
      return "ok";
    },
    (error: unknown) => {
      if (!hasBegun) throw error;
      const failure = api.mapError(error, call.context);
      exchange.end(encoder.failed(failure));
      return failure;
    },
  );
}
