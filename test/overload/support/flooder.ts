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

interface Progress {
  /** The number of responses with each status. */
  readonly statuses: Record<number, number>;
  /** The RPCs that were called, and have not succeeded yet. */
  readonly unserved: readonly string[];
}

/** A Connect stream has the status 200 even if it fails. Its first envelope then has this flag. */
const endOfStream = 2;

/** Resolves when all loops have sent their first request. */
export async function startFlood(target: Target) {
  const worker = new Worker(new URL(import.meta.url), { workerData: target });
  await once(worker, "message");
  const ask = async (what: "count" | "stop"): Promise<Progress> => {
    worker.postMessage(what);
    return (await once(worker, "message"))[0];
  };
  return {
    progress: () => ask("count"),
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
  const statuses: Progress["statuses"] = {};
  const isServed = new Map<string, boolean>();
  let isStopped = false;
  const send = (client: Http2Client, { path, body, headers, cancelMs, next }: FloodRequest) =>
    new Promise<unknown>((resolve) => {
      if (path.startsWith("/tailrace.v1.") && !isServed.has(path)) isServed.set(path, false);
      let isOk = false;
      let isFirst = true;
      let text = "";
      const reader = {
        onResponse(status: number) {
          statuses[status] = (statuses[status] ?? 0) + 1;
          isOk = status === 200;
        },
        onData(data: Uint8Array) {
          if (isFirst && isOk && data[0] !== endOfStream && isServed.has(path)) isServed.set(path, true);
          isFirst = false;
          if (next) text += Buffer.from(data);
          call.consumed(data.length);
        },
        onEnd: () => resolve(next && isOk && !isStopped ? send(client, next(JSON.parse(text))) : undefined),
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
    const unserved = [...isServed.keys()].filter((path) => !isServed.get(path));
    parentPort?.postMessage({ statuses, unserved } satisfies Progress);
  });
  parentPort?.postMessage("begun");
}

if (!isMainThread) flood(workerData);
