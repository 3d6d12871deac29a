import type { Exchange } from "../../http/exchange.ts";
import type { BodyMemory } from "../../protocol/body-memory.ts";
import { decompress, encodingsIn } from "../../protocol/compression.ts";
import type { ErrorMapper } from "../../protocol/errors.ts";
import { PlainBody, wholeBody } from "../../protocol/message-body.ts";
import type { Call } from "../service/call/call.ts";
import type { CallReports } from "../service/call-reports.ts";
import type { ApiContext } from "../service/context.ts";
import { takeTurn } from "../service/operations/encoding-memory.ts";
import type { Pipeline } from "../service/pipeline.ts";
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

/** A larger body may have so many records that it must not be decoded ahead of other clients' calls. */
const decodedAtOnceMaxBytes = 64 << 10;

/**
 * The decompressed body. `request_max_bytes` limits its size before and after decompression.
 * @param isOpaque The body is stored without being parsed.
 */
export async function bodyOf(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  isOpaque = false,
): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(web.header("content-encoding"));
  const body = new PlainBody(maxBytes, web.header("content-length"));
  let bytes = await wholeBody(api, call, body);
  if (encodings.length > 0) bytes = await decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory.of(call) });
  const turn = isOpaque ? undefined : decodingTurn(api, call, bytes);
  if (turn !== undefined) await turn;
  // The body may have been slow.
  call.authorize();
  return bytes;
}

export function decodingTurn(api: FrontContext, call: Call, { length }: Uint8Array): Promise<void> | undefined {
  return length > decodedAtOnceMaxBytes ? takeTurn(api, call, length) : undefined;
}
