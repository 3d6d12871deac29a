/**
 * Takes lines as they come and sends them in batches: a full one at once, an unfinished one when its first line has waited 5 ms,
 * so that what trickles in is there promptly and what pours in travels in large pieces. With a producer time plays no part, so
 * that another run can cut the same batches: one that is not full is sent at the end only. Lines that an earlier run appended are
 * skipped. Elsewhere: cutting lines (`line-batcher.ts`), having many batches in flight (the client's `Appender`).
 * @module
 */

import { recycle } from "../../base/buffer-pool.ts";
import { wideEncoding } from "../../base/text-file.ts";
import { Appender, type AppenderOptions, type TailraceClient } from "../../client/index.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { CommandError } from "../exit.ts";
import { type EarlierRun, lastLinesGone, otherInput } from "./earlier-run.ts";
import { type LineBatch, LineBatcher, type RecordFormat } from "./line-batcher.ts";
import type { LineSource } from "./line-source.ts";
import { PassedInput } from "./passed-input.ts";
import { type Amount, Pacer, type Rate } from "./rate.ts";

const newline = 0x0a;
/** A line waits at most so long for more to come. */
const lineMaxWaitMs = 5;

export interface LineFeedOptions extends Omit<AppenderOptions<LineBatch>, "producer" | "onAppended"> {
  readonly format: RecordFormat;
  /** Left out: as fast as the node takes it. */
  readonly rate?: Rate | undefined;
  /** With a producer: what an earlier run of it has appended. */
  readonly earlier?: EarlierRun | undefined;
  /** Append only if this is the stream's next offset; each batch has to follow the one before it. */
  readonly expectedOffset?: number | undefined;
  /**
   * Called for each batch when it is durable, in order.
   * @param appended Absent where the batch was not sent, since an earlier run did.
   * @param wasThere The batch was in the stream before.
   */
  readonly onAppended: (batch: LineBatch, appended: AppendResponse | undefined, wasThere: boolean) => void;
}

/** A batch, and its number among those of its producer. */
export interface SentBatch {
  readonly batch: LineBatch;
  readonly number: number;
}

/** Its newlines have several bytes, and so every record would begin or end in the middle of a character. */
function wideInput(name: string, encoding: string): CommandError {
  const hint = `Convert it first: iconv -f ${encoding} -t UTF-8 FILE | tailrace append STREAM`;
  return new CommandError(`cannot cut ${name} into lines: it is ${encoding} text. ${hint}.`);
}

/** See the module's description. */
export class LineFeed {
  readonly #batcher: LineBatcher;
  readonly #isWhole: boolean;
  readonly #pacer: Pacer | undefined;
  readonly #appender: Appender<LineBatch>;
  readonly #earlier: EarlierRun | undefined;
  readonly #onAppended: LineFeedOptions["onAppended"];
  /** Batches that are sent and not acknowledged. */
  readonly #sent: SentBatch[] = [];
  /** Batches that were cut or passed over. */
  #batches = 0;
  /** Bytes and records that were passed over. */
  #passedBytes = 0;
  #passedRecords = 0;
  /** Takes the last batch that the stream has, and before it what can't be cut again. */
  #passed: PassedInput | undefined;
  /** The last batch that the stream has ends in the middle of a line of this input. */
  #isInLine = false;
  /** All that this input has after such a line's beginning is its newline, so far. */
  #hasOnlyNewline = false;
  #expectedOffset: number | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** A line has waited long enough, and goes as soon as there is room in flight. */
  #isDue = false;
  #hasEnded = false;
  #isCutShort = false;
  /** Ends the wait for a chunk. */
  #interrupt: (() => void) | undefined;

