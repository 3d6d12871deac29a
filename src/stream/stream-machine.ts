/**
 * A stream's state machine. It derives the settings, log start, fence, close, producers and writer sequence from the log.
 * - Appends are checked against the state at the end of the log, uncommitted batches included. Readers see the
 *   committed part.
 * - A checkpoint includes uncommitted changes too. This is safe, because the checkpoint can't be committed before those
 *   changes.
 * @module
 */

import { sameBytes } from "../base/bytes.ts";
import {
  BatchFlag,
  type BatchHeader,
  BatchKind,
  closeReasonOf,
  hasFlag,
  type ProducerPosition,
} from "../model/batch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { isJsonType } from "../model/content-type.ts";
import { dueTooLate } from "../model/due-time.ts";
import { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { checkRecords } from "../model/records.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { isAfter, writerSequenceOf } from "../model/writer-sequence.ts";
import type { GroupState, LogPosition } from "../replica/types.ts";
import type { StoredProducer } from "../wire/checkpoint.ts";
import { controlKindOf, factsIn, type StreamFacts } from "../wire/control-kinds.ts";
import { type ProducerSizes, Producers, producerLimits, RecentBatches, type Verdict } from "./producers.ts";
import type { Denial, RecordsProposal } from "./records-proposal.ts";
import { limitsOf } from "./settings.ts";
import { fenced, notNext, offsetTaken, pipelineBroken, staleWriterSequence, streamClosed } from "./stream-errors.ts";
import { UndoList } from "./undo-list.ts";

const noToken = new Uint8Array(0);

export class StreamMachine {
  readonly #name: string;
  readonly #nodeLimits: Limits;
  readonly #undo = new UndoList();
  readonly #recentBatches: RecentBatches;
  /** Loaded only on the leader. */
  #producers: Producers | undefined;
  /** Valid only while the producers are loaded. */
  #writerSequence: Uint8Array | undefined;
  /** Index of the batch that closes the stream, committed or not. Undefined while the stream is open. */
  closedAt: number | undefined;
  /** Valid only with `closedAt`. */
  closeReason: CloseReason = "done";
  #committed: StreamFacts;
  #latest: StreamFacts;
  #limits: Limits;
  /** Append time of the log's last batch when `snapshot()` last built a checkpoint. */
  #checkpointTimeMicros = 0;

  /** @param limits Limits of the node. @param recentBatches Shared by all streams of the node. */
  constructor(name: string, facts: StreamFacts, limits: Limits, recentBatches = new RecentBatches()) {
    this.#name = name;
    this.#nodeLimits = limits;
    this.#recentBatches = recentBatches;
    this.#committed = facts;
    this.#latest = facts;
    this.#limits = limitsOf(facts.settings, limits);
  }

  /** The committed state, for readers. */
  get facts(): StreamFacts {
    return this.#committed;
  }

  /** The state at the end of the log, uncommitted batches included. */
  get latestFacts(): StreamFacts {
    return this.#latest;
  }

  get keepsSegments(): boolean {
    const { logStart, snapshot, archive } = this.#latest;
    return logStart === 0 && snapshot === undefined && archive === undefined;
  }

  /** Whether the log has no later settings, committed or not. */
  isLatest({ version }: VersionedSettings): boolean {
    return version === this.#latest.settings.version;
  }

  /** The settings that apply to the next append. */
  get settings(): VersionedSettings {
    return this.#latest.settings;
  }

  /**
   * The limits that apply to the next append. A change replaces the object, so callers can detect it by comparing
   * identity.
   */
  get limits(): Limits {
    return this.#limits;
  }

  /** Undefined if the producers are not loaded. */
  get producerSizes(): ProducerSizes | undefined {
    return this.#producers?.sizes;
  }

  /** @param checkpoint Must be committed. */
  restore(checkpoint: StreamFacts & Pick<GroupState, "closeReason">): void {
    this.#undo.clear();
    // rule checkpoint-keeps-close: otherwise a trim would open the stream again
    this.closedAt = checkpoint.closeReason ? 0 : undefined;
    this.closeReason = checkpoint.closeReason ?? "done";
    this.#committed = factsIn(checkpoint);
    this.#setLatest(this.#committed);
  }

  restoreProducers(producers: readonly StoredProducer[]): void {
    this.forgetProducers();
    this.#producers = new Producers(this.#undo, producerLimits, this.#recentBatches);
    this.#producers.restore(producers);
  }

  restoreWriterSequence(sequence: Uint8Array | undefined): void {
    this.#writerSequence = sequence;
  }

  addProduced({ producer, index, baseOffset, recordCount, appendTimeMicros, digest }: BatchHeader): void {
    if (!producer) return;
    const { sequence } = producer;
    // Copy the digest: a view would keep the whole read buffer alive.
    const position = { index, startOffset: baseOffset, recordCount, appendTimeMicros, digest: digest.slice() };
    this.#producers?.add(producer, { sequence, ...position });
  }

  forgetProducers(): void {
    this.#producers?.close();
    this.#producers = undefined;
    this.#writerSequence = undefined;
  }

  /** Classifies a producer's batch against the end of the log. Undefined if the producers are not loaded. */
  classifyProducer(producer: ProducerPosition): Verdict | undefined {
    return this.#producers?.classify(producer);
  }

  /**
   * Returns why the records may not be appended at `at`, or undefined if they may. A duplicate takes precedence over
   * every rejection. The other checks run in this order: closed, pipeline, producer, fence, expected offset, writer
   * sequence, due times, limits.
   */
  check(proposal: RecordsProposal, at: LogPosition): Denial | undefined {
    const { payload, conditions, number, limits, rejection } = proposal;
    const { producer, fence = noToken, expectedOffset, writerSequence, pipeline, field = "batch" } = conditions;
    const verdict: Verdict | undefined =
      producer && this.#producers?.mayHaveForgotten(producer, at.appendTimeMicros)
        ? { kind: "unknown_producer", expected: { epoch: producer.epoch, sequence: 0 } }
        : producer && this.classifyProducer(producer);
    // rule duplicate-comes-first: a writer whose retry is rejected would store the records elsewhere, too
    if (verdict?.kind === "duplicate") return verdict;
    // rule nothing-follows-close: readers have stopped at the close
    if (this.closedAt !== undefined) return this.#afterClose(proposal, verdict, at);
    if (rejection) return { kind: "rejected", error: rejection };
    if (pipeline?.isBroken && number > (pipeline.brokenBy ?? 0))
      return { kind: "rejected", error: pipelineBroken(this.#name) };
    if (producer && verdict && verdict.kind !== "next") {
      return { kind: "rejected", error: notNext(this.#name, producer, verdict) };
    }
    const inForce = this.#latest.fence;
    if (!sameBytes(fence, inForce)) return { kind: "rejected", error: fenced(this.#name, fence, inForce) };
    if (expectedOffset !== undefined && expectedOffset !== at.offset) {
      return { kind: "rejected", error: offsetTaken(this.#name, expectedOffset, at.offset) };
    }
    const last = this.#writerSequence;
    if (writerSequence && last && !isAfter(writerSequence, last)) {
      return { kind: "rejected", error: staleWriterSequence(this.#name, last) };
    }
    const tooLate = proposal.due && dueTooLate(proposal.due, this.settings, field);
    if (tooLate) return { kind: "rejected", error: tooLate };
    // The records were checked against `limits` before they were proposed. Check them again if the stream's settings
    // were unknown then, or have changed since.
    if (limits !== this.#limits && payload.length > 0) return checkLimits(payload, this.#limits, field, this.settings);
    return undefined;
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    const { kind, index } = batch;
    if (kind === BatchKind.records || kind === BatchKind.final) {
      this.addProduced(batch);
      this.applyClose(batch);
      if (this.#producers && hasFlag(batch, BatchFlag.writerSequence)) this.#sequenced(index, payload);
    } else if (kind === BatchKind.checkpoint) {
      this.#producers?.checkpointed(index, this.#checkpointTimeMicros);
    } else {
      const after = controlKindOf(kind)?.apply?.(this.#latest, payload, batch) ?? this.#latest;
      if (after !== this.#latest) this.#change(index, after);
    }
  }

  /** Does nothing unless the batch closes the stream. */
  applyClose(batch: BatchHeader): void {
    const reason = closeReasonOf(batch);
    if (reason === undefined) return;
    this.closedAt = batch.index;
    this.closeReason = reason;
  }

  truncate(index: number): void {
    this.#undo.truncate(index);
    // rule truncation-undoes-close: the new leader's records would follow a close
    if (this.closedAt !== undefined && this.closedAt >= index) this.closedAt = undefined;
  }

  committed(index: number): void {
    this.#undo.commit(index);
  }

  snapshot({ appendTimeMicros }: LogPosition): GroupState {
    this.#checkpointTimeMicros = appendTimeMicros;
    return {
      name: this.#name,
      ...this.#latest,
      producers: this.#producers?.snapshot(appendTimeMicros) ?? [],
      ...(this.closedAt === undefined ? {} : { closeReason: this.closeReason }),
      ...(this.#writerSequence && { writerSequence: this.#writerSequence }),
    };
  }

  /** A second close without records succeeds, with the receipt of the log's last batch. */
  #afterClose({ kind, conditions }: RecordsProposal, verdict: Verdict | undefined, at: LogPosition): Denial {
    const { offset, index, appendTimeMicros, digest } = at;
    const { producer, expectedOffset = offset } = conditions;
    if (kind === BatchKind.final && expectedOffset === offset) {
      const first = { sequence: 0, index: index - 1, startOffset: offset, recordCount: 0, appendTimeMicros, digest };
      return { kind: "duplicate", first };
    }
    const { epoch = 0, sequence = 0 } = (verdict && "expected" in verdict ? verdict.expected : producer) ?? {};
    const next = producer && { id: producer.id, epoch, sequence };
    return { kind: "rejected", error: streamClosed(this.#name, offset, this.closeReason, next) };
  }

  #sequenced(index: number, payload: Uint8Array): void {
    const before = this.#writerSequence;
    this.#writerSequence = writerSequenceOf(payload);
    this.#undo.add(index, () => this.restoreWriterSequence(before));
  }

  #change(index: number, after: StreamFacts): void {
    const before = this.#latest;
    this.#setLatest(after);
    this.#undo.add(
      index,
      () => this.#setLatest(before),
      () => {
        this.#committed = after;
      },
    );
  }

  #setLatest(facts: StreamFacts): void {
    if (facts.settings !== this.#latest.settings) this.#limits = limitsOf(facts.settings, this.#nodeLimits);
    this.#latest = facts;
  }
}

function checkLimits(
  payload: Uint8Array,
  limits: Limits,
  field: string,
  settings: VersionedSettings,
): Denial | undefined {
  try {
    checkRecords(payload, limits, field, isJsonType(settings.contentType));
    return undefined;
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    return { kind: "rejected", error };
  }
}
