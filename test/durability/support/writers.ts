/**
 * Producers that append to one stream with random misbehaviour: concurrently, out of order, repeatedly, with gaps, or
 * in an old epoch. Also appends without a producer, and fences.
 * @module
 */

import type { GroupLog } from "../../../src/log/state/types.ts";
import type { ProducerPosition } from "../../../src/model/batch.ts";
import { TailraceError } from "../../../src/model/errors.ts";
import { must } from "../../../src/sim/common/must.ts";
import type { SimRandom } from "../../../src/sim/common/random.ts";
import type { Tally } from "../../../src/sim/storage/disk.ts";
import type { Stream } from "../../../src/stream/types.ts";
import type { Call, History } from "./history.ts";
import { type Conditions, hex } from "./naive-log.ts";

/** The stream to append to, for the lifetime of one simulated process. */
export interface WriterContext {
  readonly stream: Stream;
  readonly history: History;
  readonly random: SimRandom;
  readonly isAlive: () => boolean;
}

/** A well-behaved producer, which retries every unanswered batch. */
interface Writer {
  readonly id: Uint8Array;
  epoch: number;
  next: number;
  /** Sequences below `next` that are not acknowledged. */
  readonly open: Set<number>;
}

/** Rounds of retries within which all batches must be stored, if the disk has space. */
const catchUpRounds = 4;

/** All writers of a run: they outlive the node. */
export class Writers {
  readonly #writers: readonly Writer[];
  readonly #tally: Tally;
  readonly #pending = new Set<Promise<void>>();
  #token: Uint8Array = new Uint8Array(0);
  #tokens = 0;
  #strangers = 0;
  #failure: unknown;
  /** Whether enough time has passed that the stream may have forgotten producers. */
  mayBeForgotten = false;

