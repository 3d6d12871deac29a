/**
 * `tailrace/client/resumable-stream`: the interface of the package `resumable-stream`, without Redis.
 * - Each chunk is stored as a JSON string, which keeps half of a surrogate pair, so all readers count alike.
 * - The first record is an empty string. The caller that appends it is the producer.
 * @module
 */

import { encodeName } from "../model/name-segment.ts";
import { streamNameMaxBytes } from "../model/stream-name.ts";
import { joinable } from "./append/joined-appends.ts";
import { joinedKeepAlives } from "./append/joined-keep-alives.ts";
import { ticks, usesTicks } from "./append/ticks.ts";
import type { WriteOptions } from "./append/writer.ts";
import { createWithinQuota, defaultIdleTtlMs, defaultWriterTimeoutMs, hashOf, readableOf } from "./common/adapters.ts";
import { json } from "./common/codec.ts";
import { isDeletion, toRequestError } from "./common/errors.ts";
import { isWorkerd } from "./common/sharing.ts";
import type { CloseReason } from "./index.ts";
import { PageClient } from "./page-client.ts";
import { pooledTails } from "./read/pooled-tails.ts";
import { type ReadPart, readParts } from "./read/reader.ts";
import { readRecords, startOf } from "./read/stream-read.ts";
import { PageStream } from "./stream.ts";

export interface CreateResumableStreamContextOptions {
  /** Streams are named `KEYPREFIX/ID`. Default: `resumable-stream`. */
  readonly keyPrefix?: string | undefined;
  /** Keeps a serverless function alive while it writes. A server passes null. */
  readonly waitUntil: ((work: Promise<unknown>) => void) | null;
  /** Default: a client for the environment variables TAILRACE_SERVER and TAILRACE_TOKEN. */
  readonly tailrace?: PageClient | undefined;
  /** Default: 15 s, or 30 s in a Worker. */
  readonly writerTimeoutMs?: number | undefined;
  /** Default: a day. */
  readonly idleTtlMs?: number | undefined;
  readonly batchIntervalMs?: number | undefined;
  /** Ignored. */
  readonly subscriber?: unknown;
  /** Ignored. */
  readonly publisher?: unknown;
  /** Ignored. */
  readonly doneWatchdogIntervalMs?: number | undefined;
}

type Chunks = ReadableStream<string>;

export interface ResumableStreamContext {
  /** Resumes the stream, or calls `makeStream` if there is none. Null if the stream has ended. */
  resumableStream: (streamId: string, makeStream: () => Chunks, skipCharacters?: number) => Promise<Chunks | null>;
  /** Null if the stream has ended, and undefined if there is none. */
  resumeExistingStream: (streamId: string, skipCharacters?: number) => Promise<Chunks | null | undefined>;
  /** Replaces an earlier stream with this id. */
  createNewResumableStream: ResumableStreamContext["resumableStream"];
  hasExistingStream: (streamId: string) => Promise<null | true | "DONE">;
}

/** @throws {TypeError} without the option `tailrace` and the variable TAILRACE_SERVER. */
export function createResumableStreamContext(options: CreateResumableStreamContextOptions): ResumableStreamContext {
  const {
    tailrace = clientOfEnvironment(),
    idleTtlMs = defaultIdleTtlMs,
    writerTimeoutMs = defaultWriterTimeoutMs,
  } = options;
  const settings = { codec: json<string>(), contentType: "application/json", idleTtlMs, writerTimeoutMs };
  const streamOf = async (id: string) =>
    tailrace.stream(await nameOf(options.keyPrefix || "resumable-stream", id), settings);

  const hasExistingStream = async (id: string) => {
    const found = await endOf(await streamOf(id));
    if (found === undefined) return null;
    return found.closeReason ? "DONE" : true;
  };
  const resumeExistingStream = async (id: string, skipCharacters?: number) => {
    const stream = await streamOf(id);
    const found = await endOf(stream);
    return found && (found.closeReason ? null : read(stream, found.streamId, skipCharacters));
  };
  const resumableStream = async (id: string, makeStream: () => Chunks, skipCharacters?: number) => {
    const stream = await streamOf(id);
    await createWithinQuota(stream, idleTtlMs);
    const streamId = await claim(stream);
    if (streamId === undefined) return (await resumeExistingStream(id, skipCharacters)) ?? null;
    const batching = usesTicks(options) ? atTicks() : { batchIntervalMs: options.batchIntervalMs };
    const writable = stream.writable({ ...batching, keepAliveContext: joinedKeepAlives() });
    try {
      const writing = makeStream()
        .pipeThrough(splitter())
        .pipeTo(writable, { signal: writable.signal })
        .catch(reportFailure);
      options.waitUntil?.(writing);
    } catch (error) {
      await writable.abort(error).catch(() => {});
      throw error;
    }
    // As in the original, the producer skips nothing.
    return read(stream, streamId);
  };
  const createNewResumableStream = async (id: string, makeStream: () => Chunks) => {
    await (await streamOf(id)).delete();
    return await resumableStream(id, makeStream);
  };
  return { resumableStream, resumeExistingStream, createNewResumableStream, hasExistingStream };
}

