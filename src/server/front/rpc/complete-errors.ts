/**
 * The connect-es handlers reject some requests themselves, before they call our handlers. Such errors have no
 * `tailrace.v1.ErrorDetail`. Also, an unparsable request gets the wrong code, INTERNAL. This module finds such an
 * error at the end of a response, and "completes" it: it adds the detail and corrects the code. It has to parse
 * the response, because connect-es has no hook for errors that precede the handler and its interceptors.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { encodeEnvelope, type UniversalServerResponse } from "@connectrpc/connect/protocol";
import {
  codeToHttpStatus,
  createEndStreamSerialization,
  endStreamFlag,
  errorFromJsonBytes,
  errorToJsonBytes,
} from "@connectrpc/connect/protocol-connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { trailerFlag, trailerParse, trailerSerialize } from "@connectrpc/connect/protocol-grpc-web";
import { decompress, encodingHeader, encodingsIn } from "../../../protocol/compression.ts";
import { endStreamFrame, setGrpcStatus } from "../../../protocol/framing.ts";
import { joined, prefixBytes } from "../../../protocol/message-body.ts";
import type { RequestKind, RpcProtocol } from "../../../protocol/protocols.ts";

interface CompletedResponse {
  readonly status: number;
  readonly header: Headers;
  readonly body: AsyncIterable<Uint8Array>;
  readonly trailer: Headers | undefined;
}

const endStream = createEndStreamSerialization(undefined);
/** Flag of an envelope with a compressed message. */
const compressedFlag = 1;
/** Upper bound for the size of an error, which may quote a part of the request. */
const errorMaxBytes = 1 << 30;

/** Adds a detail to an error that has none. */
type Complete = (error: ConnectError) => ConnectError;

/**
 * Passes the response's error, if any, through `complete`. For a streamed response, this happens while the returned
 * body is read.
 */
export async function completeErrors(
  response: UniversalServerResponse,
  kind: RequestKind,
  complete: Complete,
): Promise<CompletedResponse> {
  const { status, trailer } = response;
  const header = response.header ?? new Headers();
  const body = response.body ?? chunksOf();
  if (status !== 200) {
    const bytes = await decompressOwn(await collect(body), header.get(encodingHeader));
    header.delete(encodingHeader);
    return completeUnary(status, header, bytes, complete);
  }
  if (!kind.isEnveloped) return { status, header, body, trailer };
  const encoding = header.get(kind.protocol === "connect" ? "connect-content-encoding" : "grpc-encoding");
  const frames = completeFrames(body, trailer, { protocol: kind.protocol, encoding }, complete);
  return { status, header, body: frames, trailer };
}

async function* completeFrames(
  body: AsyncIterable<Uint8Array>,
  trailer: Headers | undefined,
  { protocol, encoding }: { readonly protocol: RpcProtocol; readonly encoding: string | null },
  complete: Complete,
): AsyncGenerator<Uint8Array> {
  for await (const frame of body) {
    // Each chunk is one envelope: its flags come first, then its length.
    const flags = frame[0] ?? 0;
    const kind = flags & ~compressedFlag;
    const message = () => decompressOwn(frame.subarray(prefixBytes), flags === kind ? null : encoding);
    if (protocol === "grpc-web" && kind === trailerFlag) {
      const trailers = trailerParse(await message());
      const isChanged = completeTrailers(trailers, complete);
      yield isChanged ? encodeEnvelope(trailerFlag, trailerSerialize(trailers)) : frame;
    } else if (protocol === "connect" && kind === endStreamFlag) {
      const end = endStream.parse(await message());
      const error = end.error && complete(end.error);
      if (error !== undefined && error !== end.error) {
        yield endStreamFrame(error, withoutMetadataOf(error, end.metadata));
      } else yield frame;
    } else yield frame;
  }
  if (trailer !== undefined) completeTrailers(trailer, complete);
}

/** Completes the status in trailers. False if there is no error to complete. */
function completeTrailers(trailers: Headers, complete: Complete): boolean {
  const error = findTrailerError(trailers);
  if (error === undefined) return false;
  const completed = complete(error);
  setGrpcStatus(withoutMetadataOf(completed, trailers), completed);
  return true;
}

/**
 * Removes an error's metadata from `headers`, because writing the error adds it again. The exception is a parsed error:
 * it has all headers of its response as metadata, and connect-es doesn't write them.
 */
function withoutMetadataOf({ metadata, isWireError }: ConnectError, headers: Headers): Headers {
  if (isWireError) return headers;
  for (const name of metadata.keys()) headers.delete(name);
  return headers;
}

/**
 * Decompresses this node's own response, because the connect-es handlers also compress long errors if the client
 * accepts compression.
 */
async function decompressOwn(bytes: Uint8Array, encoding: string | null): Promise<Uint8Array> {
  return encoding === null ? bytes : await decompress(bytes, encodingsIn(encoding), { maxBytes: errorMaxBytes });
}

/**
 * Completes a unary Connect error. A response without a body is a plain HTTP error: no handler supports the method or
 * content type.
 */
function completeUnary(status: number, header: Headers, body: Uint8Array, complete: Complete): CompletedResponse {
  const isHttpError = body.length === 0;
  const error = isHttpError ? httpError(status) : errorFromJsonBytes(body, undefined, httpError(status));
  const completed = complete(error);
  const bytes = errorToJsonBytes(completed, undefined);
  header.set("content-type", "application/json");
  header.set("content-length", String(bytes.length));
  // HTTP errors keep their status, because proxies and browsers understand 405 and 415.
  const finalStatus = isHttpError ? status : codeToHttpStatus(completed.code);
  return { status: finalStatus, header, body: chunksOf(bytes), trailer: undefined };
}

function httpError(status: number): ConnectError {
  switch (status) {
    case 405:
      return new ConnectError("This RPC does not support the HTTP method: use POST", Code.Unimplemented);
    case 415:
      return new ConnectError(
        "This RPC does not support the content type: use application/json or application/proto (for streams " +
          "application/connect+json), application/grpc or application/grpc-web",
        Code.InvalidArgument,
      );
    case 505:
      return new ConnectError("Request streaming needs HTTP/2", Code.Unimplemented);
    default:
      return new ConnectError(`HTTP status ${status}`, Code.Unknown);
  }
}

async function collect(body: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of body) chunks.push(chunk);
  return joined(chunks);
}

async function* chunksOf(...chunks: Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* chunks;
}