  constructor(count: number, tally: Tally) {
    this.#tally = tally;
    this.#writers = Array.from({ length: count }, (_, at) => ({
      ...{ id: new Uint8Array(16).fill(at + 1), epoch: 0, next: 0 },
      open: new Set<number>(),
    }));
  }

  /** Appends the first record. Until then, any restart may remove batches before the history has read them. */
  async begin(context: WriterContext, log: GroupLog): Promise<void> {
    await this.#send(context, {}, true);
    await context.history.readOn(log);
  }

  /** Performs a random action of a random writer. */
  act(context: WriterContext): void {
    const { random } = context;
    const [first, ...rest] = this.#writers;
    must(first !== undefined, "a run has a writer");
    const writer = random.pick([first, ...rest]);
    const any = () => random.between(0, writer.next - 1);
    const what = writer.next === 0 ? 0 : random.between(0, 99);
    if (what < 40) for (let left = random.skewed(1, 6); left > 0; left--) this.#sendNext(context, writer);
    else if (what < 60) void this.#sendAs(context, writer, writer.epoch, any());
    else if (what < 65) void this.#sendAs(context, writer, writer.epoch, writer.next + random.between(1, 3));
    else if (what < 70) this.#swap(context, writer);
    else if (what < 75) this.#beginEpoch(context, writer);
    else if (what < 80) void this.#sendAs(context, writer, Math.max(writer.epoch - 1, 0), any());
    else if (what < 83) this.#stranger(context);
    else void this.#send(context, this.#offset(context));
  }

  /** Sets a new fence token, or clears it. */
  fence(context: WriterContext): void {
    const { random, stream } = context;
    this.#tokens += 1;
    const token = random.chance(0.3) ? new Uint8Array(0) : Uint8Array.of(this.#tokens >> 8, this.#tokens);
    this.#count("fence");
    this.spawn(
      context,
      stream.fence(token).then(() => {
        this.#token = token;
      }),
    );
  }

  /** Retries all unanswered batches in order. All of them are stored if the disk has space. */
  async catchUp(context: WriterContext): Promise<void> {
    for (let round = 0; round < catchUpRounds && this.#writers.some(({ open }) => open.size > 0); round++) {
      this.#token = (await context.stream.describe()).fence;
      const sent = this.#writers.map(async (writer) => {
        const { epoch } = writer;
        const sequences = [...writer.open].sort((a, b) => a - b);
        const calls = await Promise.all(
          sequences.map((sequence) => this.#sendAs(context, writer, epoch, sequence, true)),
        );
        this.#count("caught up");
        if (writer.epoch === epoch && calls.some(isOutOfPlace)) this.#startOver(writer);
      });
      await Promise.all(sent);
    }
  }

  /** Waits for all pending calls. @throws {Error} A call failed unexpectedly. */
  async settled(): Promise<void> {
    while (this.#pending.size > 0) await Promise.all(this.#pending);
    this.checkFailure();
  }

  /** @throws {Error} A call failed unexpectedly. */
  checkFailure(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Tracks a pending call, which may be rejected. */
  spawn({ isAlive }: WriterContext, work: Promise<unknown>): void {
    const watched = work
      .then(
        () => {},
        (error: unknown) => {
          if (!(error instanceof TailraceError) && isAlive()) this.#failure ??= error;
        },
      )
      .finally(() => this.#pending.delete(watched));
    this.#pending.add(watched);
  }

  /** Forgets the pending calls of a dead node, which will never respond. */
  abandonPending(): void {
    this.#pending.clear();
  }

  /** Final check: every batch of every writer is in the log exactly once, in order. */
  checkAllThere({ log }: History): void {
    for (const { id, epoch, next, open } of this.#writers) {
      must(open.size === 0, `producer ${id[0]} has no answer for ${[...open]} of epoch ${epoch}`);
      if (this.mayBeForgotten) continue;
      const own = log.filter(({ producer }) => producer && hex(producer.id) === hex(id) && producer.epoch === epoch);
      const sequences = own.map(({ producer }) => producer?.sequence);
      const all = Array.from({ length: next }, (_, sequence) => sequence);
      must(`${sequences}` === `${all}`, `producer ${id[0]} sent ${next} batches, and there are ${sequences}`);
    }
  }

  #sendNext(context: WriterContext, writer: Writer): void {
    const sequence = writer.next;
    writer.next += 1;
    writer.open.add(sequence);
    void this.#sendAs(context, writer, writer.epoch, sequence);
  }

  /** Sends two batches in reverse order. */
  #swap(context: WriterContext, writer: Writer): void {
    const { epoch, next } = writer;
    writer.next += 2;
    for (const sequence of [next + 1, next]) {
      writer.open.add(sequence);
      void this.#sendAs(context, writer, epoch, sequence);
    }
  }

  #beginEpoch(context: WriterContext, writer: Writer): void {
    writer.epoch += 1;
    writer.next = 0;
    writer.open.clear();
    this.#sendNext(context, writer);
  }

  #startOver(writer: Writer): void {
    must(this.mayBeForgotten, `producer ${writer.id[0]} lost its place`);
    this.#count("forgotten");
    writer.epoch += 1;
    writer.next = 0;
    writer.open.clear();
  }

  #stranger(context: WriterContext): void {
    this.#strangers += 1;
    const id = new Uint8Array(16).fill(200);
    id[0] = this.#strangers;
    void this.#send(context, {
      producer: { id, epoch: context.random.between(0, 2), sequence: context.random.between(0, 2) },
    });
  }

  #offset({ random, stream }: WriterContext): Conditions {
    return random.chance(0.5) ? {} : { expectedOffset: stream.highWatermark + random.pick([0, 0, 0, 1, 3]) };
  }

  async #sendAs(
    context: WriterContext,
    writer: Writer,
    epoch: number,
    sequence: number,
    isSure = false,
  ): Promise<Call> {
    const call = await this.#send(context, { producer: { id: writer.id, epoch, sequence } }, isSure);
    const isThere = call.outcome !== undefined && "answer" in call.outcome;
    if (isThere && writer.epoch === epoch) writer.open.delete(sequence);
    return call;
  }

  /** @param isSure Always sends the current fence token. */
  async #send(
    context: WriterContext,
    more: { producer?: ProducerPosition; expectedOffset?: number },
    isSure = false,
  ): Promise<Call> {
    const { history, stream, random, isAlive } = context;
    const fence = !isSure && random.chance(0.05) ? Uint8Array.of(99) : this.#token;
    const conditions: Conditions = { ...more, ...(fence.length > 0 ? { fence } : {}) };
    const size = { records: random.between(1, 3), bytes: random.skewed(0, 6000) };
    const { call, payload } = history.begin(conditions, size);
    const appending = stream.append(payload, conditions).then(
      (answer) => {
        if (!isAlive()) return;
        call.outcome = { answer };
        this.#count(answer.duplicate ? (answer.startOffset === undefined ? "old duplicate" : "duplicate") : "taken");
      },
      (error: unknown) => {
        if (!isAlive()) return;
        if (!(error instanceof TailraceError)) {
          this.#failure ??= error;
          return;
        }
        call.outcome = { rejection: error };
        this.#count(error.reason);
      },
    );
    this.spawn(context, appending);
    await appending;
    return call;
  }

  #count(what: string): void {
    this.#tally.set(what, (this.#tally.get(what) ?? 0) + 1);
  }
}

/** Whether the writer's first unanswered batch was rejected as not being its next one. */
function isOutOfPlace({ outcome }: Call, at: number): boolean {
  if (at > 0 || outcome === undefined || "answer" in outcome) return false;
  return ["unknown_producer", "stale_epoch", "sequence_gap"].includes(outcome.rejection.reason);
}
