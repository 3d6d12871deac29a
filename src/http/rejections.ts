/**
 * Error responses for input that is not a valid request. They have the usual JSON form, without an error detail.
 * @module
 */
import type * as net from "node:net";

/** The JSON body of a rejection. */
export function rejectionBody(
  code: "invalid_argument" | "unimplemented" | "deadline_exceeded",
  message: string,
): string {
  return JSON.stringify({ code, message });
}

/** Answers over HTTP/1.1, and closes the connection. */
export function rejectHttp1(socket: net.Socket, status: string, body: string): void {
  const head = [
    `HTTP/1.1 ${status}`,
    "connection: close",
    "content-type: application/json",
    `content-length: ${Buffer.byteLength(body)}`,
  ];
  socket.end(`${head.join("\r\n")}\r\n\r\n${body}`);
  // Unread data would reset the connection, and the client would lose the response.
  socket.resume();
}
