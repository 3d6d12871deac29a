/**
 * The high-level API of a stream, which appends and reads values.
 * @module
 */

import type { GivenCloseReason } from "../model/close-reason.ts";
import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import type { Stream } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../wire/position.ts";
import type { NewStreamSettings } from "./append/append.ts";
import { appendNumbered, type Fenced, fenceOf, type Numbering } from "./append/append.ts";
import { createChecked } from "./append/create.ts";
import { type NewRecord, payloadOf, type RecordFields } from "./append/new-record.ts";
import type { Appended, Outbox } from "./append/outbox.ts";
import { createWriter, type StreamWriter, type WriteOptions } from "./append/writer.ts";
import { checkCloseReason, checkWhole } from "./common/arguments.ts";
import type { TailraceClient } from "./common/client.ts";
import { type Codec, forWrites } from "./common/codec.ts";
import { checkOpen, isDeletion, type RequestError, toRequestError } from "./common/errors.ts";
import { iterable } from "./common/iterable.ts";
import { toPosition } from "./common/position.ts";
import { changeMaxMs, either, responseMaxMs, whenAnswered } from "./common/retry.ts";
import type { PendingWork } from "./common/sharing.ts";
import { type FoldOptions, foldRecords } from "./fold/fold.ts";
import type { Folded } from "./fold/progress.ts";
import { type SaveSnapshotOptions, saveSnapshot } from "./fold/save-snapshot.ts";
import { Cursor } from "./read/cursor.ts";
import type { ReadRecord } from "./read/stored-record.ts";
import { readRecords, type StreamReadOptions } from "./read/stream-read.ts";
import { descriptionOf, type StreamDescription, type StreamOptions, settingsOf } from "./settings.ts";
import { byId } from "./transport/guards.ts";
import type { WorkContext } from "./work/worker.ts";

export interface AppendConditions extends Fenced {
  /** Append only if this is the stream's next offset. */
  readonly expectedOffset?: number | undefined;
  /** Append only if this text sorts after the stream's last writer sequence, by its bytes. Pad numbers with zeros. */
  readonly writerSequence?: string | undefined;
  /** Close the stream atomically with these records. */
  readonly close?: boolean | undefined;
  /** With `close`: why the stream is closed. Default: "done". */
  readonly closeReason?: GivenCloseReason | undefined;
  /**
   * Stops waiting and rejects the call. Records that were already sent may still be stored: check the error's
   * `nothingWritten`.
   */
  readonly signal?: AbortSignal | undefined;
}

export interface StreamContext<In, Out> extends WorkContext<Out> {
  readonly codec: Codec<In, Out>;
  readonly settings: NewStreamSettings | undefined;
  /** Pending appends. Closing the client waits for them. */
  readonly appending: PendingWork;
  /** The outbox that all appends of the client to this stream share. */
  readonly outbox: () => Outbox;
}

/** The handle of a stream, without `work`, `fence` and `fork`. */
export class PageStream<In, Out = In> {
  readonly name: string;
  readonly #context: StreamContext<In, Out>;
  /** The stream that this handle last created, or else first appended to. */
  #streamId: bigint | undefined;
  /** The settings that this handle creates the stream with. */
  #settings: NewStreamSettings | undefined;

  constructor(context: StreamContext<In, Out>, streamId?: bigint) {
    this.name = context.name;
    this.#streamId = streamId;
    this.#context = { ...context, codec: forWrites(context.codec) };
    this.#settings = context.settings;
  }

