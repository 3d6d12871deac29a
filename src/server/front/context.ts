import type { Exchange } from "../../http/exchange.ts";
import type { BodyMemory } from "../protocol/body-memory.ts";
import { decompress, encodingsIn } from "../protocol/compression.ts";
import type { ErrorMapper } from "../protocol/errors.ts";
import { type MessageBody, PlainBody, wholeBody } from "../protocol/message-body.ts";
import type { Call } from "../service/call/call.ts";
import type { CallReports } from "../service/call-reports.ts";
import type { ApiContext } from "../service/context.ts";
import type { Pipeline } from "../service/pipeline.ts";
import type { UnsentResponses } from "../service/unsent-responses.ts";
import type { Cors } from "./cors.ts";
import type { WebRequest } from "./web-request.ts";

/** Shared by all fronts. */
export interface FrontContext extends ApiContext {
  readonly pipeline: Pipeline;
  readonly reports: CallReports;
  readonly mapError: ErrorMapper;
  readonly cors: Cors;
  /** Time limit for receiving the body of a unary request. */
  readonly bodyTimeoutMs: number;
  readonly bodyMemory: BodyMemory;
  readonly unsent: UnsentResponses;
}

/** A call that arrived by HTTP. */
export type HttpCall = Call<Exchange>;

/** Resolves with the message of a unary request. The caller is checked again, because the body may have been slow. */
export async function receiveMessage(api: FrontContext, call: HttpCall, body: MessageBody): Promise<Uint8Array> {
  const message = await wholeBody(api, call, body);
  call.authorize();
  return message;
}

/** The decompressed body. `request_max_bytes` limits its size before and after decompression. */
export function bodyOf(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(web.header("content-encoding"));
  const body = new PlainBody(maxBytes, web.header("content-length"));
  const received = receiveMessage(api, call, body);
  if (encodings.length === 0) return received;
  return received.then((bytes) => decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory.of(call) }));
}
