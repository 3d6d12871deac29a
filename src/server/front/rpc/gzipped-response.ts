/**
 * Compresses the response of a unary RPC.
 * @module
 */
import { compressedFlag, encodeEnvelope } from "@connectrpc/connect/protocol";
import type { ResponseHeaders } from "../../../http/exchange.ts";
import type { RpcProtocol } from "../../../protocol/protocols.ts";
import type { HttpCall } from "../context.ts";
import { acceptsGzip, type Gzip, gzipHeaders } from "../gzip.ts";

/**
 * Returns the whole body and its headers, or undefined if the response should be sent as it is.
 *
 * A gRPC client must send `accept-encoding`, too. Most libraries send `grpc-accept-encoding` with every call, also on
 * links where compression would make bulk reads several times slower.
 * @param parts For gRPC, the message without its prefix. Otherwise, the body.
 */
export async function gzippedResponse(
  gzip: Gzip,
  call: HttpCall,
  protocol: RpcProtocol,
  parts: readonly Uint8Array[],
): Promise<{ readonly headers: ResponseHeaders; readonly body: Uint8Array } | undefined> {
  if (protocol === "grpc" && !acceptsGzip(call.channel.header("grpc-accept-encoding"))) return undefined;
  const body = await gzip.whole(call, parts);
  if (body === undefined) return undefined;
  if (protocol !== "grpc") return { headers: gzipHeaders, body };
  return { headers: { "grpc-encoding": "gzip" }, body: encodeEnvelope(compressedFlag, body) };
}
