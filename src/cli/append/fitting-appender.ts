/**
 * Sends batches of lines, and splits them if the stream or the node accepts only smaller ones.
 * - A limit is learned from the first rejection, because a caller that may only append can't ask for it.
 * - Split batches have other boundaries than a later run would find. So with a producer, each batch from then on stores
 *   its position in the input (see `earlier-run.ts`).
 * @module
 */
import { recycle } from "../../base/buffer-pool.ts";
import { byteLengthOf } from "../../base/bytes.ts";
import { AppendError, Appender, type AppenderOptions, type TailraceClient } from "../../client/index.ts";
import { eachRecord } from "../../model/records.ts";
import { RecordsWriter } from "../../model/records-writer.ts";
import { type InputPosition, inputOfRecord, type LineBatch, positionHeader } from "./line-batcher.ts";

/** A batch and its sequence number. */
export interface SentBatch {
  readonly batch: LineBatch;
  readonly number: number;
}

interface BatchLimits {
  readonly bytes: number;
  readonly records: number;
}

/** Bytes of a request besides its batch: the stream's name, the producer and the fence. */
const requestOverheadBytes = 1 << 10;

export class FittingAppender {
  /** Resolves when the appender has failed or finished; never rejects. */
  readonly ended: Promise<void>;
  readonly #client: TailraceClient;
  readonly #options: AppenderOptions<LineBatch>;
  #appender: Appender<LineBatch>;
  /** Batches that are not acknowledged. The first `#sentCount` were given to `#appender`. */
  #batches: LineBatch[] = [];
  #sentCount = 0;
  /** Sequence number of the first of `#batches`. */
  #number: number;
  #acknowledgedRecords = 0;
  /** Undefined until a batch was rejected for its size. */
  #limits: BatchLimits | undefined;
  #isFinished = false;
  #failure: unknown;
  #onRoom: (() => void) | undefined;

  constructor(client: TailraceClient, options: AppenderOptions<LineBatch>) {
    this.#client = client;
    this.#options = options;
    this.#number = options.producer?.sequence ?? 0;
    this.#appender = this.#open();
    this.ended = this.#run();
  }

