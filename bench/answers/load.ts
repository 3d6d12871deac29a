/**
 * The load of live answers. An answer is a new stream with one writer and one reader. It is created with a first
 * record, gets ten more each second, and is closed. The load fails unless each reader gets each record once and in
 * order, and then the close.
 * @module
 */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

export const recordsPerS = 10;
/** Without the first one. */
export const answerRecords = 50;
export const valueBytes = 50;
/** Begins each value, and occurs nowhere else in an event. */
export const valueMark = "~";
const intervalMs = 1_000 / recordsPerS;
const finishMaxMs = 60_000;

/** A way to reach the servers. */
export interface Protocol {
  /** @param turn Selects the nodes of the writer and the reader. */
  answer(name: string, turn: number): AnswerCalls;
  close(): Promise<unknown> | undefined;
}

export interface AnswerCalls {
  /** Resolves with a rejection if the server is too busy. */
  create(value: string): Promise<Rejection | undefined>;
  /** Reads from the start. Resolves when the stream is closed. */
  follow(onValue: (value: string) => void): Promise<void>;
  append(value: string): Promise<unknown>;
  close(): Promise<unknown>;
}

export interface Rejection {
  readonly retryAfterMs: number | undefined;
}

/** The events of a period. */
export class Samples {
  /** For each record but the first: from when it was due until the reader had it. */
  readonly delaysMs: number[] = [];
  readonly creationsMs: number[] = [];
  /** From the start of the creation until the reader had the first record. */
  readonly firstRecordsMs: number[] = [];
  readonly rejections: (Rejection & { readonly tookMs: number })[] = [];
  finished = 0;
}

/** Runs answers, and samples them. */
export class Answers {
  samples = new Samples();
  readonly #protocol: Protocol;
  readonly #records: number;
  readonly #prefix = `answer-${randomUUID().slice(0, 8)}`;
  readonly #slots: Promise<void>[] = [];
  #turn = 0;
  #isStopping = false;
  #failure: unknown;

  constructor(protocol: Protocol, records = answerRecords) {
    this.#protocol = protocol;
    this.#records = records;
  }

  /**
   * Keeps `count` answers running from now on. The additional ones start within `rampMs`. They are cut to different
   * lengths, so that the starts of their successors are spread evenly.
   */
  async growTo(count: number, rampMs: number): Promise<void> {
    const added = count - this.#slots.length;
    for (let at = 0; at < added; at++) {
      const waitMs = (at / added) * rampMs;
      const records = Math.ceil((at / added) * this.#records + (rampMs - waitMs) / intervalMs);
      const slot = sleep(waitMs).then(() => this.#repeat(Math.min(records, this.#records)));
      this.#slots.push(
        slot.catch((error) => {
          this.#failure ??= error;
        }),
      );
    }
    await this.sample(rampMs);
  }

  async sample(durationMs: number): Promise<Samples> {
    const samples = new Samples();
    this.samples = samples;
    await sleep(durationMs);
    this.samples = new Samples();
    if (this.#failure) throw this.#failure;
    return samples;
  }

  /** Closes the running answers early, and waits for their readers. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await finishing(Promise.all(this.#slots));
    if (this.#failure) throw this.#failure;
  }

  async #repeat(firstRecords: number): Promise<void> {
    for (let records = firstRecords; !this.#isStopping; records = this.#records) {
      const rejection = await this.runOne(records);
      if (rejection) await sleep(rejection.retryAfterMs ?? intervalMs);
    }
  }

  async runOne(records = this.#records): Promise<Rejection | undefined> {
    const name = `${this.#prefix}-${this.#turn}`;
    const calls = this.#protocol.answer(name, this.#turn++);
    const beginMs = performance.now();
    const rejection = await calls.create(recordValue(0));
    const createdMs = performance.now();
    if (rejection) {
      this.samples.rejections.push({ ...rejection, tookMs: createdMs - beginMs });
      return rejection;
    }
    this.samples.creationsMs.push(createdMs - beginMs);
    let [written, read] = [1, 0];
    const onValue = (value: string) => {
      if (value !== recordValue(read)) throw new Error(`Expected record ${read} of ${name}, but got: ${value}`);
      if (read === 0) this.samples.firstRecordsMs.push(performance.now() - beginMs);
      else this.samples.delaysMs.push(performance.now() - createdMs - read * intervalMs);
      read += 1;
    };
    const write = async () => {
      for (; written <= records && !this.#isStopping; written++) {
        const earlyMs = createdMs + written * intervalMs - performance.now();
        if (earlyMs > 0) await sleep(Math.ceil(earlyMs));
        await calls.append(recordValue(written));
      }
      await calls.close();
    };
    await Promise.all([calls.follow(onValue), write()]);
    if (read !== written) throw new Error(`The reader of ${name} got ${read} of ${written} records`);
    this.samples.finished += 1;
    return undefined;
  }
}

/** Limits the wait for answers, so that a lost record fails the run. */
export function finishing<T>(answers: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(`Answers are unfinished after ${finishMaxMs} ms`)), finishMaxMs);
    answers.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

const values: string[] = [];

export function recordValue(sequence: number): string {
  values[sequence] ??= `${valueMark}${sequence}`.padEnd(valueBytes, "x");
  return values[sequence];
}
