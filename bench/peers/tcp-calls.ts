import * as net from "node:net";
import { host } from "../cluster/setups.ts";
import type { Call } from "./system.ts";

/** A protocol in which the server responds to requests in order. */
export interface Protocol {
  /** Sent when the connection opens. */
  readonly handshake: string;
  /** Finds the end of the message that begins at `start`; undefined if its end has yet to arrive. */
  messageAt(bytes: Buffer, start: number): Message | undefined;
}

export interface Message {
  readonly end: number;
  readonly kind: "answer" | "failure" | "other";
  /** The reply that the client must send, if any. */
  readonly response?: string;
}

const quotedCharacters = 200;

export interface TcpCalls {
  /** Resolves with the length of the response. */
  call(request: Uint8Array): Promise<number>;
  close(): void;
}

/** Opens a connection. */
export async function tcpCalls(port: number, protocol: Protocol): Promise<TcpCalls> {
  const socket = net.connect({ port, host, noDelay: true });
  const calls: { resolve: (bytes: number) => void; reject: (error: Error) => void }[] = [];
  let unread: Buffer = Buffer.alloc(0);
  let unsent: Uint8Array[] = [];
  let closed: Error | undefined;
  const close = (error: Error) => {
    closed ??= error;
    for (const { reject } of calls.splice(0)) reject(closed);
  };
  socket.on("data", (chunk: Buffer) => {
    const bytes = unread.length === 0 ? chunk : Buffer.concat([unread, chunk]);
    let start = 0;
    for (let next = protocol.messageAt(bytes, start); next; next = protocol.messageAt(bytes, start)) {
      if (next.response) socket.write(next.response);
      if (next.kind === "answer") calls.shift()?.resolve(next.end - start);
      if (next.kind === "failure") {
        const answer = bytes.toString("latin1", start, Math.min(next.end, start + quotedCharacters)).trim();
        calls.shift()?.reject(new Error(`The server responded: ${answer}`));
      }
      start = next.end;
    }
    unread = bytes.subarray(start);
  });
  socket.on("error", close);
  socket.on("close", () => close(new Error("The server closed the connection")));
  await new Promise<void>((resolve, reject) => {
    socket.once("connect", resolve);
    socket.once("error", reject);
  });
  socket.write(protocol.handshake);
  const call = (request: Uint8Array) =>
    new Promise<number>((resolve, reject) => {
      if (closed) {
        reject(closed);
        return;
      }
      calls.push({ resolve, reject });
      // All requests of one event loop iteration go out in one write.
      if (unsent.length === 0) {
        queueMicrotask(() => {
          const written = Buffer.concat(unsent);
          unsent = [];
          socket.write(written);
        });
      }
      unsent.push(request);
    });
  return { call, close: () => socket.destroy() };
}

/** Each call sends the next request. */
export async function callsOf(port: number, protocol: Protocol, next: () => Uint8Array): Promise<Call> {
  const { call } = await tcpCalls(port, protocol);
  return () => call(next());
}

/** Sends some requests over a connection of their own. */
export async function callOnce(port: number, protocol: Protocol, requests: readonly Uint8Array[]): Promise<void> {
  const { call, close } = await tcpCalls(port, protocol);
  try {
    for (const request of requests) await call(request);
  } finally {
    close();
  }
}
