/**
 * An endless load on the logs of a data folder: appends, and other changes alongside them. Each acknowledgement is
 * reported before anything else happens.
 * @module
 */

import { systemClock } from "../../../src/host/clock.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { checkpointPayload, writeBatchHeader } from "../../../src/log/format/batch-writer.ts";
import { batchHeader } from "../../../src/log/format/format.ts";
import type { DataFolder, GroupLog } from "../../../src/log/state/types.ts";
import { BatchKind } from "../../../src/model/batch.ts";
import { NoSpaceError } from "../../../src/model/disk-errors.ts";
import { TailraceError } from "../../../src/model/errors.ts";
import { endSegments } from "../../support/end-segments.ts";
import { type Seeded, seeded } from "../../support/seeded.ts";
import { payloadOf, recordsOf } from "./payloads.ts";
import type { Change, LoadOrders, Orders, SubjectReport } from "./said.ts";

/** Sizes of batches that are too large for the journal. */
const large = { from: 70 << 10, to: 200 << 10 };
/** One in this many appends begins a term. */
const beginsOneIn = 200;
/** Pause after a rejection. */
const rejectionPauseMs = 2;
const dayMicros = 86_400e6;
const hexDigits = 32;

/** Runs the load until the process is killed, or something fails. */
export async function runLoad(
  folder: DataFolder,
  orders: Orders,
  load: LoadOrders,
  sendReport: (report: SubjectReport) => void,
) {
  await new Load(folder, orders, load, sendReport).run();
}

class Load {
  readonly #folder: DataFolder;
  readonly #load: LoadOrders;
  readonly #sendReport: (report: SubjectReport) => void;
  readonly #random: Seeded;
  readonly #groups: number[];
  /** Groups with a change in progress. A group has at most one change at a time. */
  readonly #changing = new Set<number>();
  readonly #beginning = new Set<number>();
  #rejections = 0;
  #serial: number;
  #nextGroup: number;

  constructor(folder: DataFolder, orders: Orders, load: LoadOrders, sendReport: (report: SubjectReport) => void) {
    this.#folder = folder;
    this.#load = load;
    this.#sendReport = sendReport;
    this.#random = seeded(orders.seed, 32);
    this.#groups = [...folder.groups()];
    this.#serial = orders.firstSerial;
    this.#nextGroup = orders.firstGroup;
  }

