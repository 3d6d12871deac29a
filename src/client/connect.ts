/**
 * The full client. It adds groups, prefixes, fences and forks to the client for pages, whose bundles leave that code out.
 * @module
 */
import { fromPosition } from "../wire/position.ts";
import { fenceStream } from "./append/append.ts";
import { joinedKeepAlives } from "./append/joined-keep-alives.ts";
import { bytesOf } from "./append/new-record.ts";
import type { StreamWriter, WriteOptions } from "./append/writer.ts";
import { checkWhole } from "./common/arguments.ts";
import { bytes, type Codec } from "./common/codec.ts";
import { checkOpen } from "./common/errors.ts";
import { changeMaxMs, whenAnswered } from "./common/retry.ts";
import { isBun } from "./common/sharing.ts";
import { type Address, type ConnectOptions, PageClient } from "./page-client.ts";
import { Committer } from "./read/committer.ts";
import { pooledTails } from "./read/pooled-tails.ts";
import { PrefixFollower, type PrefixReadOptions } from "./read/prefix-follower.ts";
import { RecordReader, type StoredRecord } from "./read/stored-record.ts";
import { descriptionOf, type StreamOptions, settingsOf } from "./settings.ts";
import { PageStream, type StreamContext } from "./stream.ts";
import { invalidWork } from "./work/group-setup.ts";
import {
  type BatchWorkOptions,
  type LeasedRecord,
  type PatternWorkOptions,
  runWorker,
  type WorkOptions,
} from "./work/worker.ts";

/**
 * Returns a client. It connects at the first request.
 * @param address The URL of a node or load balancer, or a list of URLs. Only one of them needs to answer: the client
 *   discovers the other nodes.
 */
export function connect(address: Address | readonly Address[], options?: ConnectOptions): Tailrace {
  return new Tailrace(address, options);
}

/** A record with the name of its stream. */
export interface RecordOfStream<Out> extends StoredRecord<Out> {
  readonly stream: string;
}

/** A client of a node or cluster. */
export class Tailrace extends PageClient {
  readonly #poolsTails: boolean;

  constructor(address: Address | readonly Address[], options: ConnectOptions = {}) {
    super(address, options);
    this.#poolsTails = isBun && !options.http && !options.transport;
  }

  /** Returns a handle for a stream. If the stream doesn't exist, the first append or `create()` creates it. */
  override stream<In, Out>(name: string, options: StreamOptions & { readonly codec: Codec<In, Out> }): Stream<In, Out>;
  override stream(name: string, options?: StreamOptions): Stream<Uint8Array>;
  override stream(
    name: string,
    options: StreamOptions & { readonly codec?: Codec<never, unknown> } = {},
  ): Stream<never, unknown> {
    const { codec = bytes } = options;
    const contextOf = (stream: string, settings: StreamOptions) => {
      const context = this.contextOf(stream, { ...settings, codec });
      return this.#poolsTails ? { ...context, pool: pooledTails(context.client, context.tokens) } : context;
    };
    return new Stream(contextOf(name, options), contextOf);
  }

  /**
   * Follows all streams whose names begin with the prefix, indefinitely. Streams that are created later are included,
   * and closed or deleted ones end silently. Each stream's records arrive in order and without gaps. Only delivered
   * records renew an idle lifetime.
   * @throws {RequestError}
   */
  follow(prefix: string, options?: PrefixReadOptions): AsyncGenerator<RecordOfStream<Uint8Array>, void>;
  follow<Out>(
    prefix: string,
    options: PrefixReadOptions & { readonly codec: Codec<never, Out> },
  ): AsyncGenerator<RecordOfStream<Out>, void>;
  async *follow(
    prefix: string,
    {
      codec = bytes,
      onUndecodable: skip,
      ...options
    }: PrefixReadOptions & { readonly codec?: Codec<never, unknown> } = {},
  ): AsyncGenerator<RecordOfStream<unknown>, void> {
    checkOpen(this.closed, `follow "${prefix}"`);
    const { signal: callerSignal, stop } = this.closed.listen(options.signal);
    const { cursor, onCommitError } = options;
    const [client, committing] = [this.servicesOf(prefix), this.committing];
    const committer =
      cursor === undefined
        ? undefined
        : new Committer({ client, cursor, committing, signal: callerSignal, onCommitError, skipsDeleted: true });
    const signal = committer?.signal ?? callerSignal;
    try {
      for await (const part of new PrefixFollower(client, { ...options, prefix, signal, committer }).parts()) {
        const { stream, streamId } = part;
        const onDone =
          committer && ((offset: number, digest: Uint8Array) => committer.done(stream, streamId, offset, digest));
        const onUndecodable =
          skip && ((error: TypeError, record: StoredRecord<Uint8Array>) => skip(error, { ...record, stream }));
        const records = new RecordReader(stream, codec, { onUndecodable });
        for (const decoding of records.recordsOf(part, signal, onDone)) {
          const record = decoding instanceof Promise ? await decoding : decoding;
          if (record !== undefined) yield { ...record, stream };
          const resting = committer?.rest();
          if (resting) await resting;
        }
        if (part.closeReason && !signal.aborted) await options.onClose?.(stream, part.closeReason);
      }
    } finally {
      stop();
      await committer?.end();
    }
  }

