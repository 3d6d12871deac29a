/**
 * One stream of a simulated node: runs the real code of `stream/` on a replica of the simulated cluster.
 * @module
 */

import type { ProducerPosition } from "../../model/batch.ts";
import { TailraceError } from "../../model/errors.ts";
import { defaultLimits } from "../../model/limits.ts";
import type { Witness } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { Replica, type SharedLimits } from "../../replica/replica.ts";
import { ClosedError } from "../../replica/replica-errors.ts";
import type { ReplicaGroup } from "../../replica/replica-group.ts";
import type { Replicas } from "../../replica/replicas.ts";
import { emptyState } from "../../replica/types.ts";
import { LocalStream } from "../../stream/local-stream.ts";
import { ProducerShares } from "../../stream/producer-shares.ts";
import { RecentBatches } from "../../stream/producers.ts";
import type { RetainedStream, RetentionSchedule } from "../../stream/retention-schedule.ts";
import { builtInSettings } from "../../stream/settings.ts";
import { type StreamContext, StreamLog } from "../../stream/stream-log.ts";
import type { AppendResult as StreamResult } from "../../stream/types.ts";
import { Usage } from "../../stream/usage.ts";
import type { CheckpointState } from "../../wire/checkpoint.ts";
import { payloadOf, valueIn } from "./payload.ts";
import { withoutCatalogue } from "./without-catalogue.ts";
import { count, type World } from "./world.ts";

export interface AppendRequest {
  readonly value: string;
  readonly count: number;
  readonly producer?: ProducerPosition;
  readonly expectedOffset?: number;
}

export type AppendResponse =
  | { readonly kind: "ok"; readonly appended: Receipt }
  | { readonly kind: "duplicate"; readonly first: { readonly index: number; readonly baseOffset: number } | undefined }
  | { readonly kind: "offset"; readonly nextOffset: number }
  | { readonly kind: "producer"; readonly epoch: number; readonly sequence: number }
  /** The stream is deleted. */
  | { readonly kind: "closed" };

/** The position of a committed batch. */
export interface Receipt {
  readonly index: number;
  readonly baseOffset: number;
  readonly nextOffset: number;
  readonly digest: Uint8Array;
}

export interface ReadResponse {
  readonly batches: readonly { index: number; baseOffset: number; count: number; value: string; digest: string }[];
  readonly highWatermark: number;
  readonly isLimited: boolean;
}

/** Settings of all streams of a run. */
export function settingsOf({ plan }: Pick<World, "plan">) {
  const { bytes: retentionBytes, ageS: retentionAgeS } = plan.retention ?? { bytes: 0, ageS: 0 };
  return { ...builtInSettings, version: 1, segmentMaxBytes: plan.segmentBytes, retentionBytes, retentionAgeS };
}

/** One stream on one node. */
export class SimStream implements RetainedStream {
  readonly #world: World;
  readonly #group: ReplicaGroup;
  readonly #replica: Replica;
  readonly #stream: LocalStream;
  readonly #waiting: (() => void)[] = [];
  /** Whether retention is dropping records right now. */
  isRetaining = false;

