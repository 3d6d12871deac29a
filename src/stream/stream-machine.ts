/**
 * A stream's state machine. It derives the settings, log start, fence and producers from the log.
 * - Appends are checked against the state at the end of the log, uncommitted batches included. Readers see the
 *   committed part.
 * - A checkpoint includes uncommitted changes too. This is safe, because the checkpoint can't be committed before those
 *   changes.
 * @module
 */

import { sameBytes } from "../base/bytes.ts";
import { type BatchHeader, BatchKind, type ProducerPosition } from "../model/batch.ts";
import { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { checkRecords } from "../model/records.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { GroupState, LogPosition } from "../replica/types.ts";
import type { StoredProducer } from "../wire/checkpoint.ts";
import { controlKindOf, factsIn, type StreamFacts } from "../wire/control-kinds.ts";
import { Producers, producerLimits, RecentBatches, type Verdict } from "./producers.ts";
import type { Denial, RecordsProposal } from "./records-proposal.ts";
import { limitsOf } from "./settings.ts";
import { fenced, notNext, offsetTaken, pipelineBroken } from "./stream-errors.ts";
import { UndoList } from "./undo-list.ts";

const noToken = new Uint8Array(0);

export class StreamMachine {
  readonly #name: string;
  readonly #nodeLimits: Limits;
  readonly #undo = new UndoList();
  readonly #recentBatches: RecentBatches;
  /** Loaded only on the leader. */
  #producers: Producers | undefined;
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

  restore(checkpoint: StreamFacts): void {
    this.#undo.clear();
    this.#committed = factsIn(checkpoint);
    this.#setLatest(this.#committed);
  }

  restoreProducers(producers: readonly StoredProducer[]): void {
    this.forgetProducers();
    this.#producers = new Producers(this.#undo, producerLimits, this.#recentBatches);
    this.#producers.restore(producers);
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
  }

  /** Classifies a producer's batch against the end of the log. Undefined if the producers are not loaded. */
  classifyProducer(producer: ProducerPosition): Verdict | undefined {
    return this.#producers?.classify(producer);
  }

  /**
   * Returns why the records may not be appended at `at`, or undefined if they may. A duplicate takes precedence over
   * every rejection. The other checks run in this order: pipeline, producer, fence, expected offset, limits.
   */
  check({ payload, conditions, number, limits, rejection }: RecordsProposal, at: LogPosition): Denial | undefined {
    const { producer, fence = noToken, expectedOffset, pipeline, field = "batch" } = conditions;
    const verdict: Verdict | undefined =
      producer && this.#producers?.mayHaveForgotten(producer, at.appendTimeMicros)
        ? { kind: "unknown_producer", expected: { epoch: producer.epoch, sequence: 0 } }
        : producer && this.classifyProducer(producer);
    if (verdict?.kind === "duplicate") return verdict;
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
    // The records were checked against `limits` before they were proposed. Check them again if the stream's settings
    // were unknown then, or have changed since.
    if (limits !== this.#limits) return checkLimits(payload, this.#limits, field);
    return undefined;
  }

  apply(batch: BatchHeader, payload: Uint8Array): void {
    const { kind, index } = batch;
    if (kind === BatchKind.records) {
      this.addProduced(batch);
    } else if (kind === BatchKind.checkpoint) {
      this.#producers?.checkpointed(index, this.#checkpointTimeMicros);
    } else {
      const after = controlKindOf(kind)?.apply?.(this.#latest, payload) ?? this.#latest;
      if (after !== this.#latest) this.#change(index, after);
    }
  }

  truncate(index: number): void {
    this.#undo.truncate(index);
  }

  committed(index: number): void {
    this.#undo.commit(index);
  }

  snapshot({ appendTimeMicros }: LogPosition): GroupState {
    this.#checkpointTimeMicros = appendTimeMicros;
    return { name: this.#name, ...this.#latest, producers: this.#producers?.snapshot(appendTimeMicros) ?? [] };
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

function checkLimits(payload: Uint8Array, limits: Limits, field: string): Denial | undefined {
  try {
    checkRecords(payload, limits, field);
    return undefined;
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    return { kind: "rejected", error };
  }
}
