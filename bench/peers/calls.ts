/**
 * The same client for all HTTP/2 servers: calls of one method on one connection.
 * @module
 */
import { framed, grpcMethod } from "../cluster/grpc-method.ts";
import { http2Load } from "./http2-load.ts";
import type { Call } from "./system.ts";

const inFlight = 64;

/** @param messages Sent in rotation. Each is sent once before this function returns. */
export async function grpcCalls(url: string, path: string, messages: readonly Uint8Array[]): Promise<Call> {
  // Send the first message with `grpcMethod`, because `http2Load` can't report why a call failed.
  const method = grpcMethod(url, path);
  for (const message of messages.slice(0, 1)) await method.call(message);
  method.close();
  const load = await http2Load(url, { ":path": path, "content-type": "application/grpc", te: "trailers" });
  return inTurns(load.call.bind(load), messages.map(framed));
}

/** Appends one value by `POST /v1/streams/NAME/records`. */
export async function restCalls(url: string, stream: string, value: Uint8Array<ArrayBuffer>): Promise<Call> {
  const path = `/v1/streams/${stream}/records`;
  const headers = { "content-type": "text/plain", "content-length": `${value.length}` };
  const answer = await fetch(url + path, { method: "POST", headers, body: value });
  if (!answer.ok) throw new Error(`POST ${path} failed with status ${answer.status}: ${await answer.text()}`);
  const load = await http2Load(url, { ":path": path, ...headers });
  return () => load.call(value);
}

async function inTurns(call: (body: Uint8Array) => Promise<number>, bodies: readonly Uint8Array[]): Promise<Call> {
  let sent = 0;
  const next = () => call(bodies[sent++ % bodies.length] ?? new Uint8Array(0));
  const sendAll = async () => {
    while (sent < bodies.length) await next();
  };
  await Promise.all(Array.from({ length: inFlight }, sendAll));
  return next;
}