  get firstUnacknowledged(): SentBatch | undefined {
    const [batch] = this.#batches;
    return batch && { batch, number: this.#number };
  }

  /** Whether `send` would not have to wait. */
  get hasRoom(): boolean {
    return this.#appender.hasRoom;
  }

  /** Await each call before the next. @throws {AppendError} for this batch or one before it. */
  async send(batch: LineBatch): Promise<void> {
    while (!this.hasRoom && this.#failure === undefined) {
      await new Promise<void>((resolve) => {
        this.#onRoom = resolve;
      });
    }
    if (this.#failure !== undefined) throw this.#failure;
    for (const piece of this.#fitted(batch)) this.#batches.push(piece);
    this.#sendMore();
  }

  /** Resolves when all batches are durable. @throws {AppendError} */
  async finish(): Promise<void> {
    this.#isFinished = true;
    this.#sendMore();
    await this.ended;
    if (this.#failure !== undefined) throw this.#failure;
  }

  close(): void {
    this.#appender.close();
  }

  #open(): Appender<LineBatch> {
    const { producer, onAppended } = this.#options;
    return new Appender(this.#client, {
      ...this.#options,
      producer: producer && { ...producer, sequence: this.#number },
      onAppended: (batch: LineBatch, appended, wasThere) => {
        this.#batches.shift();
        this.#sentCount--;
        this.#number++;
        this.#acknowledgedRecords += batch.records;
        this.#sendMore();
        onAppended?.(batch, appended, wasThere);
        recycle(batch.payload);
        this.#onRoom?.();
      },
    });
  }

  /** `#run` handles the failures of these calls. */
  #sendMore(): void {
    for (let batch = this.#batches[this.#sentCount]; batch !== undefined; batch = this.#batches[this.#sentCount]) {
      if (!this.#appender.hasRoom) return;
      this.#sentCount++;
      this.#appender.send(batch).catch(() => {});
    }
    if (this.#isFinished) this.#appender.finish().catch(() => {});
  }

  async #run(): Promise<void> {
    for (let isOver = false; !isOver;) {
      await this.#appender.ended;
      isOver = await this.#appender.finish().then(
        () => true,
        (error: unknown) => !this.#recover(error),
      );
      this.#onRoom?.();
    }
  }

  /** Resends the batches in smaller pieces if that can help. Otherwise records the failure, and returns false. */
  #recover(error: unknown): boolean {
    const limits = error instanceof AppendError ? this.#lowerLimits(error) : undefined;
    if (limits === undefined) {
      const isAppendError = error instanceof AppendError;
      this.#failure = isAppendError
        ? new AppendError(error.cause, this.#acknowledgedRecords, error.unacknowledged)
        : error;
      return false;
    }
    this.#limits = limits;
    this.#batches = this.#batches.flatMap((batch) => this.#fitted(batch));
    this.#sentCount = 0;
    this.#appender = this.#open();
    this.#sendMore();
    return true;
  }

  #lowerLimits({ cause, nothingWritten }: AppendError): BatchLimits | undefined {
    const { name, value } = cause.detail?.limit ?? {};
    if (!nothingWritten || (this.#batches[0]?.records ?? 0) <= 1) return undefined;
    const { bytes = Number.POSITIVE_INFINITY, records = Number.POSITIVE_INFINITY } = this.#limits ?? {};
    if (name === "batch_max_records" && Number(value) < records) return { bytes, records: Number(value) };
    const maxBytes = Number(value) - (name === "request_max_bytes" ? requestOverheadBytes : 0);
    const isSize = name === "batch_max_bytes" || name === "request_max_bytes";
    return isSize && maxBytes < bytes ? { bytes: maxBytes, records } : undefined;
  }

  #fitted(batch: LineBatch): LineBatch[] {
    return this.#limits ? splitBatch(batch, this.#limits, this.#options.producer !== undefined) : [batch];
  }
}

/** Splits a batch into pieces within the limits. A record that exceeds them by itself becomes a piece, too. */
function splitBatch(batch: LineBatch, limits: BatchLimits, storesPosition: boolean): LineBatch[] {
  const { payload, expectedOffset } = batch;
  const pieces: LineBatch[] = [];
  const writer = new RecordsWriter();
  let start: InputPosition = batch.start;
  let inputBytes = 0;
  const seal = (isLast: boolean) => {
    const before = start.records - batch.start.records;
    const { count: records } = writer;
    pieces.push({
      records,
      payload: writer.take(),
      start,
      hasPosition: storesPosition,
      inputBytes: isLast ? batch.start.bytes + batch.inputBytes - start.bytes : inputBytes,
      origins: batch.origins.map((origin) => ({ ...origin, record: origin.record - before })),
      expectedOffset: expectedOffset === undefined ? undefined : expectedOffset + before,
      writerSequence: pieces.length === 0 ? batch.writerSequence : undefined,
      close: isLast && batch.close,
      closeReason: isLast ? batch.closeReason : undefined,
    });
    start = { bytes: start.bytes + inputBytes, records: start.records + records };
    inputBytes = 0;
  };
  eachRecord(payload, (from, to) => {
    const bytes = writer.byteLength + RecordsWriter.addedBytes(0, to - from);
    if (writer.count > 0 && (bytes > limits.bytes || writer.count === limits.records)) seal(false);
    const record = payload.subarray(from, to);
    const needsPosition = storesPosition && writer.count === 0 && (pieces.length > 0 || !batch.hasPosition);
    writer.add(record, 0, 0, needsPosition ? Buffer.concat([record, positionHeader(start)]) : record);
    inputBytes += byteLengthOf(inputOfRecord(payload, from, to));
  });
  seal(true);
  return pieces;
}
