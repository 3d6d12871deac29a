/**
 * Raw HTTP/2 calls, for requests that no library would send.
 * @module
 */
import http2 from "node:http2";
import type { JsonValue } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { errorFromJson } from "@connectrpc/connect/protocol-connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { trailerParse } from "@connectrpc/connect/protocol-grpc-web";
import { type ErrorDetail, ErrorDetailSchema } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { waitMaxMs } from "../../support/until.ts";

export interface RawAnswer {
  readonly status: number;
  readonly headers: http2.IncomingHttpHeaders;
  readonly trailers: http2.IncomingHttpHeaders;
  readonly body: Buffer;
}

export interface RawRequest {
  readonly path: string;
  readonly headers?: http2.OutgoingHttpHeaders;
  readonly method?: string;
  readonly body?: Uint8Array;
  /** Delays the body until this resolves. */
  readonly bodyAfter?: Promise<void>;
  /** Keep the request open after the body. */
  readonly isOpen?: boolean;
  /** Give up after this. */
  readonly timeoutMs?: number;
}

/** One request on a connection of its own, or on `session`. */
export function rawRequest(url: string, request: RawRequest, session = http2.connect(url)): Promise<RawAnswer> {
  const { path, headers = {}, method = "POST", body, bodyAfter, isOpen = false, timeoutMs = waitMaxMs } = request;
  session.on("error", () => {});
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": method, ":path": path, ...headers });
    const timer = setTimeout(() => done(() => reject(new Error(`no response within ${timeoutMs} ms`))), timeoutMs);
    const chunks: Buffer[] = [];
    let answer: http2.IncomingHttpHeaders = {};
    let trailers: http2.IncomingHttpHeaders = {};
    const done = (settle: () => void) => {
      clearTimeout(timer);
      session.destroy();
      settle();
    };
    stream.on("response", (received) => {
      answer = received;
    });
    stream.on("trailers", (received) => {
      trailers = received;
    });
    stream.on("data", (chunk: Buffer) => chunks.push(chunk));
    stream.on("error", (error) => done(() => reject(error)));
    stream.on("end", () =>
      done(() =>
        resolve({ status: Number(answer[":status"]), headers: answer, trailers, body: Buffer.concat(chunks) }),
      ),
    );
    if (bodyAfter !== undefined) void bodyAfter.then(() => stream.end(body));
    else if (isOpen) {
      if (body !== undefined) stream.write(body);
    } else stream.end(body);
  });
}

/** A unary call with a serialized message. Returns the response message or the error. */
export async function rawCall(
  url: string,
  rpc: string,
  contentType: string,
  message: Uint8Array,
  headers: http2.OutgoingHttpHeaders = {},
): Promise<{ message?: Uint8Array; error?: string }> {
  const isEnveloped = contentType.startsWith("application/grpc");
  const body = isEnveloped ? envelope(message) : message;
  const all = { "content-type": contentType, te: "trailers", ...headers };
  const answer = await rawRequest(url, { path: `/tailrace.v1.${rpc}`, headers: all, body });
  if (!isEnveloped) return answer.status === 200 ? { message: answer.body } : { error: answer.body.toString() };
  const length = answer.body.length >= 5 && answer.body[0] === 0 ? answer.body.readUInt32BE(1) : -1;
  if (length < 0) return { error: JSON.stringify(answer.trailers) + answer.body.toString() };
  return { message: answer.body.subarray(5, 5 + length) };
}

/** A message with its prefix. */
export function envelope(message: Uint8Array, flags = 0): Uint8Array {
  const prefix = Buffer.alloc(5);
  prefix[0] = flags;
  prefix.writeUInt32BE(message.length, 1);
  return new Uint8Array(Buffer.concat([prefix, message]));
}

/** The detail of a response's error, in any protocol. */
export function detailIn({ headers, trailers, body }: RawAnswer): ErrorDetail | undefined {
  const frames = String(headers["content-type"]).startsWith("application/grpc-web") ? body : Buffer.alloc(0);
  const inBody = frames.length > 5 ? trailerParse(frames.subarray(5)) : new Headers();
  const status = trailers["grpc-status-details-bin"] ?? headers["grpc-status-details-bin"];
  if (typeof status === "string") inBody.set("grpc-status-details-bin", status);
  inBody.set(
    "grpc-status",
    inBody.get("grpc-status") ?? String(trailers["grpc-status"] ?? headers["grpc-status"] ?? 0),
  );
  const [json] = /\{"(?:error|code)":.*\}/s.exec(body.toString()) ?? [];
  if (json !== undefined) {
    const answer: { error?: JsonValue } = JSON.parse(json);
    const parsed = errorFromJson(answer.error ?? JSON.parse(json), undefined, new ConnectError("not a Connect error"));
    return parsed.findDetails(ErrorDetailSchema)[0];
  }
  return findTrailerError(inBody)?.findDetails(ErrorDetailSchema)[0];
}
