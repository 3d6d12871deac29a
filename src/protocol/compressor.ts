/**
 * Runs compressors off the node's thread, a few at a time. The state is per process, like the thread pool.
 * @module
 */
import { once } from "node:events";
import { promisify } from "node:util";
import type { Worker } from "node:worker_threads";
import * as zlib from "node:zlib";
import { Semaphore } from "../base/semaphore.ts";

/** A function of `node:zlib`. */
export type Compressor = "gzip" | "deflate" | "deflateRaw" | "brotliCompress" | "zstdCompress";

/** Half of the smallest thread pool, which also syncs the journal. */
export const compressorsMax = 2;
const slots = new Semaphore(compressorsMax);

/** About as fast as level 1, whose output is 40% larger on Deno. */
const level = 2;
/** Brotli's default quality takes seconds per MiB. */
const fastBrotli = { params: { [zlib.constants.BROTLI_PARAM_QUALITY]: 1 } };
/** Less than this is compressed so quickly that it needs no slot. */
export const briefBytes = 16 << 10;

/** Runs `work`, which compresses one buffer at a time, when a thread is free. Clients are served round robin. */
export async function inCompressorSlot<T>(client: string, work: () => Promise<T>): Promise<T> {
  await slots.acquire(client);
  try {
    return await work();
  } finally {
    slots.release();
  }
}

/** The result has a buffer of its own. */
export async function compress(
  compressor: Compressor,
  bytes: Uint8Array,
  { finishFlush }: Pick<zlib.ZlibOptions, "finishFlush"> = {},
): Promise<Uint8Array<ArrayBuffer>> {
  const options = {
    ...(compressor === "brotliCompress" ? fastBrotli : { level }),
    ...(finishFlush !== undefined && { finishFlush }),
    // Each chunk of output costs an iteration of the event loop.
    chunkSize: Math.max(bytes.length >> 2, briefBytes),
  };
  const run = "Deno" in globalThis && bytes.length >= briefBytes ? inWorker : inThreadPool;
  return new Uint8Array(await run({ compressor, bytes, options }));
}

interface Job {
  readonly compressor: Compressor;
  readonly bytes: Uint8Array;
  readonly options: zlib.ZlibOptions;
}

function inThreadPool({ compressor, bytes, options }: Job): Promise<Uint8Array> {
  const run = Reflect.get(zlib, compressor) as typeof zlib.gzip;
  return promisify(run)(bytes, options);
}

const workerSource = `
  const { parentPort } = require("node:worker_threads");
  const zlib = require("node:zlib");
  parentPort.on("message", ({ compressor, buffer, options }) => {
    const output = new Uint8Array(zlib[compressor + "Sync"](new Uint8Array(buffer), options)).buffer;
    parentPort.postMessage(output, [output]);
  });`;
const idleWorkers: Worker[] = [];

/** Deno (2.9) runs even the asynchronous functions of zlib on the caller's thread. A worker that fails isn't used again. */
async function inWorker({ compressor, bytes, options }: Job): Promise<Uint8Array> {
  const worker = idleWorkers.pop() ?? new (await import("node:worker_threads")).Worker(workerSource, { eval: true });
  worker.ref();
  // Deno delivers a typed array far more slowly than its buffer.
  const { buffer } = new Uint8Array(bytes);
  worker.postMessage({ compressor, buffer, options }, [buffer]);
  const [output] = await once(worker, "message");
  worker.unref();
  idleWorkers.push(worker);
  return new Uint8Array(output);
}
