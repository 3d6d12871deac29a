/**
 * Keeps a group's state machine up to date with its log: loads it on first use, then applies each new batch.
 * - No log is read at startup, so the state machine of an unused stream costs nothing.
 * - Loading starts from a committed checkpoint and reads only control batches, unless the machine needs records. Of
 *   the other batches, only the last one can change the state that readers see: it may close the stream.
 * - If pages of that checkpoint are missing, loading starts again from the base.
 * - Batches appended during loading are read too, until the machine has caught up.
 * @module
 */

import { present } from "../base/assert.ts";
import { none } from "../base/lists.ts";
import type { Semaphore } from "../base/semaphore.ts";
import type { GroupLog } from "../log/state/types.ts";
import { BatchFlag, type BatchHeader, BatchKind, hasFlag, isFinal, type StoredBatch } from "../model/batch.ts";
import { partyOf } from "../model/stream-name.ts";
import { writerSequenceOf } from "../model/writer-sequence.ts";
import { type CheckpointState, decodeVoters, type StoredReplica, type TermStart } from "../wire/checkpoint.ts";
import { decodeStoredCheckpoint } from "./checkpoints.ts";
import { isCorruption } from "./replica-errors.ts";
import type { GroupMachine } from "./types.ts";

/** Bytes of batches that are read at a time. */
const readBytes = 1 << 20;

export class MachineLoader {
  /** The group's voters. Checkpoints store them alongside the state machine's own state. */
  voters: readonly StoredReplica[] = none;
  /** The index at which each Raft term begins. Checkpoints store these indexes too. */
  termStarts: readonly TermStart[] = none;
  /** Index of the `deleting` batch, after which the stream accepts no appends. */
  deletingAt: number | undefined;
  /** Whether the log's producer state has been loaded into the machine too. */
  hasProducers = false;
  readonly #log: GroupLog;
  readonly #machine: GroupMachine;
  readonly #slots: Semaphore;
  /** The machine has applied all batches below this index. Undefined while the machine has no state. */
  #next: number | undefined;
  /** The machine has applied all batches of the log, and knows which are committed. */
  #isLoaded = false;
  /** Index of the checkpoint that the machine was restored from. */
  #from = 0;
  #wasRestored = false;
  #committed = 0;
  /** Batches of records were skipped, and the header of the last one has not been read yet. */
  #hasSkipped = false;
  /** Number of truncations so far. A truncation invalidates the reads in progress. */
  #truncations = 0;

  /** @param slots Limits how many replicas load concurrently. */
  constructor(log: GroupLog, machine: GroupMachine, slots: Semaphore) {
    this.#log = log;
    this.#machine = machine;
    this.#slots = slots;
  }

  get isLoaded(): boolean {
    return this.#isLoaded;
  }