  constructor(
    client: TailraceClient,
    { format, rate, earlier, expectedOffset, onAppended, ...options }: LineFeedOptions,
  ) {
    this.#batcher = new LineBatcher(format);
    this.#isWhole = format.isWhole === true;
    this.#pacer = rate && new Pacer(rate);
    this.#earlier = earlier;
    this.#beginLastBatch();
    this.#expectedOffset = expectedOffset;
    this.#onAppended = onAppended;
    this.#appender = new Appender(client, {
      ...options,
      ...(earlier === undefined ? {} : { producer: { ...earlier.producer, sequence: earlier.batches } }),
      onAppended: (batch: LineBatch, appended, wasThere) => {
        this.#sent.shift();
        onAppended(batch, appended, wasThere);
        recycle(batch.payload);
        if (this.#isDue) this.#sendDue();
      },
    });
    // A node that goes away must be noticed while no input comes, too.
    void this.#appender.ended.then(() => {
      this.#hasEnded = true;
      this.#interrupt?.();
    });
  }

  /** The first batch that was sent and not acknowledged. */
  get firstUnacknowledged(): SentBatch | undefined {
    return this.#sent[0];
  }

  /** Whether an input was not taken to its end. */
  get isCutShort(): boolean {
    return this.#isCutShort;
  }

  /**
   * Takes a whole input, or until the signal aborts; a line that is unfinished then is dropped.
   * @throws {AppendError} for what was sent.
   * @throws {CommandError} when the input can't be read, or holds a line that is too long; `finish` may follow.
   * @throws {OtherInputError}
   */
  async takeAll(source: LineSource, signal: AbortSignal): Promise<void> {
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
          if (this.#isWhole && !(await this.#awaitTurn({ records: 1, bytes: 0 }, signal))) break;
          if (this.#hasOnlyNewline) this.#appendNewline();
          this.#batcher.end();
          isComplete = true;
          if (this.#batcher.isFull) await this.#send();
          else this.#sendSoon();
          break;
        }
        const encoding = isFirst && !this.#isWhole ? wideEncoding(chunk.value) : undefined;
        if (encoding) throw wideInput(source.name, encoding);
        isFirst = false;
        if (this.#pacer === undefined) await this.#takeChunk(chunk.value);
        else await this.#takePaced(chunk.value, this.#pacer, signal);
      }
    } finally {
      if (!isComplete) this.#isCutShort = true;
      signal.removeEventListener("abort", stop);
    }
  }

  /**
   * Sends what is left, and resolves when all is durable.
   * @throws {AppendError}
   * @throws {OtherInputError}
   */
  async finish(): Promise<void> {
    clearTimeout(this.#timer);
    if (!this.#batcher.isEmpty) await this.#send();
    if (!this.#isCutShort && this.#batches < (this.#earlier?.batches ?? 0)) {
      throw otherInput("it ends before the last line that the stream has");
    }
    await this.#appender.finish();
  }

  /** Gives up what is not durable, if anything; the appender would connect again. */
  close(): void {
    clearTimeout(this.#timer);
    this.#pacer?.close();
    this.#appender.close();
  }

  async #takePaced(chunk: Uint8Array, pacer: Pacer, signal: AbortSignal): Promise<void> {
    for (let at = 0; at < chunk.length; ) {
      const slice = this.#isWhole ? { records: 0, bytes: chunk.length } : pacer.slice(chunk, at);
      if (!(await this.#awaitTurn(slice, signal))) return;
      await this.#takeChunk(chunk.subarray(at, at + slice.bytes));
      at += slice.bytes;
    }
  }

  /** Waits as long as the rate demands; lines that an earlier run appended take no time. Returns false if the feed must stop. */
  async #awaitTurn(amount: Amount, signal: AbortSignal): Promise<boolean> {
    const isStopped = () => signal.aborted || this.#hasEnded;
    const isNew = this.#batches >= (this.#earlier?.batches ?? 0);
    if (this.#pacer !== undefined && isNew && !isStopped()) await this.#untilInterrupted(this.#pacer.wait(amount));
    return !isStopped();
  }

  async #takeChunk(chunk: Uint8Array): Promise<void> {
    let at = 0;
    while (at < chunk.length) {
      if (this.#passed !== undefined) at = this.#pass(this.#passed, chunk, at);
      else if (this.#isInLine) at = this.#goOnInLine(chunk, at);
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
    // There is room, so it is sent in this turn; its failure shows at the next call.
    this.#send().catch(() => {});
  }

  #send(): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isDue = false;
    const batch = this.#batcher.takeBatch();
    const number = this.#batches++;
    const expectedOffset = this.#expectedOffset;
    if (expectedOffset !== undefined) this.#expectedOffset = expectedOffset + batch.records;
    if (this.#earlier !== undefined && number < this.#earlier.batches) {
      this.#passBatch(this.#earlier, batch, number);
      return Promise.resolve();
    }
    const sent = expectedOffset === undefined ? batch : { ...batch, expectedOffset };
    this.#sent.push({ batch: sent, number });
    return this.#appender.send(sent);
  }

  /** Passes over a batch that an earlier run cut at the same lines. */
  #passBatch({ last, batches }: EarlierRun, batch: LineBatch, number: number): void {
    const isLast = number === batches - 1;
    if (isLast && batch.records !== last?.records) throw lastLinesGone();
    this.#passedBytes += batch.inputBytes;
    this.#passedRecords += batch.records;
    this.#onAppended(batch, isLast ? last?.appended : undefined, true);
    this.#beginLastBatch();
  }

  /** Begins to compare the last batch that the stream has, if it is next or says by itself where it is. */
  #beginLastBatch(): void {
    const { batches = 0, last } = this.#earlier ?? {};
    if (last?.input === undefined || this.#batches >= batches) return;
    if (last.start !== undefined || this.#batches === batches - 1) this.#passed = new PassedInput(last, last.input);
  }

  /** Passes over bytes of the input; returns where the rest of the chunk begins. */
  #pass(passed: PassedInput, chunk: Uint8Array, start: number): number {
    const taken = passed.take(chunk, start);
    this.#batcher.pass(chunk.subarray(start, start + taken));
    if (!passed.isSame) throw otherInput(`${this.#batcher.nextPlace} is not what the stream has`);
    this.#passedBytes += taken;
    if (passed.isWhole) this.#endLastBatch(passed);
    return start + taken;
  }

  #endLastBatch(passed: PassedInput): void {
    const { last, batches = 0 } = this.#earlier ?? {};
    if (last === undefined) return;
    const before = last.start?.records ?? this.#passedRecords;
    const records = before + last.records - this.#passedRecords;
    const inputBytes = last.start === undefined ? (last.input?.length ?? 0) : this.#passedBytes;
    this.#passed = undefined;
    this.#batches = batches;
    this.#passedRecords += records;
    if (this.#expectedOffset !== undefined) this.#expectedOffset += records;
    this.#isInLine = passed.endsInLine;
    this.#onAppended({ records, inputBytes, payload: new Uint8Array(0), origins: [] }, last.appended, true);
    const end = { bytes: this.#passedBytes, records: this.#passedRecords };
    if (!last.isFull || last.start !== undefined) this.#batcher.goOnFrom(end, false);
  }

  /** The line whose beginning was appended goes on: with its newline, or with more, which is a record of its own. */
  #goOnInLine(chunk: Uint8Array, at: number): number {
    this.#isInLine = false;
    const isEnd = chunk[at] === newline;
    this.#hasOnlyNewline = isEnd;
    if (isEnd) this.#batcher.pass(chunk.subarray(at, at + 1));
    const bytes = this.#passedBytes + (isEnd ? 1 : 0);
    this.#batcher.goOnFrom({ bytes, records: this.#passedRecords }, !isEnd);
    return isEnd ? at + 1 : at;
  }

  /** Ends the line with an empty record: without a record after it, a reader could not know of the newline. */
  #appendNewline(): void {
    this.#batcher.goOnFrom({ bytes: this.#passedBytes, records: this.#passedRecords }, true);
    this.#batcher.take(Uint8Array.of(newline), 0);
  }

  /** Undefined when the wait was cut short. One promise a wait: races with one that lives long would pile up on it. */
  #untilInterrupted<T>(wait: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
      this.#interrupt = () => resolve(undefined);
      wait.then(resolve, reject);
    });
  }
}