  constructor(world: World, group: ReplicaGroup, { shared, retention }: ProcessServices, created?: CheckpointState) {
    this.#world = world;
    this.#group = group;
    const state = { ...emptyState, name: "s", settings: settingsOf(world) };
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    const stored = { id: group.group, createdMicros: 0, creation, nodes: [], isDeleting: false };
    const log = new StreamLog(
      stored,
      state,
      contextOfOne(() => retention?.segmentStarted(this)),
    );
    this.#replica = new Replica({ consensus: group, machine: log, shared, ...(created && { created }) });
    log.attach(this.#replica);
    this.#stream = new LocalStream(log);
    group.log.onCommit(() => this.#wake());
    group.onRole(() => this.#wake());
  }

  async append({ value, count, producer, expectedOffset }: AppendRequest): Promise<AppendResponse> {
    const payload = payloadOf(value, count);
    const conditions = {
      ...(producer ? { producer } : {}),
      ...(expectedOffset === undefined ? {} : { expectedOffset }),
    };
    try {
      return answerOf(await this.#stream.append(payload, conditions));
    } catch (error) {
      if (error instanceof ClosedError) {
        await this.#until(() => this.#replica.commit.index >= error.end);
        return { kind: "closed" };
      }
      const { reason, facts } = error instanceof TailraceError ? error : { reason: "", facts: {} };
      if (facts.producer) return { kind: "producer", epoch: facts.producer.epoch, sequence: facts.producer.sequence };
      if (reason === "offset_taken" && facts.nextOffset !== undefined)
        return { kind: "offset", nextOffset: facts.nextOffset };
      throw error;
    }
  }

  /** Reads committed batches. A linearizable read includes everything that was acknowledged before the call. */
  async read(
    from: number,
    options: { linearizable: boolean; atLeast?: number; maxBytes: number; witness?: Witness | undefined },
  ): Promise<ReadResponse> {
    const { linearizable, atLeast = 0 } = options;
    if (linearizable) await this.#replica.confirm(options.witness);
    else if (this.#replica.isIncomplete) this.#replica.seekLeader();
    if (!linearizable) await this.#until(() => !this.#replica.isIncomplete && this.#replica.commit.offset >= atLeast);
    const before = this.#stream.highWatermark;
    this.#world.invariants.promisesOf(this.#group.group).shown(this.#group.self, before);
    if (from >= before) return { batches: [], highWatermark: before, isLimited: false };
    const { maxBytes } = options;
    const { batches, nextOffset } = await this.#stream.read({ startOffset: from, maxBytes, controlBatches: false });
    const seen = batches.map(({ batch: { index, baseOffset, recordCount, payload, digest } }) => {
      return { index, baseOffset, count: recordCount, value: valueIn(payload), digest: hexOf(digest) };
    });
    const highWatermark = Math.max(before, nextOffset);
    return { batches: seen, highWatermark, isLimited: nextOffset < highWatermark };
  }

  /** Trims all but the last 10 records. */
  async trim(): Promise<void> {
    this.#group.seekLeader();
    if (this.#group.leadingTerm === undefined) throw this.#group.notLeader();
    try {
      await this.#stream.trim(Math.max(this.#replica.commit.offset - 10, this.#stream.logStart));
    } catch (error) {
      // The stream was deleted meanwhile.
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  get isLoaded(): boolean {
    return this.#stream.isLoaded;
  }

  get isLedElsewhere(): boolean {
    return this.#stream.isLedElsewhere;
  }

  ready(): Promise<void> {
    return this.#stream.ready();
  }

  /**
   * Retention waits while a replica is corrupt: the other replicas must keep the batches that it needs for its repair.
   */
  isRetentionDue(nowMicros: number): boolean {
    const { retains, corrupted } = this.#world;
    return retains && !corrupted.has(this.#replica.group) && this.#stream.isRetentionDue(nowMicros);
  }

  recount(): void {
    this.#stream.recount();
  }

  async retain(nowMicros: number): Promise<void> {
    const { logStart } = this.#stream;
    this.isRetaining = true;
    try {
      await this.#stream.retain(nowMicros);
    } catch (error) {
      if (error instanceof ClosedError) count(this.#world, "retention found a deleted stream");
      throw error;
    } finally {
      this.isRetaining = false;
    }
    if (this.#stream.logStart > logStart) count(this.#world, "retention dropped records");
  }

  /** Closes the stream for deletion, and resolves when that is committed. */
  async close(): Promise<void> {
    await this.#replica.end();
  }

  async #until(holds: () => boolean): Promise<void> {
    while (!holds()) await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  #wake(): void {
    for (const wake of this.#waiting.splice(0)) wake();
  }
}

function answerOf(answer: StreamResult): AppendResponse {
  if (!("index" in answer)) return { kind: "duplicate", first: undefined };
  const { index, startOffset: baseOffset, nextOffset, digest } = answer;
  if (answer.duplicate) return { kind: "duplicate", first: { index, baseOffset } };
  return { kind: "ok", appended: { index, baseOffset, nextOffset, digest } };
}

/** A stub, because the simulated node opens its logs itself. */
const noLogs: Replicas = {
  isStandalone: false,
  isCatalogueCurrent: true,
  groups: () => [],
  prepare: () => Promise.resolve(),
  follow() {},
  corruptGroups: () => [],
  peek: () => undefined,
  idle: () => undefined,
  recovered() {},
  isHere: () => true,
  open: () => undefined,
  checkRoom: () => {},
  describeNew: () => {
    throw new Error("groups are described by the run");
  },
  holds: () => true,
  create: () => {
    throw new Error("groups are created by the node");
  },
  close: () => Promise.reject(new Error("groups are closed by the run")),
  known: () => {},
  remove: () => Promise.reject(new Error("groups are removed by the node")),
  leave: () => Promise.reject(new Error("replicas are removed by the node")),
  forceSoleVoter: () => Promise.reject(new Error("runs never continue as a standalone node")),
};

function contextOfOne(segmentStarted: () => void): StreamContext {
  const usage = new Usage({ maxBytes: 0, nearLimit: () => {} });
  const recentBatches = new RecentBatches();
  const limits = defaultLimits;
  const useFeature = () => Promise.reject(new Error("runs use no gated feature"));
  return {
    logs: noLogs,
    limits,
    usage,
    recentBatches,
    producerShares: new ProducerShares({ monotonicMs: () => 0 }),
    ...withoutCatalogue,
    idOf: () => undefined,
    segmentStarted,
    useFeature,
    isStopped: false,
  };
}

/** The state that all streams of a process share. */
export interface ProcessServices {
  readonly retention: RetentionSchedule | undefined;
  readonly shared: SharedLimits;
}
