/**
 * Loads with which one caller tries to use up the pools of push and of groups. The node needs `pushArgs`, and a rule of
 * its policy must allow the caller `greedyRights` on the streams under the prefix.
 * @module
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { askRpc, type Credential } from "../protocols/support/secured-node.ts";

export const greedyRights = ["create", "append", "read", "configure"];

export interface GreedyCaller {
  readonly url: string;
  readonly credential: Credential;
  /** Begins the names of its streams (`PREFIX/…`) and subscriptions (`PREFIX-…`). */
  readonly prefix: string;
}

/** An endpoint on loopback that neither reads nor responds. */
export interface SilentEndpoint extends Disposable {
  readonly url: string;
  /** How many it has accepted so far. */
  readonly connections: () => number;
}

/** Creates 250 subscriptions, which is the caller's whole share, then appends records of 1 MB of zeros for them. */
export async function pushToSilence(caller: GreedyCaller): Promise<SilentEndpoint> {
  const streams = Array.from({ length: 10 }, (_, at) => `${caller.prefix}/${at}`);
  const endpoint = await subscribe(caller, streams, 25);
  const records = Array(3).fill({ value: Buffer.alloc(1e6).toString("base64") });
  for (const stream of streams) await rpc(caller, "LogService/Append", { stream, records });
  return endpoint;
}

/** Appends 160,000 records that are due in a day under 32 subscriptions. The node sets them aside in the background. */
export async function delayForMany(caller: GreedyCaller): Promise<SilentEndpoint> {
  const stream = `${caller.prefix}/delayed`;
  const endpoint = await subscribe(caller, [stream], 32);
  const records = Array(10_000).fill(delayedRecord());
  for (let batch = 0; batch < 16; batch++) await rpc(caller, "LogService/Append", { stream, records });
  return endpoint;
}

/** A record that is due in a day, as JSON. */
export function delayedRecord(): object {
  return { headers: [{ name: "tailrace-due", value: btoa(new Date(Date.now() + 86_400_000).toISOString()) }] };
}

/** Resolves with the JSON of the response, which must be a success. */
export async function rpc({ url, credential }: GreedyCaller, method: string, message: object) {
  const { status, body } = await askRpc(url, method, message, credential);
  assert.equal(status, 200, body);
  return JSON.parse(body);
}

async function subscribe(caller: GreedyCaller, names: readonly string[], each: number): Promise<SilentEndpoint> {
  const sockets: net.Socket[] = [];
  const server = net.createServer({ pauseOnConnect: true }, (socket) => sockets.push(socket.on("error", () => {})));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const url = `http://127.0.0.1:${(server.address() as net.AddressInfo).port}`;
  for (const streams of names) {
    const set = (at: number) =>
      rpc(caller, "PushService/SetSubscription", { name: `${streams.replaceAll("/", "-")}-${at}`, streams, url });
    await Promise.all(Array.from({ length: each }, (_, at) => set(at)));
  }
  return {
    url,
    connections: () => sockets.length,
    [Symbol.dispose]() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}