  /**
   * Applies batches until the machine has caught up with the end of the log.
   * @param canRepair If false, a corrupt last batch of records is left out: the log accepts no appends anyway.
   */
  async load(canRepair = true): Promise<void> {
    await this.#slots.acquire(partyOf(this.#machine.name ?? ""));
    try {
      while (this.#next !== this.#log.appliedEnd || this.#hasSkipped || this.#needsBase) {
        if (this.#next === undefined) await this.#restoreNewest();
        else if (this.#next !== this.#log.appliedEnd) await this.#readFrom(this.#next);
        else if (this.#hasSkipped) await this.#readLastRecords(canRepair);
        else this.#next = undefined;
      }
      // Report the commit index only now. If it were reported earlier, the machine would consider itself up to date
      // while it still lacked committed batches.
      this.#isLoaded = true;
      this.#machine.committed(Math.max(this.#committed, this.#log.commit.index));
    } catch (error) {
      // The log is served up to its corruption, so the trims before that must apply.
      if (!canRepair && isCorruption(error) && this.#next !== undefined)
        this.#machine.committed(Math.min(this.#next, this.#log.commit.index));
      throw error;
    } finally {
      this.#slots.release();
    }
  }

  get #needsBase(): boolean {
    // rule load-complete-checkpoint: a leader couldn't append the missing pages, and neither could a standalone node
    return this.#machine.lacksPages === true && this.#from > this.#log.base.index;
  }

  /** Initializes the machine for a new log, whose batch 0 will hold this state. */
  begin(state: CheckpointState): void {
    this.#restore(state, 0);
    this.#next = this.#log.appliedEnd;
    this.#isLoaded = true;
    this.beginProducers();
  }

  /** Like `loadProducers`, for a log that has never had records. */
  beginProducers(): void {
    if (this.hasProducers) return;
    this.#machine.records?.restoreProducers([]);
    this.hasProducers = true;
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    if (this.#next === batch.index) this.#applyBatch(batch, payload);
  }

  truncate(index: number): void {
    this.#truncations += 1;
    if (this.#next === undefined) return;
    if (index <= this.#from) {
      this.#next = undefined;
      this.#isLoaded = false;
    } else {
      this.#next = Math.min(this.#next, index);
      this.termStarts = this.termStarts.filter((start) => start.index < index);
      if (this.deletingAt !== undefined && this.deletingAt >= index) this.deletingAt = undefined;
      this.#machine.truncate(index);
    }
  }

  committed(index: number): void {
    this.#committed = Math.max(this.#committed, index);
    if (this.#isLoaded) this.#machine.committed(index);
  }

  /**
   * Loads the producers and the writer sequence, which only a leader needs. This reads every header since the last
   * checkpoint. All batches must be durable, and no records may be appended meanwhile.
   * @param check Throws when this replica has stopped leading.
   */
  async loadProducers(check: () => void): Promise<void> {
    if (this.hasProducers) return;
    await this.#slots.acquire(partyOf(this.#machine.name ?? ""));
    try {
      const checkpoint = await this.#log.lastCheckpoint();
      check();
      const { producers, writerSequence } = decodeStoredCheckpoint(checkpoint);
      this.#machine.records?.restoreProducers(producers);
      let sequencedAt: number | undefined;
      for await (const header of this.#log.headers(checkpoint.index + 1)) {
        check();
        if (hasFlag(header, BatchFlag.writerSequence)) sequencedAt = header.index;
        if (!header.producer) continue;
        // rule restore-producers: otherwise a retry of a batch since the checkpoint would not be seen as a duplicate
        this.#machine.records?.addProduced(header);
        // Commit along the way: the machine keeps an undo entry for each uncommitted change, and a segment may have
        // millions of batches. Other batches don't need it, and in `_meta` each call runs all listeners.
        this.committed(this.#log.commit.index);
      }
      const sequenced = sequencedAt === undefined ? undefined : await this.#batchAt(sequencedAt);
      check();
      // rule restore-writer-sequence: otherwise a new leader would accept a sequence that is not the highest
      this.#machine.records?.restoreWriterSequence(sequenced ? writerSequenceOf(sequenced.payload) : writerSequence);
      this.hasProducers = true;
    } finally {
      this.#slots.release();
    }
  }

  forgetProducers(): void {
    this.hasProducers = false;
    this.#machine.forgetProducers?.();
  }

  /** Restores the newest committed checkpoint, because readers may see only committed state. */
  async #restoreNewest(): Promise<void> {
    const truncations = this.#truncations;
    const newest = await this.#log.lastCheckpoint();
    const checkpoint = newest.index < this.#log.commit.index ? newest : await this.#committedCheckpoint();
    if (checkpoint === undefined || truncations !== this.#truncations) return;
    const state = decodeStoredCheckpoint(checkpoint);
    // Only the first load tries the newest pages. Later, the machine has listeners, which must not go back to the base.
    const isTried = !state.catalogue?.isPaged || !this.#wasRestored;
    const base = isTried ? checkpoint : await this.#batchAt(this.#log.base.index);
    if (base === undefined || truncations !== this.#truncations) return;
    this.#restore(isTried ? state : decodeStoredCheckpoint(base), base.index);
  }

  /** The base is always committed, but a replay from there would read all old snapshots. */
  #committedCheckpoint(): Promise<StoredBatch | undefined> {
    const { base, commit } = this.#log;
    const segment = this.#log.segmentSizes().findLast(({ firstIndex }) => firstIndex < commit.index);
    return this.#batchAt(Math.max(segment?.firstIndex ?? 0, base.index));
  }

  #restore(state: CheckpointState, index: number): void {
    this.voters = state.voters;
    this.termStarts = state.termStarts;
    this.deletingAt = undefined;
    this.#from = index;
    this.#wasRestored = true;
    this.#next = index + 1;
    this.#machine.restore(state, index);
  }

  /** Undefined if the base moved beyond `index` during the read. */
  async #batchAt(index: number): Promise<StoredBatch | undefined> {
    const [batch] = await this.#log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
    return batch?.index === index ? batch : undefined;
  }

  async #readLastRecords(canRepair: boolean): Promise<void> {
    const truncations = this.#truncations;
    const last = await this.#log.lastRecordsHeader(this.#from + 1).catch((error: unknown) => {
      if (canRepair || !isCorruption(error)) throw error;
    });
    if (truncations !== this.#truncations) return;
    this.#hasSkipped = false;
    // rule load-finds-close: otherwise a stream would be open again after a restart
    if (last && isFinal(last)) this.#machine.records?.applyClose(last);
  }

  async #readFrom(index: number): Promise<void> {
    const truncations = this.#truncations;
    const { durableEnd, appliedEnd } = this.#log;
    if (index < durableEnd.index && !this.#machine.needsRecords) {
      this.#hasSkipped = this.#machine.records !== undefined;
      for await (const control of this.#log.controlBatches(index)) {
        if (truncations !== this.#truncations) return;
        this.#applyBatch(control, control.payload);
      }
      if (truncations === this.#truncations)
        this.#next = Math.max(present(this.#next, "the machine was restored"), durableEnd.index);
      return;
    }
    const request = { from: { index }, belowIndex: appliedEnd, maxBytes: readBytes, unsynced: true };
    const batches = await this.#log.read(request);
    if (truncations !== this.#truncations) return;
    for (const batch of batches) this.#applyBatch(batch, batch.payload);
    // Such a machine keeps each uncommitted batch in memory.
    const end = index + batches.length;
    if (this.#machine.needsRecords && end < appliedEnd) this.#machine.committed(Math.min(end, this.#log.commit.index));
    // After a disk failure, a batch that isn't durable can't be read. `whenDurable` then throws the failure.
    if (batches.length === 0) await this.#log.whenDurable(index);
  }

  #applyBatch(batch: BatchHeader, payload: Uint8Array): void {
    const { kind, index, term } = batch;
    this.#next = index + 1;
    if (kind === BatchKind.leaderChange) this.termStarts = [...this.termStarts, { term, index }];
    if (kind === BatchKind.voters) this.voters = decodeVoters(payload);
    if (kind === BatchKind.deleting) this.deletingAt = index;
    this.#machine.apply(batch, payload);
  }
}
