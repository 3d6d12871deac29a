/**
 * Serves a request that asks for another protocol (`Upgrade: h2c`, `websocket`) as an ordinary request. `node:http`
 * does that by default, but drops the bytes that arrived behind the request, so a pipelined request is never answered.
 * @module
 */
import type * as http from "node:http";
import type * as net from "node:net";

/**
 * Puts the request back into its socket without the `Upgrade` header, for the server to parse again.
 * @param rest The bytes that were read after the request's headers.
 */
export function unreadWithoutUpgrade(incoming: http.IncomingMessage, socket: net.Socket, rest: Uint8Array): void {
  const { method, url, httpVersion, rawHeaders } = incoming;
  let head = `${method} ${url} HTTP/${httpVersion}\r\n`;
  for (let at = 0; at < rawHeaders.length; at += 2) {
    if (rawHeaders[at]?.toLowerCase() !== "upgrade") head += `${rawHeaders[at]}:${rawHeaders[at + 1]}\r\n`;
  }
  socket.unshift(Buffer.concat([Buffer.from(`${head}\r\n`, "latin1"), rest]));
}

/**
 * The server's `shouldUpgradeCallback`. Recent versions of Node parse the body before they hand over the socket, so a
 * request with a body can't be put back. It is served directly, and its connection is then closed.
 */
export function canBeUnread({ headers }: http.IncomingMessage): boolean {
  const hasBody = headers["transfer-encoding"] !== undefined || Number(headers["content-length"]) > 0;
  return !hasBody || "Bun" in globalThis;
}