  /** For features that are imported separately, so that other pages don't pay for them. @internal */
  static contextOf<In, Out>(stream: PageStream<In, Out>): StreamContext<In, Out> {
    return { ...stream.#context, settings: stream.#settings };
  }

  /**
   * Appends a record. Resolves when it is durable. The record is stored once, no matter how often it has to be sent.
   * @throws {RequestError} `nothingWritten` is true if the record was certainly not stored.
   */
  async append(value: In, options: RecordFields & AppendConditions = {}): Promise<Appended> {
    return await this.appendAll([{ ...options, value }], options);
  }

  /** Appends records atomically: all of them or none. */
  async appendAll(
    records: readonly NewRecord<In>[],
    { expectedOffset, writerSequence, close, closeReason, fence, signal }: AppendConditions = {},
  ): Promise<Appended> {
    const { appending, codec } = this.#context;
    const settings = this.#settings;
    if (expectedOffset !== undefined) checkWhole(expectedOffset, "expectedOffset");
    checkCloseReason(close, closeReason);
    const outbox = this.#outbox();
    // After an expiry, a new stream would look complete to its readers, although its beginning is missing.
    const needsSameStream = close || settings?.idleTtlS !== undefined || settings?.expiresAt !== undefined;
    const pending = outbox.append({
      payload: payloadOf(records, codec),
      records: records.length,
      expectedOffset,
      fence: fenceOf({ fence }),
      writerSequence: writerSequence === undefined ? undefined : new TextEncoder().encode(writerSequence),
      close,
      closeReason,
      settings,
      streamId: needsSameStream ? this.#streamId : undefined,
      signal,
    });
    const appended = await appending.add(pending, outbox.calls);
    this.#streamId ??= appended.streamId;
    return appended;
  }

  /**
   * Closes the stream permanently, after the appends that were made before. Readers end when they reach the end. Safe to
   * repeat. If this handle has not been used to write, a missing stream is created empty, so that its readers don't wait.
   * @returns the end of the stream, as `nextOffset`.
   */
  async close(
    options: Pick<AppendConditions, "expectedOffset" | "fence" | "signal"> & {
      readonly reason?: GivenCloseReason | undefined;
    } = {},
  ): Promise<Appended> {
    return await this.appendAll([], { ...options, close: true, closeReason: options.reason });
  }

  /**
   * Resolves when the client can accept more appends. Use it if you don't await each append: with more than
   * 64 MiB pending, appends are rejected.
   */
  async ready(): Promise<void> {
    await this.#context.outbox().ready();
  }

  /**
   * Appends records atomically and exactly once, even if the program is restarted and makes the same call again. Await
   * each call before the next one. A stream remembers its 10,000 latest producers, each for 7 idle days. After that, it
   * stores a producer's sequence 0 again.
   * @returns the position of the records. Undefined if they were stored so long ago that the stream has forgotten the
   *   position.
   * @throws {RequestError} with the conflict `unknownProducer` if the stream has forgotten the producer. Then the
   * outcome is unknown: an earlier run may have stored the records.
   */
  async appendOnce(records: readonly NewRecord<In>[], numbering: Numbering): Promise<Appended | undefined> {
    const { client, codec, closed, appending } = this.#context;
    checkOpen(closed, `append to "${this.name}"`);
    checkWhole(numbering.sequence, "sequence");
    checkCloseReason(numbering.close, numbering.closeReason);
    const batch = { ...numbering, stream: this.name, records: records.length, settings: this.#settings };
    const last = this.#outbox();
    const pending = Promise.resolve(payloadOf(records, codec)).then((payload) => {
      const { signal, stop } = closed.listen(numbering.signal);
      return appendNumbered(client, { ...batch, payload, signal, last }).finally(stop);
    });
    const { startOffset, streamId } = await appending.add(pending);
    if (startOffset === undefined) return undefined;
    const offset = toPosition(startOffset, "start_offset");
    return { offset, nextOffset: offset + batch.records, streamId };
  }

  /**
   * Returns a writer that stores each value as a record, without a hole: after a failure, no later value is stored.
   * Closing the writer resolves when all records are durable, and closes the stream. If the writer is aborted or
   * fails, a stream with a writer timeout is closed as failed, and any other stays open.
   */
  writable(options: WriteOptions = {}): StreamWriter<In> {
    checkWhole(options.batchIntervalMs ?? 0, "batchIntervalMs", { max: 2 ** 31 - 1 });
    if (options.expectedOffset !== undefined) checkWhole(options.expectedOffset, "expectedOffset");
    const onStored = (streamId: bigint) => {
      this.#streamId ??= streamId;
    };
    return createWriter({ ...this.#context, settings: this.#settings, streamId: this.#streamId, onStored }, options);
  }

  /**
   * Reads records in order and without a gap. If the connection breaks, reading continues after the last record.
   * @throws {RequestError}
   */
  read(options: StreamReadOptions = {}): AsyncGenerator<ReadRecord<Out>, void> {
    return readRecords(this.#context, options);
  }

  /**
   * Like `read`, but returns only the values, as a web stream. Canceling it ends the read. If the signal aborts or the
   * client is closed, the web stream fails, so that a pipe doesn't take a part for the whole.
   */
  readable(options: StreamReadOptions = {}): ReadableStream<Out> & AsyncIterable<Out> {
    const canceled = new AbortController();
    const records = this.read({ ...options, signal: either(options.signal, canceled.signal) });
    const { closed } = this.#context;
    const source: UnderlyingDefaultSource<Out> = {
      async pull(controller) {
        const { done, value } = await records.next();
        if (canceled.signal.aborted) return;
        if (!done) return controller.enqueue(value.value);
        options.signal?.throwIfAborted();
        checkOpen(closed, "read");
        controller.close();
      },
      async cancel() {
        canceled.abort();
        await records.return();
      },
    };
    // Reading ahead would move a cursor past records that nobody has processed.
    return iterable(new ReadableStream(source, { highWaterMark: 0 }));
  }

  /**
   * Loads the snapshot, applies the records after it, and yields the state. With `follow`, yields it again after each
   * arrival. No record is applied while the loop's body runs.
   * @throws {RequestError} with the reason BELOW_LOG_START if records are deleted, and no snapshot covers them.
   */
  fold<State>(options: FoldOptions<State, Out>): AsyncGenerator<Folded<State>, void> {
    return foldRecords(this.#context, options);
  }

  /**
   * Stores the state from which later folds start. It is encoded at once, so a fold may continue meanwhile.
   * @returns false if there was nothing to save: the stream is empty, or has a newer snapshot.
   * @throws {RequestError}
   */
  saveSnapshot<State>(state: State, options: SaveSnapshotOptions<State>): Promise<boolean> {
    return saveSnapshot(this.#context, state, options);
  }

  /**
   * Creates the stream if it doesn't exist. An append also creates the stream, unless the nodes are configured to
   * forbid that. A read never creates it.
   * @param options Added to the settings of the handle.
   * @throws {RequestError} with the reason STREAM_EXISTS if you pass `options`, and the stream has other settings.
   */
  async create(options?: StreamOptions): Promise<void> {
    await this.#create(options);
  }

  /**
   * Like `create`, with a limit on the wait for an overloaded cluster.
   * @returns undefined if the stream exists with other settings.
   * @internal
   */
  static create<In, Out>(
    stream: PageStream<In, Out>,
    options: StreamOptions | undefined,
    overloadMaxMs: number | undefined,
  ): Promise<Stream | undefined> {
    return stream.#create(options, overloadMaxMs);
  }

  async #create(options: StreamOptions | undefined, overloadMaxMs?: number): Promise<Stream | undefined> {
    const { client, name, closed } = this.#context;
    const settings = options ? Object.assign({}, this.#context.settings, settingsOf(options)) : this.#settings;
    const { signal, stop } = closed.listen();
    try {
      const send = () => createChecked(client, name, settings, { signal });
      const { stream } = await whenAnswered(send, signal, false, overloadMaxMs);
      this.#streamId = stream?.id;
      this.#settings = settings;
      return stream;
    } catch (error) {
      const { detail } = toRequestError(error);
      if (detail?.reason !== Reason.STREAM_EXISTS || options !== undefined) throw error;
      this.#streamId = detail.streamId || undefined;
      return undefined;
    } finally {
      stop();
    }
  }

  /** The stream's state and settings. Undefined if it doesn't exist. @throws {RequestError} */
  async describe(): Promise<StreamDescription | undefined> {
    const { client, name } = this.#context;
    const response = await whenAnswered(() => client.streams.getStream({ name }, inTime)).catch(unlessDeleted);
    return response?.stream && descriptionOf(response.stream);
  }

  /**
   * Deletes the records below an offset.
   * @param options.dropSnapshot Allows a trim beyond the snapshot, which deletes the snapshot too.
   * @throws {RequestError}
   */
  async trim(
    offset: number,
    { dropSnapshot = false }: { readonly dropSnapshot?: boolean | undefined } = {},
  ): Promise<void> {
    checkWhole(offset, "offset");
    const request = { name: this.name, logStart: fromPosition(offset), dropSnapshot };
    const { streams } = this.#context.client;
    // rule trim-names-its-stream
    await byId((streamId) => whenAnswered(() => streams.trimStream({ ...request, streamId }, inTime)));
  }

  /** Deletes the stream with its cursors and groups, after the pending appends. Does nothing if it doesn't exist. */
  async delete(): Promise<void> {
    const { client, name, outbox } = this.#context;
    await outbox().calls.ended();
    await deleteByName(client, name);
    outbox().streamId = undefined;
    this.#streamId = undefined;
  }

  /** A named position in the stream, stored by the cluster. `read` can commit it automatically. */
  cursor(name: string): Cursor {
    return new Cursor(this.#context.client, this.name, name);
  }

  /** The outbox, with this handle's stream as its last one, unless it knows a later stream. */
  #outbox(): Outbox {
    const outbox = this.#context.outbox();
    if ((this.#streamId ?? 0) > (outbox.streamId ?? 0)) outbox.streamId = this.#streamId;
    return outbox;
  }
}

/** Does nothing if the stream doesn't exist. @throws {RequestError} */
export async function deleteByName({ streams }: TailraceClient, name: string, knownId?: bigint): Promise<void> {
  const options = { timeoutMs: changeMaxMs };
  const send = (streamId: bigint) => whenAnswered(() => streams.deleteStream({ name, streamId }, options));
  await (knownId ? send(knownId) : byId(send)).catch(unlessDeleted);
}

const inTime = { timeoutMs: responseMaxMs };

function unlessDeleted(error: RequestError): undefined {
  if (!isDeletion(error)) throw error;
}
