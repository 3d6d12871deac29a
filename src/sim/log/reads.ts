/**
 * Performs and checks the reads of a run. Durable batches must stay in the log until they are truncated, and each read
 * must agree with the *known* batches, which the model recorded from earlier reads.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { batchBytes, digestFollows } from "../../log/format/batch-reader.ts";
import { largeBatchBytes } from "../../log/read/log-reader.ts";
import type { GroupLog } from "../../log/state/types.ts";
import type { StoredBatch } from "../../model/batch.ts";
import { TailraceError } from "../../model/errors.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { GroupModel } from "./model.ts";
import { outcomeOf, type ProcessContext } from "./world.ts";

/** Reads one log in one process. */
export class LogReads {
  readonly #model: GroupModel;
  readonly #log: GroupLog;
  readonly #context: ProcessContext;
  #next: number;
  #isReading = false;
  /** The batch at `#next` is corrupt, so reading can't continue. */
  #isBlocked = false;
  /** Digests of batches that were read before they were durable. */
  readonly #ahead = new Map<number, Uint8Array>();
  #rollbacks = 0;
  /** Another reader has replaced this one. */
  #isOver = false;

  constructor(model: GroupModel, log: GroupLog, context: ProcessContext) {
    this.#model = model;
    this.#log = log;
    this.#context = context;
    this.#next = model.base;
  }