/** The chunks are opaque. The first token follows those that start a message, a step and a text. */
const promptBatches = 4;

function atTicks(): WriteOptions {
  let batches = 0;
  const pace = (): Promise<void> | undefined => (batches++ < promptBatches ? undefined : ticks.next(pace));
  return { contextValues: joinable(), pace };
}

/** Applications often create a context for each request. */
let shared: { server: string; token: string | undefined; client: PageClient } | undefined;

function clientOfEnvironment(): PageClient {
  const { TAILRACE_SERVER: server, TAILRACE_TOKEN: token } = globalThis.process?.env ?? {};
  if (!server) {
    throw new TypeError("Cannot find the cluster. Set TAILRACE_SERVER to its URL, or pass the option tailrace");
  }
  if (shared?.server !== server || shared.token !== token) {
    const addresses = server.split(",").map((address) => address.trim());
    shared = { server, token, client: new PageClient(addresses, { token: token || undefined }) };
  }
  return shared.client;
}

async function nameOf(keyPrefix: string, id: string): Promise<string> {
  // The prefix may have segments that `encodeName` has made, which must still match their rules.
  const prefix = keyPrefix.replace(/\/$/, "").replace(/[^\w/-]/gu, encodeName);
  const name = `${prefix}/${encodeName(id)}`;
  // No encoded id has a dot.
  return name.length <= streamNameMaxBytes ? name : `${prefix}/sha256.${await hashOf(name)}`;
}

/** Undefined if the stream is missing. Unlike `describe()`, this sees every acknowledged close. */
async function endOf(stream: PageStream<string>): Promise<ReadPart | undefined> {
  const request = { stream: stream.name, ...startOf("latest"), linearizable: true, isPatient: true };
  try {
    for await (const part of readParts(PageStream.contextOf(stream).client, request)) return part;
  } catch (error) {
    if (!isDeletion(toRequestError(error))) throw error;
  }
  return undefined;
}

/** Makes the caller the producer, and returns the stream's id. Undefined if another caller came first. */
async function claim(stream: PageStream<string>): Promise<bigint | undefined> {
  try {
    return (await stream.append("", { expectedOffset: 0 })).streamId;
  } catch (error) {
    const { reason } = toRequestError(error);
    if (reason === "OFFSET_TAKEN" || reason === "STREAM_CLOSED") return undefined;
    throw error;
  }
}

/** JSON takes up to six bytes for a character, and a record holds 1 MiB by default. */
const chunkMaxLength = 128 << 10;

function splitter(): TransformStream<string, string> {
  return new TransformStream({
    transform(chunk, controller) {
      for (let at = 0; at < chunk.length; at += chunkMaxLength)
        controller.enqueue(chunk.slice(at, at + chunkMaxLength));
    },
  });
}

/** Readers learn only that the stream has failed, so the cause is logged. */
function reportFailure(error: unknown): void {
  const cause = toRequestError(error);
  if (cause.reason !== "STREAM_CLOSED" && !isDeletion(cause)) console.error(error);
}

function read(stream: PageStream<string>, streamId: bigint, skipCharacters?: number): Chunks {
  const context = PageStream.contextOf(stream);
  // The requests of a Worker can't share a call.
  const tails = context.tails ?? (isWorkerd ? undefined : pooledTails(context.client, context.tokens));
  return readableOf(async function* (signal) {
    let toSkip = skipCharacters || 0;
    const end: { reason?: CloseReason } = {};
    const onClose = (reason: CloseReason) => {
      end.reason = reason;
    };
    // A caller that encodes each chunk by itself would corrupt a split surrogate pair.
    let half = "";
    for await (const { value } of readRecords(
      { ...context, tails },
      { streamId, from: 0, follow: true, onClose, signal },
    )) {
      const text = half + value.slice(Math.max(0, toSkip));
      toSkip -= value.length;
      half = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
      if (text !== half) yield text.slice(0, text.length - half.length);
    }
    if (half) yield half;
    if (end.reason === "done" || end.reason === "stopped" || signal.aborted) return;
    const why = end.reason ? `it was closed as ${end.reason}` : "the client is closed";
    throw new Error(`Cannot read all of "${stream.name}": ${why}`);
  });
}
