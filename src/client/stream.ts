/**
 * The high-level API of a stream, which appends and reads values.
 * @module
 */

import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import type { NewStreamSettings } from "./append.ts";
import { appendNumbered, type Numbering } from "./append.ts";
import { checkWhole, timestampOf } from "./arguments.ts";
import type { NodeClient } from "./client.ts";
import type { Codec } from "./codec.ts";
import { createChecked } from "./create.ts";
import { Committer, Cursor } from "./cursor.ts";
import { checkOpen, toRequestError } from "./errors.ts";
import { followParts } from "./follower.ts";
import { type NewRecord, payloadOf, type RecordFields } from "./new-record.ts";
import type { Appended, Outbox } from "./outbox.ts";
import { atOffset, type ReadPart, readParts, type StartPosition } from "./reader.ts";
import { whenAnswered } from "./retry.ts";
import type { PendingWork, SharedAbort } from "./sharing.ts";
import { dateOf, RecordReader, type StoredRecord } from "./stored-record.ts";
import type { Token } from "./token.ts";
import { runWorker, type WorkOptions } from "./worker.ts";

/** A record that is leased to this worker of a consumer group. */
export interface LeasedRecord<Out> extends StoredRecord<Out> {
  /** Number of deliveries, including this one. If it is above 1, another worker may have started on the record. */
  readonly deliveries: number;
  /**
   * Aborts if the lease is lost, because the cluster couldn't be reached for too long. Then another worker gets the
   * record.
   */
  readonly signal: AbortSignal;
}

/** Settings that a stream gets if this client creates it. They don't change an existing stream. */
export interface StreamOptions {
  /** Media type of the values. A stream of `application/json` accepts only valid JSON. */
  readonly contentType?: string | undefined;
  /** The stream is deleted at this time. */
  readonly expiresAt?: Date | undefined;
  /** The stream is deleted after this time without an append or a read. It is rounded up to whole seconds. */
  readonly idleTtlMs?: number | undefined;
}

export interface AppendConditions {
  /** Append only if this is the stream's next offset. */
  readonly expectedOffset?: number | undefined;
  /** Append only if this text sorts after the stream's last writer sequence, by its bytes. Pad numbers with zeros. */
  readonly writerSequence?: string | undefined;
  /** Close the stream atomically with these records. */
  readonly close?: boolean | undefined;
  /**
   * Stops waiting and rejects the call. Records that were already sent may still be stored: check the error's
   * `nothingWritten`.
   */
  readonly signal?: AbortSignal | undefined;
}

/** Where reading starts: at an offset, at an append time, or a number of records before the end. */
export type From = "earliest" | "latest" | number | Date | { readonly last: number };

export interface StreamReadOptions {
  /** Where to start. Default: "earliest". With `cursor`, this applies only if the cursor doesn't exist yet. */
  readonly from?: From | undefined;
  /**
   * Continue at this cursor, and commit it every few seconds and at the end. A record counts as processed when the loop
   * asks for the next one. If you break out of the loop, the current record is read again next time.
   */
  readonly cursor?: string | undefined;
  /** Where to continue if unread records were deleted. By default that is an error with reason BELOW_LOG_START. */
  readonly ifDeleted?: "earliest" | "latest" | undefined;
  /** Keep waiting for new records, until the stream is closed. Otherwise reading ends at the last record that existed when it began. */
  readonly follow?: boolean | undefined;
  /** The result of an append. Reading waits until that append's records can be read. */
  readonly after?: Pick<Appended, "nextOffset"> | undefined;
  /** Return all records that were acknowledged to any client before the read began. */
  readonly linearizable?: boolean | undefined;
  /** Ends reading, without an error. */
  readonly signal?: AbortSignal | undefined;
}

interface ReadStart {
  readonly start: StartPosition;
  /** Read only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  readonly previousDigest?: Uint8Array | undefined;
}

export interface StreamContext<In, Out> {
  readonly client: NodeClient;
  readonly name: string;
  readonly codec: Codec<In, Out>;
  readonly token: Token | undefined;
  readonly settings: NewStreamSettings | undefined;
  /** Pending appends. Closing the client waits for them. */
  readonly appending: PendingWork;
  /** Cursors with uncommitted progress. Closing the client commits that progress. */
  readonly committing: PendingWork;
  /** Aborts when the client is closed. */
  readonly closed: SharedAbort;
  /** The outbox that all appends of the client to this stream share. */
  readonly outbox: () => Outbox;
}

