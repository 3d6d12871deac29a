/**
 * Error responses for input that is not a valid request. Over HTTP/1.1, the body is a Connect error in JSON, with only
 * a code and a message.
 * @module
 */
import type * as net from "node:net";
import { joinBytes } from "../base/bytes.ts";
import { ErrorCode } from "./http2/errors.ts";
import { FrameWriter } from "./http2/frame-writer.ts";
import { FrameType } from "./http2/frames.ts";

const statuses = {
  400: { text: "Bad Request", code: "invalid_argument" },
  405: { text: "Method Not Allowed", code: "unimplemented" },
  408: { text: "Request Timeout", code: "deadline_exceeded" },
  431: { text: "Request Header Fields Too Large", code: "resource_exhausted" },
};

/** Responds over HTTP/1.1, and closes the connection. */
export function rejectHttp1(socket: net.Socket, status: keyof typeof statuses, message: string): void {
  const { text, code } = statuses[status];
  const body = JSON.stringify({ code, message });
  const head = [
    `HTTP/1.1 ${status} ${text}`,
    "connection: close",
    "content-type: application/json",
    `content-length: ${Buffer.byteLength(body)}`,
  ];
  endWith(socket, `${head.join("\r\n")}\r\n\r\n${body}`);
}

/** Rejects a client that doesn't use TLS on a port that requires it, in the client's version of HTTP. */
export function rejectPlain(socket: net.Socket, isHttp2: boolean): void {
  const message = "This port requires TLS. Use https:// instead of http://";
  if (!isHttp2) {
    rejectHttp1(socket, 400, message);
    return;
  }
  const writer = new FrameWriter();
  writer.begin(FrameType.settings, 0, 0, 0);
  writer.goAway(0, ErrorCode.inadequateSecurity, message);
  endWith(socket, joinBytes(writer.take()));
}

function endWith(socket: net.Socket, response: string | Uint8Array): void {
  socket.end(response);
  // Discard further input. Closing a socket with unread data sends a TCP reset, and the client would lose the response.
  socket.resume();
}
