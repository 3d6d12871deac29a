/**
 * Sends lines in batches as they arrive.
 * - A full batch is sent at once, a partial one when its first line has waited 5 ms. So slow input has low latency, and
 *   fast input has large batches.
 * - With a producer, a partial batch is sent only at the end, so that a later run gets the same batch boundaries. Lines
 *   that an earlier run appended are skipped.
 *
 * `line-batcher.ts` builds the batches, and `fitting-appender.ts` pipelines them.
 * @module
 */

import type { AppenderOptions, TailraceClient } from "../../client/index.ts";
import type { GivenCloseReason } from "../../model/close-reason.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { type EarlierRun, lastLinesGone, otherInput } from "./earlier-run.ts";
import { FittingAppender, type SentBatch } from "./fitting-appender.ts";
import { checkShape } from "./input-shape.ts";
import { isJsonStream, mayBeJson, mayHaveFiller } from "./json-input.ts";
import { type LineBatch, LineBatcher, type RecordFormat } from "./line-batcher.ts";
import type { LineSource } from "./line-source.ts";
import { type Amount, Pacer, type Rate } from "./rate.ts";
import { SkippedInput } from "./skipped-input.ts";

const newline = 0x0a;
/** How long a line waits for more lines. */
const lineMaxWaitMs = 5;

export interface LineFeedOptions extends Omit<AppenderOptions<LineBatch>, "producer" | "onAppended"> {
  readonly format: RecordFormat;
  /** Called if an input's lines are probably not the records that the user wants. */
  readonly onWarning?: ((text: string) => void) | undefined;
  /** Default: as fast as the node accepts. */
  readonly rate?: Rate | undefined;
  /** The batches that the producer appended in earlier runs. Undefined without a producer. */
  readonly earlier?: EarlierRun | undefined;
  /**
   * Append only if this is the stream's next offset. Each later batch then expects the offset after the previous batch.
   */
  readonly expectedOffset?: number | undefined;
  /** The writer sequence of the first batch. */
  readonly writerSequence?: Uint8Array | undefined;
  /**
   * Called for each batch when it is durable, in order.
   * @param appended Undefined if the batch was skipped because an earlier run appended it.
   * @param wasThere The batch was already in the stream.
   */
  readonly onAppended: (batch: LineBatch, appended: AppendResponse | undefined, wasThere: boolean) => void;
}

export class LineFeed {
  readonly #batcher: LineBatcher;
  readonly #isWhole: boolean;
  readonly #pacer: Pacer | undefined;
  readonly #appender: FittingAppender;
  readonly #hasFields: boolean;
  readonly #onWarning: LineFeedOptions["onWarning"];
  readonly #earlier: EarlierRun | undefined;
  readonly #onAppended: LineFeedOptions["onAppended"];
  /** Undefined once the answer is known. */
  #askWhetherJson: (() => Promise<boolean>) | undefined;
  /** Number of batches that were sent or skipped. */
  #batches = 0;
  /** Number of input bytes that were skipped. */
  #skippedBytes = 0;
  /** Number of records that were skipped. */
  #skippedRecords = 0;
  /** Skips the input up to the end of the earlier run's last batch. */
  #skipper: SkippedInput | undefined;
  /** Whether the earlier run's last batch ends in the middle of a line of this input. */
  #isInLine = false;
  /** Whether a newline is all that has followed that partial line so far. */
  #hasOnlyNewline = false;
  #expectedOffset: number | undefined;
  readonly #writerSequence: Uint8Array | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** The partial batch has waited long enough, and is sent as soon as the appender can take it. */
  #isDue = false;
  #hasEnded = false;
  #isCutShort = false;
  /** Interrupts the current wait for a chunk or for the rate limit. */
  #interrupt: (() => void) | undefined;