export class Stream<In, Out = In> {
  readonly name: string;
  readonly #context: StreamContext<In, Out>;
  readonly #records: RecordReader<Out>;
  /** The stream that this handle last created, or else first appended to. */
  #streamId: bigint | undefined;

  constructor(context: StreamContext<In, Out>) {
    this.name = context.name;
    this.#context = context;
    this.#records = new RecordReader(context.name, context.codec);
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
    { expectedOffset, writerSequence, close, signal }: AppendConditions = {},
  ): Promise<Appended> {
    const { appending, codec, settings } = this.#context;
    if (expectedOffset !== undefined) checkWhole(expectedOffset, "expectedOffset");
    const outbox = this.#context.outbox();
    // After an expiry, a new stream would look complete to its readers, although its beginning is missing.
    const needsSameStream = close || settings?.idleTtlS !== undefined || settings?.expiresAt !== undefined;
    const pending = outbox.append({
      payload: payloadOf(records, codec),
      records: records.length,
      expectedOffset,
      writerSequence: writerSequence === undefined ? undefined : new TextEncoder().encode(writerSequence),
      close,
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
  async close(options: Pick<AppendConditions, "expectedOffset" | "signal"> = {}): Promise<Appended> {
    return await this.appendAll([], { ...options, close: true });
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
   * each call before the next one.
   * @returns the position of the records. Undefined if they were stored so long ago that the stream has forgotten the
   *   position.
   * @throws {RequestError} with the conflict `unknownProducer` if the stream has forgotten the producer. Then the
   * outcome is unknown: an earlier run may have stored the records.
   */
  async appendOnce(records: readonly NewRecord<In>[], numbering: Numbering): Promise<Appended | undefined> {
    const { client, codec, closed, appending, settings } = this.#context;
    checkOpen(closed, `append to "${this.name}"`);
    checkWhole(numbering.sequence, "sequence");
    const batch = { ...numbering, stream: this.name, records: records.length, settings };
    const pending = Promise.resolve(payloadOf(records, codec)).then((payload) =>
      appendNumbered(client, { ...batch, payload }),
    );
    const { startOffset, streamId } = await appending.add(pending);
    if (startOffset === undefined) return undefined;
    const offset = toPosition(startOffset, "start_offset");
    return { offset, nextOffset: offset + batch.records, streamId };
  }

  /**
   * Reads records in order and without a gap. If the connection breaks, reading continues after the last record.
   * @throws {RequestError}
   */
  async *read(options: StreamReadOptions = {}): AsyncGenerator<StoredRecord<Out>, void> {
    const { closed, committing } = this.#context;
    checkOpen(closed, `read "${this.name}"`);
    const { signal, stop } = closed.listen(options.signal);
    const cursor = options.cursor === undefined ? undefined : this.cursor(options.cursor);
    const committer =
      cursor && new Committer((offset, conditions) => cursor.commit(offset, conditions), { committing, signal });
    try {
      const position = await cursor?.find(signal);
      const origin =
        position === undefined
          ? { start: startOf(options.from ?? "earliest") }
          : { start: atOffset(position.offset), streamId: position.streamId, previousDigest: position.previousDigest };
      // Commit the starting position at once. Otherwise, after a restart, "latest" in `from` or `ifDeleted` would skip
      // the records that were appended in between.
      let isDue = position === undefined && (options.from ?? "earliest") !== "earliest";
      let nextOffset = position?.offset ?? Number.POSITIVE_INFINITY;
      for await (const part of this.#parts(origin, options, signal)) {
        const hasSkipped = part.startOffset > nextOffset;
        const previousDigest = part.batches.length === 0 ? part.digest : undefined;
        if (isDue || hasSkipped) await cursor?.commit(part.startOffset, { streamId: part.streamId, previousDigest });
        isDue = false;
        nextOffset = part.nextOffset;
        const done =
          committer && ((offset: number, digest: Uint8Array) => committer.done(offset, part.streamId, digest));
        for (const record of this.#records.recordsOf(part, signal, done)) yield record;
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      stop();
      await committer?.end();
    }
  }

  /**
   * Creates the stream if it doesn't exist. An append also creates the stream, unless the nodes are configured to
   * forbid that. A read never creates it.
   */
  async create(): Promise<void> {
    const { client, name, settings } = this.#context;
    try {
      this.#streamId = (await whenAnswered(() => createChecked(client, name, settings))).stream?.id;
    } catch (error) {
      // Ignore STREAM_EXISTS, which only means that the stream already exists with other settings.
      const { detail } = toRequestError(error);
      if (detail?.reason !== Reason.STREAM_EXISTS) throw error;
      this.#streamId = detail.streamId || undefined;
    }
  }

  /** A named position in the stream, stored by the cluster. `read` can commit it automatically. */
  cursor(name: string): Cursor {
    return new Cursor(this.#context.client, this.name, name);
  }

  /**
   * Shares the stream's records with the other workers of the consumer group, until the signal aborts, or the stream is
   * closed and all its records are acknowledged. Each record is delivered at least once. Records with the same key are
   * delivered in order, one at a time. A record is acknowledged when `work` resolves. If `work` throws, the record is
   * delivered again after a growing delay.
   * @throws {RequestError}
   */
  async work(group: string, work: (record: LeasedRecord<Out>) => unknown, options: WorkOptions = {}): Promise<void> {
    const { client, name, closed } = this.#context;
    checkOpen(closed, `work on "${name}"`);
    const { signal, stop } = closed.listen(options.signal);
    await runWorker({
      ...options,
      client,
      group,
      stream: name,
      signal,
      work: async ({ record, offset, deliveries, appendTime }, signal) => {
        if (record === undefined) throw new TypeError("the node sent no record");
        const stored = await this.#records.recordOf(record, Number(offset), dateOf(appendTime));
        await work({ ...stored, deliveries, signal });
      },
    }).finally(stop);
  }

  async *#parts(first: ReadStart, options: StreamReadOptions, signal: AbortSignal): AsyncGenerator<ReadPart, void> {
    const { client, name, token } = this.#context;
    const { linearizable, after, follow, ifDeleted } = options;
    // Without a token, assume that there is a new credential: the transport may have reloaded a client certificate.
    const hasNewCredential = () => token?.isRenewable ?? true;
    for (let origin = first; ; ) {
      const freshness = { linearizable, atLeastOffset: after?.nextOffset };
      const request = { ...origin, ...freshness, stream: name, isPatient: true, signal };
      try {
        yield* follow ? followParts(client, { ...request, hasNewCredential }) : readParts(client, request);
        return;
      } catch (error) {
        const isDeleted = toRequestError(error).detail?.reason === Reason.BELOW_LOG_START;
        if (!isDeleted || ifDeleted === undefined) throw error;
        origin = { start: startOf(ifDeleted), streamId: origin.streamId };
      }
    }
  }
}

/** Undefined if no option is set. @throws {RangeError} */
export function settingsOf({ contentType, expiresAt, idleTtlMs }: StreamOptions): NewStreamSettings | undefined {
  if ((contentType ?? expiresAt ?? idleTtlMs) === undefined) return undefined;
  if (idleTtlMs !== undefined) checkWhole(idleTtlMs, "idleTtlMs");
  return {
    contentType,
    expiresAt: expiresAt === undefined ? undefined : timestampOf(expiresAt, "expiresAt"),
    idleTtlS: idleTtlMs === undefined ? undefined : BigInt(Math.ceil(idleTtlMs / 1_000)),
  };
}

function startOf(from: From): StartPosition {
  if (from === "earliest") return { case: "earliest", value: true };
  if (from === "latest") return { case: "latest", value: true };
  if (typeof from === "number") {
    checkWhole(from, "from");
    return atOffset(from);
  }
  if (from instanceof Date) return { case: "appendTime", value: timestampOf(from, "from") };
  if (typeof from !== "object") {
    const given = typeof from === "string" ? `"${from}"` : `${from}, of type ${typeof from}`;
    throw new TypeError(`from is ${given}: give "earliest", "latest", a number, a Date or { last }`);
  }
  checkWhole(from.last, "last");
  return { case: "beforeEnd", value: fromPosition(from.last) };
}
