/**
 * Keeps the appends of a page in IndexedDB until a node has stored them.
 *
 * No tab holds a lock, so a tab that is closed or frozen blocks no other. Any tab may send the current batch at any
 * time, and the stream stores it once (see `offline-store.ts`).
 * @module
 */
import { fromBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { joinBytes } from "../base/bytes.ts";
import { RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { acknowledged, producerMessage, toLastStream, tryMaxMs } from "./append/append.ts";
import { type HeadersByName, headersOf, payloadOf, type RecordFields } from "./append/new-record.ts";
import { type Attempt, OfflineStore, type Outcome, type Rejection } from "./append/offline-store.ts";
import { checkWhole } from "./common/arguments.ts";
import { isAboutRecords, RequestError, toRequestError } from "./common/errors.ts";
import { backoffMs, pause } from "./common/retry.ts";
import { checkApis } from "./common/runtime.ts";
import { PageStream, type StreamContext } from "./stream.ts";

export interface OfflineOutboxOptions {
  /**
   * The records' owner, such as the id of the user. Include the cluster if the origin uses several. Tabs with the
   * same scope and stream name share an outbox, and send each other's records with their own token.
   */
  readonly scope: string;
  /** Limit for pending and rejected records. Each counts with its size plus 256 bytes. Default: 4 MiB. */
  readonly keptMaxBytes?: number | undefined;
  /** Called for each failure that the outbox outlasts, such as a failed try or an expired token. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

/** A record in an offline outbox. */
export interface KeptRecord<Out> extends RecordFields {
  /** Identifies the record in its outbox, in all tabs. */
  readonly id: number;
  readonly value: Out;
  /** Shows the last value of a repeated name. All values are sent. */
  readonly headers?: HeadersByName | undefined;
  /** Undefined while the record is pending. A rejected record is kept until `discard`. */
  readonly rejection: Rejection | undefined;
}

const defaultKeptMaxBytes = 4 << 20;
/** A tab leaves another tab's records to that tab for this long, so that usually only one sends them. */
const takeoverMs = 2_000;

/** Opens the stream's outbox, and starts sending what earlier pages have left in it. */
export function offlineOutbox<In, Out>(
  stream: PageStream<In, Out>,
  options: OfflineOutboxOptions,
): OfflineOutbox<In, Out> {
  return new OfflineOutbox(stream, options);
}

/** Appends that survive a reload. They are stored once, and in the order in which they entered the outbox. */
export class OfflineOutbox<In, Out = In> {
  readonly #stream: StreamContext<In, Out>;
  readonly #options: OfflineOutboxOptions;
  readonly #store: OfflineStore;
  readonly #otherTabs: BroadcastChannel;
  readonly #listeners = new Set<(records: KeptRecord<Out>[]) => void>();
  readonly #closed = new AbortController();
  /** Ends the current try, or the pause after it. */
  #interrupt = new AbortController();
  #takeover: ReturnType<typeof setTimeout> | undefined;
  /** Settles after the latest append. */
  #appended: Promise<unknown> = Promise.resolve();

  constructor(stream: PageStream<In, Out>, options: OfflineOutboxOptions) {
    const { scope, keptMaxBytes = defaultKeptMaxBytes } = options ?? {};
    if (typeof scope !== "string" || scope === "") throw new TypeError("scope must be a non-empty string");
    checkWhole(keptMaxBytes, "keptMaxBytes");
    checkApis("open the outbox", ["BroadcastChannel", "structuredClone", "addEventListener"]);
    this.#stream = PageStream.contextOf(stream);
    this.#options = options;
    const name = `tailrace-outbox ${stream.name} ${scope}`;
    this.#store = new OfflineStore(name);
    this.#otherTabs = new BroadcastChannel(name);
    this.#otherTabs.onmessage = () => {
      this.#notify();
      this.#takeover ??= setTimeout(() => {
        this.#takeover = undefined;
        this.#send();
      }, takeoverMs);
    };
    const { signal, stop } = this.#stream.closed.listen(this.#closed.signal);
    globalThis.addEventListener("online", () => this.#interrupt.abort(), { signal });
    signal.addEventListener("abort", () => {
      stop();
      this.close();
    });
    if (signal.aborted) this.close();
    this.#send();
  }

  /**
   * Resolves when the record is durable in IndexedDB, whether or not a node can be reached.
   * @returns the record's `id`.
   * @throws {RequestError} The record was not kept: `keptMaxBytes` or the browser's quota is reached.
   */
  async append(value: In, given: RecordFields = {}): Promise<number> {
    const { name, codec } = this.#stream;
    const { keptMaxBytes = defaultKeptMaxBytes } = this.#options;
    const notKept = (code: Code, why: string, cause?: unknown) =>
      new RequestError("unreachable", code, `Cannot keep an append to "${name}": ${why}`, undefined, cause);
    if (this.#closed.signal.aborted) throw notKept(Code.Canceled, "the outbox or its client is closed");
    const { key, headers, time } = structuredClone({ key: given.key, headers: headersOf(given), time: given.time });
    const encoding = payloadOf([{ key, headers, time, value }], codec);
    const fields = { key, headers: headers && Object.fromEntries(headers.map((one) => [one.name, one.value])), time };
    const adding = Promise.allSettled([this.#appended, encoding]).then(async () => {
      // Copy the payload: IndexedDB would store the whole buffer behind it.
      const payload = (await encoding).slice();
      return await this.#store.add({ payload, fields }, keptMaxBytes).catch((error) => {
        if (error?.name !== "QuotaExceededError") throw notKept(Code.Internal, `IndexedDB has failed: ${error}`, error);
        throw notKept(Code.ResourceExhausted, "the browser's storage quota is full. Free some storage", error);
      });
    });
    this.#appended = adding;
    const id = await adding;
    if (id === undefined) {
      const why = `it would exceed keptMaxBytes (${keptMaxBytes}). Wait until records are sent, or discard rejected ones`;
      throw notKept(Code.ResourceExhausted, why);
    }
    this.#changed();
    this.#send();
    return id;
  }

  /** The rejected and pending records of all tabs, oldest first. One that the codec can't decode goes to `onError`. */
  async list(): Promise<KeptRecord<Out>[]> {
    const records: KeptRecord<Out>[] = [];
    for (const { id, payload, fields, rejection } of await this.#store.list()) {
      try {
        const [record] = fromBinary(RecordsSchema, payload).records;
        if (record) records.push({ ...fields, id, value: await this.#stream.codec.decode(record.value), rejection });
      } catch (error) {
        this.#report(error);
      }
    }
    return records;
  }

  /** Calls the listener with the result of `list`, now and after changes in any tab. Returns a function that stops it. */
  watch(listener: (records: KeptRecord<Out>[]) => void): () => void {
    this.#listeners.add(listener);
    this.#notify();
    return () => void this.#listeners.delete(listener);
  }

  /** Deletes a rejected record. Does nothing to a pending one, which a tab may be sending. */
  async discard(id: number): Promise<void> {
    await this.#store.discard(id);
    this.#changed();
  }

  /** Stops sending and watching in this tab. The records are kept. Closing the client does the same. */
  close(): void {
    this.#closed.abort();
    this.#interrupt.abort();
    this.#listeners.clear();
    this.#otherTabs.close();
    this.#store.close();
  }

  /** Sends batches until nothing is pending. */
  readonly #send = coalesced(async () => {
    for (let failedTries = 0; !this.#closed.signal.aborted;) {
      this.#interrupt = new AbortController();
      const { signal } = this.#interrupt;
      try {
        const attempt = await this.#store.attempt();
        if (attempt === undefined) return;
        await this.#store.settle(attempt, await this.#outcomeOf(attempt, signal));
        this.#changed();
        failedTries = 0;
      } catch (error) {
        if (!signal.aborted) this.#report(error);
        const retryAfterMs = error instanceof RequestError ? error.retryAfterMs : 0;
        await pause(Math.max(retryAfterMs, backoffMs(failedTries++)), signal);
        if (signal.aborted) failedTries = 0;
      }
    }
  });

  /** @throws {RequestError} The batch must be sent again. */
  async #outcomeOf({ producer, entries, sentAtMs }: Attempt, signal: AbortSignal): Promise<Outcome> {
    const { client, name: stream, settings } = this.#stream;
    const batch = joinBytes(entries.map(({ payload }) => payload));
    const request = { stream, batch, settings, producer: producerMessage(producer, 0, sentAtMs) };
    try {
      const options = { signal, timeoutMs: tryMaxMs };
      acknowledged(
        await toLastStream(this.#stream.outbox(), (streamId) => client.log.append({ ...request, streamId }, options)),
      );
      return { kind: "stored" };
    } catch (error) {
      const failure = toRequestError(error, signal);
      const { message, reason, todo, nothingWritten } = failure;
      const rejection = { message, reason, todo, nothingWritten };
      if (isAboutRecords(failure)) return { kind: "invalid", rejection };
      if (failure.detail && finalCodes.includes(failure.code)) return { kind: "rejected", rejection };
      throw failure;
    }
  }

  #changed(): void {
    if (!this.#closed.signal.aborted) this.#otherTabs.postMessage(null);
    this.#notify();
  }

  readonly #notify = coalesced(async () => {
    if (this.#listeners.size === 0) return;
    const records = await this.list().catch((error) => this.#report(error));
    if (records) for (const listener of this.#listeners) queueMicrotask(() => listener(records));
  });

  /** A callback runs in a microtask of its own, so that the page sees its error and the outbox doesn't. */
  #report(error: unknown): void {
    queueMicrotask(() => this.#options.onError?.(error));
  }
}

/** A node's errors that waiting doesn't cure, unlike an expired token, a rate limit or a full disk. */
const finalCodes: readonly Code[] = [Code.FailedPrecondition, Code.NotFound, Code.PermissionDenied];

/** Returns a function that starts `run`, one run at a time. Calls during a run cause one more run. */
function coalesced(run: () => Promise<void>): () => void {
  let last = Promise.resolve();
  let isQueued = false;
  return () => {
    if (isQueued) return;
    isQueued = true;
    last = last.then(() => {
      isQueued = false;
      return run();
    });
  };
}