  /**
   * Shares the records of all streams that match the pattern with the other workers of a subscription, until the signal
   * aborts. Creates the subscription if it is missing. Each record is delivered at least once, and is acknowledged when
   * `work` resolves. If `work` throws, the record is delivered again after a growing delay.
   * @param pattern A prefix followed by `*`, such as `orders/*`. Streams that are created later are included.
   * @param name The subscription's name, which is unique in the cluster.
   * @throws {RequestError}
   */
  work<Out = Uint8Array>(
    pattern: string,
    name: string,
    work: (records: LeasedRecord<Out>[]) => unknown,
    options: PatternWorkOptions & Pick<BatchWorkOptions, "batchSize"> & { readonly codec?: Codec<never, Out> },
  ): Promise<void>;
  work<Out = Uint8Array>(
    pattern: string,
    name: string,
    work: (record: LeasedRecord<Out>) => unknown,
    options: PatternWorkOptions & { readonly codec?: Codec<never, Out> },
  ): Promise<void>;
  async work(
    pattern: string,
    name: string,
    work: (input: never) => unknown,
    options: PatternWorkOptions & { readonly codec?: Codec<never, unknown> },
  ): Promise<void> {
    if (!pattern.endsWith("*"))
      throw invalidWork(pattern, "it doesn't end with *", "For one stream, call stream(name).work()");
    if (options?.order !== "stream" && options?.order !== "key") throw new TypeError('order must be "stream" or "key"');
    const context = this.contextOf(pattern, { codec: options.codec ?? bytes });
    checkOpen(context.closing, `work on "${pattern}"`);
    const client = this.servicesOf(pattern.slice(0, -1));
    await context.working.add(runWorker({ ...context, client, subscription: options }, name, work, options));
  }
}

/** Absent settings are copied from the source. */
export interface ForkOptions extends StreamOptions {
  /** Copy the records below this offset. Default: all. */
  readonly at?: number | undefined;
  /** Aborts the request. The fork may still appear. */
  readonly signal?: AbortSignal | undefined;
}

/** Returns the context of another stream with the same codec. */
type ContextFor<In, Out> = (name: string, options: StreamOptions) => StreamContext<In, Out>;

/** The handle of a stream. */
export class Stream<In, Out = In> extends PageStream<In, Out> {
  readonly #contextFor: ContextFor<In, Out>;

  constructor(context: StreamContext<In, Out>, contextFor: ContextFor<In, Out>, streamId?: bigint) {
    super(context, streamId);
    this.#contextFor = contextFor;
  }

  override writable(options: WriteOptions = {}): StreamWriter<In> {
    return super.writable({ ...options, keepAliveContext: joinedKeepAlives() });
  }

  /**
   * Takes over the stream. From then on, appends without this `fence` fail with FENCED.
   * @param token At most 64 bytes. An empty token removes the fence.
   * @returns the offset at which the new writer continues, as `nextOffset`.
   * @throws {RequestError}
   */
  async fence(token: string | Uint8Array): Promise<{ readonly streamId: bigint; readonly nextOffset: number }> {
    const { client, name, closed } = PageStream.contextOf(this);
    checkOpen(closed, `fence "${name}"`);
    const fence = bytesOf(token, "fence");
    const { signal, stop } = closed.listen();
    const send = () => fenceStream(client, name, fence, { signal, timeoutMs: changeMaxMs });
    return await whenAnswered(send, signal).finally(stop);
  }

  /**
   * Creates a stream that begins with a copy of this one's acknowledged records. Safe to repeat.
   * @returns the fork's handle, with the same codec.
   * @throws {RequestError} with the reason STREAM_EXISTS if another stream has the name.
   */
  async fork(name: string, { at, ...options }: ForkOptions = {}): Promise<Stream<In, Out>> {
    const { client, closed } = PageStream.contextOf(this);
    checkOpen(closed, `fork "${this.name}"`);
    checkWhole(at ?? 0, "at");
    const endOffset = at === undefined ? undefined : fromPosition(at);
    const request = { name, source: this.name, endOffset, settings: settingsOf(options) };
    const { signal, stop } = closed.listen(options.signal);
    const { stream } = await whenAnswered(() => client.streams.forkStream(request, { signal }), signal).finally(stop);
    // A handle that knows the lifetime doesn't begin a new stream after an expiry.
    const { idleTtlMs, expiresAt } = stream ? descriptionOf(stream).settings : {};
    return new Stream(this.#contextFor(name, { idleTtlMs, expiresAt, ...options }), this.#contextFor, stream?.id);
  }

  /**
   * Shares the stream's records with the other workers of the consumer group, until the signal aborts, or the stream is
   * closed and all its records are acknowledged. Each record is delivered at least once. Records with the same key are
   * delivered in order, one at a time. A record is acknowledged when `work` resolves. If `work` throws, the record is
   * delivered again after a growing delay.
   * @throws {RequestError}
   */
  work(group: string, work: (records: LeasedRecord<Out>[]) => unknown, options: BatchWorkOptions): Promise<void>;
  work(group: string, work: (record: LeasedRecord<Out>) => unknown, options?: WorkOptions): Promise<void>;
  async work(group: string, work: (input: never) => unknown, options: WorkOptions = {}): Promise<void> {
    const context = PageStream.contextOf(this);
    checkOpen(context.closing, `work on "${this.name}"`);
    // A node would take such a name for a pattern.
    if (this.name.endsWith("*")) throw invalidWork(this.name, "it is a pattern", "Call work() on the client");
    await context.working.add(runWorker(context, group, work, options));
  }
}