  /** Reads the log from its beginning, and continues as it grows. */
  follow(): void {
    this.#log.onDurable(() => this.#durable());
    this.#log.onRolledBack(() => {
      this.#rollbacks += 1;
      this.#ahead.clear();
    });
    this.#durable();
  }

  /** Continues after a truncation or replacement, from the first index that may have changed. */
  readOn(): void {
    this.#ahead.clear();
    this.#next = this.#model.end;
    this.#isBlocked = false;
    this.#durable();
  }

  /** The corrupt batch was repaired, so reading continues. */
  unblock(): void {
    this.#isBlocked = false;
    this.#durable();
  }

  /** Stops, because another reader replaces this one. */
  end(): void {
    this.#isOver = true;
  }

  /** Whether all durable batches were read. */
  get isCaughtUp(): boolean {
    return this.#isBlocked || this.#model.end === this.#log.durableEnd.index;
  }

  #durable(): void {
    const model = this.#model;
    if (model.change || this.#isOver) return;
    if (!model.isCorrupted) model.endSeen(this.#log.durableEnd);
    if (!model.isFollower) this.commit(this.#log.durableEnd.index);
    this.#context.spawn(this.#read());
  }

  /** Advances the log's commit index. */
  commit(index: number): void {
    const [model, log] = [this.#model, this.#log];
    model.commit = Math.max(model.commit, index);
    // A corrupt log may end below the commit index.
    log.setCommit(model.isCorrupted ? Math.min(model.commit, log.durableEnd.index) : model.commit);
  }

  /** False during a truncation or replacement, when the expected batches are unknown. */
  get #isReadable(): boolean {
    const { stage, change } = this.#model;
    return (stage === "made" || stage === "making") && !change && !this.#isBlocked && !this.#isOver;
  }

  async #read(): Promise<void> {
    if (this.#isReading) return;
    this.#isReading = true;
    try {
      while (this.#isReadable && this.#next < this.#log.durableEnd.index) await this.#readSome();
    } catch (error) {
      this.#isBlocked = this.#checkError(error) === "corrupt";
    } finally {
      this.#isReading = false;
    }
  }

  async #readSome(): Promise<void> {
    const [model, log] = [this.#model, this.#log];
    const { index: belowIndex } = log.durableEnd;
    const { changes } = model;
    const from = { index: this.#next };
    const batches = await log.read({ from, belowIndex, maxBytes: this.#context.random.skewed(1, 100_000) });
    // The log's truncation or replacement began or ended meanwhile. Ignore the batches, which may be old or new.
    if (changes !== model.changes) {
      if (!model.change) this.#next = Math.min(this.#next, model.end);
      return;
    }
    must(batches.length > 0, `group ${model.group}: a read from ${from.index} below ${belowIndex} returned nothing`);
    model.take(from.index, batches);
    this.#checkAhead(batches);
    this.#next += batches.length;
  }

  /** Reads from a random position, and compares the result with the known batches. */
  async anywhere(random: SimRandom): Promise<void> {
    const model = this.#model;
    if (model.count === 0 || model.change) return;
    try {
      const what = random.fraction();
      if (what < 0.1) await this.#byTerms(random);
      else if (what < 0.2) await this.#byTime(random);
      else if (what < 0.4) await this.#byHeaders(random);
      else await this.#byPosition(random);
    } catch (error) {
      this.#checkError(error);
    }
  }

  /**
   * Reads unsynced batches, too. They must follow the durable batches, and must later either become durable or be
   * rolled back.
   */
  async ahead(random: SimRandom): Promise<void> {
    const [model, log] = [this.#model, this.#log];
    if (model.change || this.#isOver || model.stage !== "made") return;
    const { changes } = model;
    const rollbacksBefore = this.#rollbacks;
    const from = { index: random.between(Math.min(model.end, log.end.index), log.end.index) };
    const request = { from, belowIndex: log.end.index, maxBytes: random.skewed(1, 100_000), unsynced: true };
    try {
      const read = await log.read(request);
      // After a disk failure, the unsynced batches are unknown.
      if (changes !== model.changes || rollbacksBefore !== this.#rollbacks || this.#context.hasFailed()) return;
      must(
        from.index === request.belowIndex || read.length > 0,
        `group ${model.group}: an unsynced read from ${from.index} returned nothing`,
      );
      let next = from.index;
      for (const batch of read) {
        must(
          batch.index === next,
          `group ${model.group}: an unsynced read returned batch ${batch.index}, expected ${next}`,
        );
        const before = this.#ahead.get(next - 1) ?? model.batchAt(next - 1)?.digest;
        const follows = !before || digestFollows(batch, before, this.#context.world.hash);
        must(follows, `group ${model.group}: unsynced batch ${next} breaks the chain of digests`);
        this.#ahead.set(next, batch.digest.slice());
        next += 1;
      }
      this.#context.world.disk.count("read of unsynced batches");
      await this.#factsAhead(request.belowIndex - 1);
    } catch (error) {
      this.#checkError(error);
    }
  }

  /** `digestAt()` must match the unsynced batch that was read at that index. */
  async #factsAhead(index: number): Promise<void> {
    const [model, log] = [this.#model, this.#log];
    const digest = this.#ahead.get(index);
    const { changes } = model;
    const rollbacksBefore = this.#rollbacks;
    const reported = await log.digestAt(index);
    if (!digest || changes !== model.changes || rollbacksBefore !== this.#rollbacks) return;
    must(reported !== undefined && sameBytes(reported, digest), `group ${model.group}: digestAt(${index}) is wrong`);
  }

  /** Batches that were read before their sync must be the same once they are durable. */
  #checkAhead(batches: readonly StoredBatch[]): void {
    for (const { index, digest } of batches) {
      const ahead = this.#ahead.get(index);
      this.#ahead.delete(index);
      must(
        !ahead || sameBytes(ahead, digest),
        `group ${this.#model.group}: batch ${index} changed after an unsynced read`,
      );
    }
  }

  async #byTerms(random: SimRandom): Promise<void> {
    const model = this.#model;
    const { end, changes, batches } = model;
    const index = random.between(model.base, end - 1);
    const [term, digest, starts] = [
      await this.#log.termAt(index),
      await this.#log.digestAt(index),
      await this.#log.termStarts(),
    ];
    // Skip the checks for a corrupt log, too: it may have lost some of the known batches at its end.
    if (changes !== model.changes || model.isCorrupted) return;
    const known = model.batchAt(index);
    const isSame =
      known !== undefined && term === known.term && digest !== undefined && sameBytes(digest, known.digest);
    must(isSame, `group ${model.group}: the term or digest reported for batch ${index} is wrong`);
    const expected = batches.filter((batch, at) => at === 0 || batch.term !== batches[at - 1]?.term);
    const text = (all: readonly { term: number; index: number }[]) =>
      all.map((start) => `${start.term} from ${start.index}`).join(", ");
    const [reported, due] = [text(starts.filter((start) => start.index < end)), text(expected)];
    must(reported === due, `group ${model.group}: the log reports the terms ${reported}, expected ${due}`);
    this.#context.world.disk.count("read by terms");
  }

  async #byTime(random: SimRandom): Promise<void> {
    const model = this.#model;
    const { end: belowIndex, changes } = model;
    const batches = model.batches;
    const micros = (batches[random.between(0, batches.length - 1)]?.appendTimeMicros ?? 0) + random.between(-1, 1);
    const first = batches.find(({ appendTimeMicros }) => appendTimeMicros >= micros);
    const found = await this.#log.findTime(micros, belowIndex);
    // If no batch is that new, `findTime` returns the commit index, which may have moved in the meantime.
    if (changes !== model.changes || (!first && model.isFollower)) return;
    const expected = first ? first.index : belowIndex;
    // Recovery ends a corrupt log at its corruption. Like a read, a search finds nothing beyond that end.
    const isLost = this.#log.corruption !== undefined && expected >= this.#log.durableEnd.index;
    if (isLost && found.index <= this.#log.durableEnd.index) return;
    must(
      first ? found.index === expected : found.index >= expected,
      `group ${model.group}: time ${micros} is found at ${found.index}, not ${expected}`,
    );
    this.#context.world.disk.count("read by time");
  }

  async #byHeaders(random: SimRandom): Promise<void> {
    const model = this.#model;
    const { end, changes } = model;
    let next = random.between(model.base, end - 1);
    for await (const { index, digest } of this.#log.headers(next)) {
      if (changes !== model.changes || index >= end) break;
      const known = model.batchAt(next);
      must(
        index === next && known !== undefined && sameBytes(known.digest, digest),
        `group ${model.group}: the header at ${next} is wrong`,
      );
      next += 1;
    }
    const isWhole = next === end || changes !== model.changes || model.wasRemoved || model.isCorrupted;
    must(isWhole, `group ${model.group}: headers end at ${next}, not at ${end}`);
    this.#context.world.disk.count("read by headers");
  }

  async #byPosition(random: SimRandom): Promise<void> {
    const model = this.#model;
    const { end: belowIndex, changes } = model;
    const picked = model.batchAt(random.between(model.base, belowIndex - 1));
    must(picked !== undefined, `group ${model.group}: the model lacks a batch within its own range`);
    const offset = picked.baseOffset + random.between(-1, picked.recordCount);
    const from = random.chance(0.5) ? { index: picked.index } : { offset: Math.max(offset, 0) };
    const request = { from, belowIndex, maxBytes: random.skewed(1, 300_000) };
    let expected = model.expectedRead(request);
    const read = await this.#log.read(request);
    if (changes !== model.changes) return;
    const sizes = read.map(batchBytes);
    const lastBytes = sizes.at(-1) ?? 0;
    const isNearlyFull = sizes.reduce((sum, bytes) => sum + bytes, lastBytes) > request.maxBytes;
    if (lastBytes >= largeBatchBytes && isNearlyFull) expected.splice(read.length);
    // A removed log may have lost its last files already, and a corrupt one can be read only up to the corruption.
    const mayBeShort = model.wasRemoved || this.#log.corruption !== undefined || (model.isCorrupted && read.length > 0);
    if (mayBeShort) {
      // A batch without records has the same offset as the next batch. If the file with the empty batch is missing, a
      // read by offset begins at that next batch.
      const [first] = read;
      const isAtOffset = "offset" in from && first !== undefined && first.baseOffset === expected[0]?.baseOffset;
      if (isAtOffset) expected = model.expectedRead({ ...request, from: { index: first.index } });
      expected.splice(read.length);
    }
    model.checkSameBatches(read, expected, `a read from ${JSON.stringify(from)} below ${belowIndex}`);
    this.#context.world.disk.count("index" in from ? "read by index" : "read by offset");
  }

  #checkError(error: unknown): "corrupt" | "over" {
    const model = this.#model;
    const wasRemoved = error instanceof TailraceError && error.reason === "stream_not_found";
    if (wasRemoved && (model.wasRemoved || model.stage === "gone")) return "over";
    // The read may have failed because of a concurrent change or a disk failure.
    const outcome = outcomeOf(error, `reading group ${model.group}`, this.#context, model);
    if (outcome === "corrupt") this.#context.world.disk.count("corruption: reported by a read");
    return outcome === "corrupt" ? "corrupt" : "over";
  }
}