  async run(): Promise<void> {
    const { groups, inFlight, changes } = this.#load;
    for (const group of this.#groups) {
      const log = this.#logOf(group);
      if (log) await this.#prepare(log);
    }
    await Promise.all(Array.from({ length: Math.max(groups - this.#groups.length, 0) }, () => this.#make()));
    await Promise.all([
      ...Array.from({ length: inFlight }, () => this.#appendOn()),
      ...changes.map((change) => this.#changeOn(change)),
    ]);
  }

  #logOf(group: number): GroupLog | undefined {
    return this.#folder.log(group);
  }

  /** Prepares a log as a leader does before it appends. */
  async #prepare(log: GroupLog): Promise<void> {
    await log.lastCheckpoint();
    this.#rollBy(log);
    // Truncations need uncommitted batches, and the other changes need committed ones.
    if (this.#load.changes.includes("cut")) return;
    if (log.durableEnd.index > 0) log.setCommit(log.durableEnd.index);
    log.onDurable(() => log.setCommit(log.durableEnd.index));
  }

  #rollBy(log: GroupLog): void {
    const state = new Uint8Array(30).fill(log.group);
    endSegments(log, { maxBytes: this.#load.segmentMaxBytes, maxAgeMicros: 7 * dayMicros }, () => state);
  }

  async #make(): Promise<void> {
    const group = this.#nextGroup++;
    this.#sendReport(["making", group]);
    const { log, made } = this.#folder.create({
      ...{ group, checkpointState: new Uint8Array(30), startOffset: 0, appendTimeMicros: systemClock.nowMicros() },
      note: this.#random.bytes(8),
    });
    try {
      await made;
    } catch (error) {
      this.#sendReport(["unchanged", group, this.#rejectionCause(error)]);
      return;
    }
    this.#sendReport(["made", group]);
    await this.#prepare(log);
    this.#groups.push(group);
  }

  async #appendOn(): Promise<never> {
    const { busyGroups, payloadBytes, largeOneIn } = this.#load;
    for (;;) {
      const among = this.#random.between(1, 8) === 1 ? this.#groups.length : Math.min(busyGroups, this.#groups.length);
      const log = this.#logOf(this.#groups[this.#random.between(0, among - 1)] ?? 0);
      if (!log) {
        await new Promise((resolve) => setImmediate(resolve));
        continue;
      }
      const isLarge = largeOneIn > 0 && this.#random.between(1, largeOneIn) === 1;
      const { from, to } = isLarge ? large : payloadBytes;
      const begins = this.#random.between(1, beginsOneIn) === 1 && !this.#beginning.has(log.group);
      const serial = this.#serial++;
      const append = begins ? this.#beginTerm(log, serial) : this.#append(log, serial, this.#random.between(from, to));
      await append.catch((error: unknown) => this.#rejected(log.group, serial, error));
    }
  }

  /** Handles an append that was rejected because its log is being removed or the disk is full. */
  async #rejected(group: number, serial: number, error: unknown): Promise<void> {
    if (isRemoval(error)) return;
    this.#sendReport(["rejected", group, serial, this.#rejectionCause(error)]);
    await this.#readLast(group).catch(unlessRemoved);
    await new Promise((resolve) => setTimeout(resolve, rejectionPauseMs));
  }

  /** Checks that reads still work while appends are rejected. */
  async #readLast(group: number): Promise<void> {
    const log = this.#logOf(group);
    if (!log || this.#changing.has(group) || log.durableEnd.index === 0) return;
    const belowIndex = log.durableEnd.index;
    const [last] = await log.read({ from: { index: belowIndex - 1 }, belowIndex, maxBytes: 1 });
    if (last?.index !== belowIndex - 1) throw new Error(`batch ${belowIndex - 1} of group ${group} can't be read`);
  }

  #rejectionCause(error: unknown): string {
    if (!(error instanceof NoSpaceError) || this.#load.changesAfterRejections === undefined) throw error;
    this.#rejections += 1;
    return `${error.code}: ${error.message}`;
  }

  async #append(log: GroupLog, serial: number, bytes: number): Promise<void> {
    const payload = payloadOf(log.group, serial, bytes);
    const { index, digest } = await log.append({ kind: BatchKind.records, payload, recordCount: recordsOf(serial) });
    this.#sendReport(["acked", log.group, index, serial, Buffer.from(digest).toString("hex", 0, hexDigits / 2)]);
  }

  /** Begins a term like a newly elected leader. */
  async #beginTerm(log: GroupLog, serial: number): Promise<void> {
    this.#beginning.add(log.group);
    try {
      const term = Math.max(log.vote.term, log.durableEnd.term) + 1;
      const payload = payloadOf(log.group, serial, 12);
      const begins = { term, votedFor: { diskId: this.#folder.diskId, generation: 0 } };
      const { index, digest } = await log.append({ kind: BatchKind.leaderChange, payload, recordCount: 0, begins });
      this.#sendReport(["voted", log.group, term]);
      this.#sendReport(["acked", log.group, index, serial, Buffer.from(digest).toString("hex", 0, hexDigits / 2)]);
    } finally {
      this.#beginning.delete(log.group);
    }
  }

  async #changeOn(change: Change): Promise<never> {
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, this.#random.between(0, 4)));
      const group = this.#groups[this.#random.between(0, this.#groups.length - 1)];
      const log = group === undefined ? undefined : this.#logOf(group);
      if (!log || this.#changing.has(log.group) || this.#rejections < (this.#load.changesAfterRejections ?? 0))
        continue;
      this.#changing.add(log.group);
      await this.#change(change, log).catch((error: unknown) => {
        this.#sendReport(["unchanged", log.group, this.#rejectionCause(error)]);
        // A log whose removal was rejected stays in use.
        if (!this.#groups.includes(log.group)) this.#groups.push(log.group);
      });
      this.#changing.delete(log.group);
    }
  }

