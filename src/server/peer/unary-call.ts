/**
 * A unary call for forwarded requests. It speaks the Connect protocol without the library's transport, which takes
 * several times as long as the call itself. Deadlines, cancellation and error details work as in the library.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { codeFromHttpStatus, errorFromJsonBytes } from "@connectrpc/connect/protocol-connect";
import { joinBytes } from "../../base/bytes.ts";
import { NotReachedError } from "../../base/http2-errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { ClientRequest, ResponseReader } from "../../http/http2-client.ts";
import type { PeerConnection } from "./peer-transport.ts";

export interface UnaryCallOptions {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  readonly headers: Readonly<Record<string, string>>;
  readonly clock: Clock;
  readonly responseMaxBytes: number;
}

const statusOk = 200;

/**
 * Calls a method with a serialized request, and returns the serialized response.
 * @param path `/package.Service/Method`.
 * @throws {ConnectError} The other node's error. After `canceled` or `deadline_exceeded` the outcome is unknown.
 * @throws {Error} The connection failed, the request was not sent in time, or the response may be incomplete.
 */
export async function unaryBytes(
  connection: Pick<PeerConnection, "request">,
  path: string,
  message: Uint8Array,
  options: UnaryCallOptions,
): Promise<Uint8Array> {
  const headers: [name: string, value: string][] = [
    ["content-type", "application/proto"],
    ["connect-protocol-version", "1"],
    ["content-length", `${message.length}`],
    ["connect-timeout-ms", `${options.timeoutMs}`],
    ...Object.entries(options.headers),
  ];
  const ask = (reader: ResponseReader) => connection.request("POST", path, headers, reader, message);
  const { status, bytes } = await responseOf(ask, options);
  if (status === statusOk) return bytes;
  throw errorFromJsonBytes(bytes, undefined, new ConnectError(`HTTP status ${status}`, codeFromHttpStatus(status)));
}

interface WholeResponse {
  readonly status: number;
  readonly bytes: Uint8Array;
}

function responseOf(
  ask: (reader: ResponseReader) => ClientRequest,
  { timeoutMs, signal, clock, responseMaxBytes }: Omit<UnaryCallOptions, "headers">,
): Promise<WholeResponse> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) {
      reject(canceled());
      return;
    }
    let status = 0;
    let hasLength = false;
    const chunks: Uint8Array[] = [];
    let length = 0;
    const settle = () => {
      timer.cancel();
      signal.removeEventListener("abort", onAbort);
    };
    const giveUp = (error: ConnectError) => {
      settle();
      request.cancel();
      reject(request.isWaiting ? new NotReachedError(`${error.rawMessage}: the request was never sent`, false) : error);
    };
    const onAbort = () => giveUp(canceled());
    const request = ask({
      onResponse(answered, fields) {
        status = answered;
        hasLength = fields.some(({ name: field }) => field === "content-length");
      },
      onData(bytes) {
        length += bytes.length;
        request.consumed(bytes.length);
        if (length > responseMaxBytes) giveUp(new ConnectError("the response is too large", Code.ResourceExhausted));
        else chunks.push(bytes);
      },
      onEnd() {
        settle();
        // Older versions of tailrace use the server of node:http2. On Bun, that server ends an aborted response as if
        // it were complete. So a response counts as complete only if it has a content-length.
        if (!hasLength) {
          reject(new Error(`the response has no content-length, so it may be incomplete (${length} bytes arrived)`));
          return;
        }
        const [first = nothing] = chunks;
        resolve({ status, bytes: chunks.length > 1 ? joinBytes(chunks) : first });
      },
      onWritable() {},
      onFailure(error) {
        settle();
        reject(error);
      },
    });
    const timer = clock.after(timeoutMs, () => {
      giveUp(new ConnectError(`no response within ${timeoutMs} ms`, Code.DeadlineExceeded));
    });
    signal.addEventListener("abort", onAbort);
  });
}

const nothing = new Uint8Array(0);

function canceled(): ConnectError {
  return new ConnectError("the caller has canceled the request", Code.Canceled);
}
