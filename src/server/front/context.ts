import type { Exchange } from "../../http/exchange.ts";
import type { BodyMemory } from "../../protocol/body-memory.ts";
import { decompress, encodingsIn } from "../../protocol/compression.ts";
import type { ErrorMapper } from "../../protocol/errors.ts";
import { PlainBody, wholeBody } from "../../protocol/message-body.ts";
import type { Call } from "../service/call/call.ts";
import type { CallReports } from "../service/call-reports.ts";
import type { ApiContext } from "../service/context.ts";
import type { Pipeline } from "../service/pipeline.ts";
import { smallRequestMaxBytes } from "../service/pipeline.ts";
import type { UnsentResponses } from "../service/unsent-responses.ts";
import type { Cors } from "./cors.ts";
import type { Gzip } from "./gzip.ts";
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
  readonly gzip: Gzip;
  readonly unsent: UnsentResponses;
}

/** A call that arrived by HTTP. */
export type HttpCall = Call<Exchange>;

/** The decompressed body. `request_max_bytes` limits its size before and after decompression. */
export async function bodyOf(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(web.header("content-encoding"));
  const body = new PlainBody(maxBytes, web.header("content-length"));
  let bytes = await wholeBody(api, call, body);
  if (encodings.length > 0) bytes = await decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory.of(call) });
  const turn = decodingTurn(call, bytes);
  if (turn !== undefined) await turn;
  // The body may have been slow.
  call.authorize();
  return bytes;
}

/** A request waits only once before it is decoded, so the requests of a client keep their order. */
export function decodingTurn(call: Call, { length }: Uint8Array): Promise<void> | undefined {
  return call.hadTurn && length <= smallRequestMaxBytes ? undefined : call.turn(length);
}