  constructor(
    client: TailraceClient,
    { format, rate, earlier, expectedOffset, writerSequence, onAppended, onWarning, ...options }: LineFeedOptions,
  ) {
    this.#batcher = new LineBatcher(format);
    this.#isWhole = format.isWhole === true;
    this.#hasFields = format.fields?.readsValues ?? false;
    this.#onWarning = onWarning;
    this.#askWhetherJson = () =>
      isJsonStream(client, { name: options.stream, contentType: options.settings?.contentType });
    this.#pacer = rate && new Pacer(rate);
    this.#earlier = earlier;
    this.#beginLastBatch();
    this.#expectedOffset = expectedOffset;
    this.#writerSequence = writerSequence;
    this.#onAppended = onAppended;
    this.#appender = new FittingAppender(client, {
      ...options,
      ...(earlier === undefined ? {} : { producer: { ...earlier.producer, sequence: earlier.batches } }),
      onAppended: (batch: LineBatch, appended, wasThere) => {
        onAppended(batch, appended, wasThere);
        if (this.#isDue) this.#sendDue();
      },
    });
    // If the appender fails while the feed is waiting for input, end that wait.
    void this.#appender.ended.then(() => {
      this.#hasEnded = true;
      this.#interrupt?.();
    });
  }

  /** The first batch that was sent and not acknowledged. */
  get firstUnacknowledged(): SentBatch | undefined {
    return this.#appender.firstUnacknowledged;
  }

  /** Whether an input was not read to its end. */
  get isCutShort(): boolean {
    return this.#isCutShort;
  }

  /**
   * Reads an input to its end, or until the signal aborts. After an abort, an unfinished line is dropped.
   * @param isLast The caller calls `finish` next, which sends the last lines.
   * @throws {AppendError} A batch failed.
   * @throws {CommandError} when the input can't be read, or holds a line that is too long. The caller may still call
   *   `finish`.
   * @throws {OtherInputError}
   */
  async takeAll(source: LineSource, signal: AbortSignal, isLast = false): Promise<void> {
    this.#batcher.begin(source.name);
    this.#isInLine = false;
    this.#hasOnlyNewline = false;
    let [isComplete, isFirst] = [false, true];
    const stop = () => this.#interrupt?.();
    signal.addEventListener("abort", stop);
    try {
      const chunks = source.chunks()[Symbol.asyncIterator]();
      while (!signal.aborted && !this.#hasEnded) {
        const chunk = await this.#untilInterrupted(chunks.next());
        if (chunk === undefined) break;
        if (chunk.done) {
          if (this.#isWhole && !(await this.#awaitRateLimit({ records: 1, bytes: 0 }, signal))) break;
          if (this.#hasOnlyNewline) this.#appendNewline();
          this.#batcher.end();
          isComplete = true;
          if (isLast) break;
          if (this.#batcher.isFull) await this.#send();
          else this.#sendSoon();
          break;
        }
        const warning = isFirst && !this.#isWhole ? checkShape(source.name, chunk.value, this.#hasFields) : undefined;
        if (warning !== undefined) this.#onWarning?.(warning);
        if (isFirst && !mayBeJson(chunk.value)) this.#askWhetherJson = undefined;
        isFirst = false;
        await this.#checkForJson(chunk.value);
        if (this.#pacer === undefined) await this.#takeChunk(chunk.value);
        else await this.#takePaced(chunk.value, this.#pacer, signal);
      }
    } finally {
      if (!isComplete) this.#isCutShort = true;
      signal.removeEventListener("abort", stop);
    }
  }

  /**
   * Sends the remaining lines, and resolves when all batches are durable.
   * @param closeReason If given, the remaining lines, if there are any, close the stream.
   * @throws {AppendError}
   * @throws {OtherInputError}
   */
  async finish(closeReason?: GivenCloseReason): Promise<void> {
    clearTimeout(this.#timer);
    if (!this.#batcher.isEmpty) await this.#send(closeReason);
    if (!this.#isCutShort && this.#batches < (this.#earlier?.batches ?? 0)) {
      throw otherInput("it ends before the last line that was already appended");
    }
    await this.#appender.finish();
  }

  /** Abandons unacknowledged batches, so that the appender stops reconnecting. */
  close(): void {
    clearTimeout(this.#timer);
    this.#pacer?.close();
    this.#appender.close();
  }

  async #checkForJson(chunk: Uint8Array): Promise<void> {
    const ask = this.#askWhetherJson;
    // The rest of a line that an earlier run has appended may be blank, too.
    if (ask === undefined || !(this.#earlier?.last || mayHaveFiller(chunk))) return;
    this.#askWhetherJson = undefined;
    if (await ask()) this.#batcher.expectJson({ isResumable: this.#earlier !== undefined });
  }

  async #takePaced(chunk: Uint8Array, pacer: Pacer, signal: AbortSignal): Promise<void> {
    for (let at = 0; at < chunk.length;) {
      const slice = this.#isWhole ? { records: 0, bytes: chunk.length } : pacer.slice(chunk, at);
      if (!(await this.#awaitRateLimit(slice, signal))) return;
      await this.#takeChunk(chunk.subarray(at, at + slice.bytes));
      at += slice.bytes;
    }
  }

  /** Waits for the rate limit, except for lines that are skipped. Returns false if the feed must stop. */
  async #awaitRateLimit(amount: Amount, signal: AbortSignal): Promise<boolean> {
    const isStopped = () => signal.aborted || this.#hasEnded;
    const isNew = this.#batches >= (this.#earlier?.batches ?? 0);
    if (this.#pacer !== undefined && isNew && !isStopped()) await this.#untilInterrupted(this.#pacer.wait(amount));
    return !isStopped();
  }

  async #takeChunk(chunk: Uint8Array): Promise<void> {
    let at = 0;
    while (at < chunk.length) {
      if (this.#skipper !== undefined) at = this.#skip(this.#skipper, chunk, at);
      else if (this.#isInLine) at = this.#continueLine(chunk, at);
      else {
        this.#hasOnlyNewline = false;
        at = this.#batcher.take(chunk, at);
      }
      if (this.#batcher.isFull) await this.#send();
    }
    this.#sendSoon();
  }

  #sendSoon(): void {
    if (this.#earlier !== undefined) return;
    if (this.#batcher.isEmpty || this.#timer !== undefined || this.#isDue) return;
    this.#timer = setTimeout(() => this.#sendDue(), lineMaxWaitMs);
  }

  #sendDue(): void {
    this.#timer = undefined;
    this.#isDue = !this.#batcher.isEmpty && !this.#appender.hasRoom;
    if (this.#batcher.isEmpty || this.#isDue) return;
    // The appender can take the batch, so this doesn't wait. If the send fails, the next call to the appender reports
    // the error.
    this.#send().catch(() => {});
  }

  #send(closeReason?: GivenCloseReason): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isDue = false;
    const batch = this.#batcher.takeBatch();
    const number = this.#batches++;
    const expectedOffset = this.#expectedOffset;
    if (expectedOffset !== undefined) this.#expectedOffset = expectedOffset + batch.records;
    if (this.#earlier !== undefined && number < this.#earlier.batches) {
      this.#skipBatch(this.#earlier, batch, number);
      return Promise.resolve();
    }
    const writerSequence = number === 0 ? this.#writerSequence : undefined;
    return this.#appender.send({
      ...batch,
      expectedOffset,
      writerSequence,
      close: closeReason !== undefined,
      closeReason,
    });
  }

  /** Skips a batch that an earlier run appended. */
  #skipBatch({ last, batches }: EarlierRun, batch: LineBatch, number: number): void {
    const isLast = number === batches - 1;
    if (isLast && batch.records !== last?.records) throw lastLinesGone();
    this.#skippedBytes += batch.inputBytes;
    this.#skippedRecords += batch.records;
    this.#onAppended(batch, isLast ? last?.appended : undefined, true);
    this.#beginLastBatch();
  }

  /**
   * Starts comparing the input with the earlier run's last batch, as soon as that batch's position in the input is
   * known: either the batch comes next, or a header of its first record stores the position.
   */
  #beginLastBatch(): void {
    const { batches = 0, last } = this.#earlier ?? {};
    if (last?.input === undefined || this.#batches >= batches) return;
    if (last.start !== undefined || this.#batches === batches - 1) this.#skipper = new SkippedInput(last, last.input);
  }

  /** Skips bytes of the input. Returns where the rest of the chunk begins. */
  #skip(skipper: SkippedInput, chunk: Uint8Array, start: number): number {
    const taken = skipper.take(chunk, start);
    this.#batcher.skip(chunk.subarray(start, start + taken));
    if (!skipper.isSame) {
      const caveat = "Earlier lines may differ too, because only the last batch is compared";
      throw otherInput(`${this.#batcher.nextPlace} differs from the record in the stream. ${caveat}`);
    }
    this.#skippedBytes += taken;
    if (skipper.isWhole) this.#endLastBatch(skipper);
    return start + taken;
  }

  #endLastBatch(skipper: SkippedInput): void {
    const { last, batches = 0 } = this.#earlier ?? {};
    if (last === undefined) return;
    const before = last.start?.records ?? this.#skippedRecords;
    const records = before + last.records - this.#skippedRecords;
    const inputBytes = last.start === undefined ? (last.input?.length ?? 0) : this.#skippedBytes;
    this.#skipper = undefined;
    this.#batches = batches;
    this.#skippedRecords += records;
    if (this.#expectedOffset !== undefined) this.#expectedOffset += records;
    this.#isInLine = skipper.endsInLine;
    const end = { bytes: this.#skippedBytes, records: this.#skippedRecords };
    const start = { bytes: end.bytes - inputBytes, records: end.records - records };
    const skipped = { records, start, hasPosition: false, inputBytes, payload: new Uint8Array(0), origins: [] };
    this.#onAppended(skipped, last.appended, true);
    this.#batcher.resumeAt(end, { isAligned: last.isFull && last.start === undefined });
  }

  /** Continues a line that an earlier run appended in part. Any text before its newline becomes a separate record. */
  #continueLine(chunk: Uint8Array, at: number): number {
    this.#isInLine = false;
    const isEnd = chunk[at] === newline;
    this.#hasOnlyNewline = isEnd;
    if (isEnd) this.#batcher.skip(chunk.subarray(at, at + 1));
    const bytes = this.#skippedBytes + (isEnd ? 1 : 0);
    this.#batcher.resumeAt({ bytes, records: this.#skippedRecords }, { isRestOfLine: !isEnd });
    return isEnd ? at + 1 : at;
  }

  /**
   * Terminates a partial line by appending an empty record. Readers print the newline after a partial line only if
   * another record follows.
   */
  #appendNewline(): void {
    this.#batcher.resumeAt({ bytes: this.#skippedBytes, records: this.#skippedRecords }, { isRestOfLine: true });
    this.#batcher.take(Uint8Array.of(newline), 0);
  }

  /** Resolves with undefined if interrupted. `Promise.race` with a long-lived promise would leak a handler per wait. */
  #untilInterrupted<T>(wait: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
      this.#interrupt = () => resolve(undefined);
      wait.then(resolve, reject);
    });
  }
}
