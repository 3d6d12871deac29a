/**
 * The full client. It adds consumer groups and prefixes to the client for pages, whose bundles then leave that code out.
 * @module
 */
import { bytes, type Codec } from "./common/codec.ts";
import { checkOpen } from "./common/errors.ts";
import { type Address, type ConnectOptions, PageClient } from "./page-client.ts";
import { type CommitConditions, Committer } from "./read/cursor.ts";
import { PrefixFollower, type PrefixReadOptions } from "./read/prefix-follower.ts";
import { RecordReader, type StoredRecord } from "./read/stored-record.ts";
import type { StreamOptions } from "./settings.ts";
import { PageStream } from "./stream.ts";
import { type BatchWorkOptions, type LeasedRecord, runWorker, type WorkOptions } from "./work/worker.ts";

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
  /** Returns a handle for a stream. If the stream doesn't exist, the first append or `create()` creates it. */
  override stream<In, Out>(name: string, options: StreamOptions & { readonly codec: Codec<In, Out> }): Stream<In, Out>;
  override stream(name: string, options?: StreamOptions): Stream<Uint8Array>;
  override stream(
    name: string,
    options: StreamOptions & { readonly codec?: Codec<never, unknown> } = {},
  ): Stream<never, unknown> {
    return new Stream(this.contextOf(name, options));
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
    const { signal, stop } = this.closed.listen(options.signal);
    const context = { committing: this.committing, signal };
    const follower = new PrefixFollower(this.servicesOf(prefix), { ...options, prefix, signal });
    /** Has an entry only for the streams that have an offset to commit. */
    const committers = new Map<bigint, Committer>();
    const committerOf = (stream: string, streamId: bigint) => {
      const onIdle = () => committers.delete(streamId);
      const send = (offset: number, conditions: CommitConditions) => follower.commit(stream, offset, conditions);
      const committer = committers.get(streamId) ?? new Committer(send, context, onIdle);
      committers.set(streamId, committer);
      return committer;
    };
    try {
      for await (const part of follower.parts()) {
        const { stream, streamId } = part;
        const done = (offset: number, digest: Uint8Array) =>
          committerOf(stream, streamId).done(offset, streamId, digest);
        const onDone = options.cursor === undefined ? undefined : done;
        const onUndecodable =
          skip && ((error: TypeError, record: StoredRecord<Uint8Array>) => skip(error, { ...record, stream }));
        const records = new RecordReader(stream, codec, { onUndecodable });
        for (const decoding of records.recordsOf(part, signal, onDone)) {
          const record = decoding instanceof Promise ? await decoding : decoding;
          if (record !== undefined) yield { ...record, stream };
        }
      }
    } finally {
      stop();
      const ends = [...committers.values()].map((committer) => committer.end());
      await Promise.allSettled(ends);
      await Promise.all(ends);
    }
  }
}

/** The handle of a stream. */
export class Stream<In, Out = In> extends PageStream<In, Out> {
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
    await context.working.add(runWorker(context, group, work, options));
  }
}