  async #change(change: Change, log: GroupLog): Promise<void> {
    switch (change) {
      case "cut":
        return await this.#cut(log);
      case "remove":
        return await this.#remove(log);
      case "trim":
        return await this.#trim(log);
      case "install":
        return await this.#install(log);
    }
  }

  /** Truncates either near the end, probably among the unflushed batches, or far below it. */
  async #cut(log: GroupLog): Promise<void> {
    const back = this.#random.between(0, 1) === 0 ? 4 : 400;
    const lowest = Math.max(log.base.index + 1, log.commit.index);
    const index = Math.max(log.durableEnd.index - this.#random.between(1, back), lowest);
    if (index >= log.durableEnd.index) return;
    this.#sendReport(["cutting", log.group, index]);
    await log.truncateSuffix(index);
    this.#sendReport(["cut", log.group, index]);
  }

  async #remove(log: GroupLog): Promise<void> {
    // While the disk is full, removed groups can't be replaced, so keep at least half of them.
    if (this.#groups.length <= this.#load.groups / 2) {
      await this.#make();
      return;
    }
    this.#groups.splice(this.#groups.indexOf(log.group), 1);
    this.#sendReport(["removing", log.group]);
    await this.#folder.remove(log.group);
    this.#sendReport(["removed", log.group]);
    await this.#make();
  }

  async #trim(log: GroupLog): Promise<void> {
    const { offset } = log.durableEnd;
    const index = await log.segmentBelow(this.#random.between(log.base.offset, offset));
    if (index <= log.base.index || index >= log.commit.index) return;
    this.#sendReport(["trimming", log.group, index]);
    await log.truncatePrefix(index);
    this.#sendReport(["trimmed", log.group, index]);
  }

  async #install(log: GroupLog): Promise<void> {
    const { index, offset, term } = log.durableEnd;
    const at = { index: index + this.#random.between(0, 1000), baseOffset: offset + this.#random.between(0, 1000) };
    const checkpoint = this.#checkpoint(log.group, { ...at, term: term + 1 });
    // A replica that begins a term is the leader, and must not install a checkpoint: a checkpoint from a later term
    // would end the leader's term.
    if (this.#beginning.has(log.group)) return;
    this.#beginning.add(log.group);
    try {
      this.#sendReport(["installing", log.group, at.index]);
      await log.install(checkpoint);
      this.#sendReport(["installed", log.group, at.index]);
    } finally {
      this.#beginning.delete(log.group);
    }
  }

  /** A checkpoint from another replica whose log is ahead of this one. */
  #checkpoint(group: number, at: { index: number; baseOffset: number; term: number }): Uint8Array {
    const digestBefore = this.#random.bytes(32);
    const payload = checkpointPayload(at.term, digestBefore, new Uint8Array(100).fill(group));
    const batch = new Uint8Array(batchHeader.bytes + payload.length);
    batch.set(payload, batchHeader.bytes);
    const kind = BatchKind.checkpoint;
    const fields = { kind, group, ...at, recordCount: 0, appendTimeMicros: systemClock.nowMicros() };
    writeBatchHeader(batch.subarray(0, batchHeader.bytes), payload, fields, digestBefore, systemHash, batch);
    return batch;
  }
}

/** The log was, or is being, removed. */
function isRemoval(error: unknown): boolean {
  return error instanceof TailraceError && error.reason === "stream_not_found";
}

function unlessRemoved(error: unknown): void {
  if (!isRemoval(error)) throw error;
}
