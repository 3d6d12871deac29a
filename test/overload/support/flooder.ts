/**
 * Runs a flood in a thread of its own, so that it doesn't delay the client whose calls are measured. It ignores all
 * requests to slow down.
 * @module
 */
import { once } from "node:events";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { present } from "../../../src/base/assert.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { Http2Client } from "../../../src/http/http2-client.ts";
import { type FloodRequest, floods } from "./floods.ts";

interface Target {
  readonly flood: string;
  readonly urls: readonly string[];
  readonly token: string;
}

/** The number of responses with each status. */
type Statuses = Record<number, number>;

/** Resolves when all loops have sent their first request. */
export async function startFlood(target: Target) {
  const worker = new Worker(new URL(import.meta.url), { workerData: target });
  await once(worker, "message");
  const ask = async (what: "count" | "stop"): Promise<Statuses> => {
    worker.postMessage(what);
    return (await once(worker, "message"))[0];
  };
  return {
    statuses: () => ask("count"),
    async [Symbol.asyncDispose]() {
      await ask("stop");
      await worker.terminate();
    },
  };
}

function flood({ flood: name, urls, token }: Target): void {
  const { loops, prepare } = present(floods[name], "the flood exists");
  const requestsOf = prepare();
  const clients = urls.map((url) => new Http2Client(url, { clock: systemClock }));
  const statuses: Statuses = {};
  let isStopped = false;
  const send = (client: Http2Client, { path, body, headers, cancelMs }: FloodRequest) =>
    new Promise<unknown>((resolve) => {
      const reader = {
        onResponse(status: number) {
          statuses[status] = (statuses[status] ?? 0) + 1;
        },
        onData: ({ length }: Uint8Array) => call.consumed(length),
        onEnd: resolve,
        onFailure: () => setImmediate(resolve),
        onWritable() {},
      };
      const fields = Object.entries({ ...headers, authorization: `Bearer ${token}` });
      const call = client.request(body ? "POST" : "GET", path, fields, reader, body ?? new Uint8Array(0));
      if (cancelMs !== undefined) setTimeout(() => resolve(call.cancel()), cancelMs);
    });
  const repeat = async (client: Http2Client, requests: readonly FloodRequest[]) => {
    while (!isStopped) for (const request of requests) if (!isStopped) await send(client, request);
  };
  for (let loop = 0; loop < loops; loop++)
    void repeat(present(clients[loop % clients.length], "a node"), requestsOf(loop));
  parentPort?.on("message", (what) => {
    isStopped = what === "stop";
    if (isStopped) for (const client of clients) client.close();
    parentPort?.postMessage(statuses);
  });
  parentPort?.postMessage("begun");
}

if (!isMainThread) flood(workerData);
