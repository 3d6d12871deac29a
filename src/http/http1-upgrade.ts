/**
 * Serves a request that asks for another protocol (`Upgrade: h2c`, `websocket`) as an ordinary request. `node:http`
 * does that by default, but drops the bytes that arrived behind the request, so a pipelined request is never answered.
 * @module
 */
import type * as http from "node:http";
import type * as net from "node:net";

/** In llhttp, this result of `on_headers_complete` stops the parser before the body. */
const stopAfterHeaders = 2;

type Listening = readonly [event: string, listener: () => void];
/** Bun leaves these listeners of a replaced parser on its socket, which would grow with each request. */
const parserListeners = new WeakMap<net.Socket, readonly Listening[]>();

/**
 * Passes a socket to the server, and makes its "upgrade" event leave the request's body unparsed. Bun 1.4
 * always does that. Other runtimes have no API for it, and a parsed body can't be put back. Closing the connection instead
 * would cost Java's client a connection for each POST.
 */
export function startParser(server: http.Server, socket: net.Socket): void {
  server.emit("connection", socket);
  const parser = "parser" in socket ? socket.parser : undefined;
  if (!(parser instanceof Object && "onIncoming" in parser) || typeof parser.onIncoming !== "function") return;
  const { onIncoming } = parser;
  parser.onIncoming = (incoming: { readonly upgrade: boolean }, keepsAlive: boolean): unknown => {
    const result: unknown = onIncoming(incoming, keepsAlive);
    return incoming.upgrade ? stopAfterHeaders : result;
  };
}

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

/** Starts a new parser after an "upgrade" event, once the socket has no open response. */
export function restartParser(server: http.Server, socket: net.Socket): void {
  for (const [event, listener] of parserListeners.get(socket) ?? []) socket.off(event, listener);
  const others = new Set(listenersOf(socket).map(([, listener]) => listener));
  startParser(server, socket);
  const added = listenersOf(socket).filter(([, listener]) => !others.has(listener));
  parserListeners.set(socket, added);
}

function listenersOf(socket: net.Socket): Listening[] {
  return ["close", "finish"].flatMap((event) =>
    socket.listeners(event).map((listener): Listening => [event, listener as () => void]),
  );
}
