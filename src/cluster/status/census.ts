/**
 * Divides the streams for the status and the metrics. Dormant streams with the same placement and voters fare alike when
 * a node fails, so they are evaluated once for each class. The others must be visited one by one.
 * - A census of few streams is taken anew for each caller.
 * - Among many, one pass builds the classes. Changes of the catalogue, and replicas that wake or sleep, keep them current.
 *   A rare pass notices the rest, such as logs that were created but never woke.
 * @module
 */
import { every } from "../../base/every.ts";
import { type IdClass, IdClasses } from "../../base/id-classes.ts";
import { waitAtMost } from "../../base/sleep.ts";
import { inSlices } from "../../base/slices.ts";
import type { EntryFacts } from "../../catalogue/catalogue.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { isSystemName } from "../../model/stream-name.ts";
import { defaultThresholds } from "../../model/thresholds.ts";
import type { NodeId, ReplicaId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";

export interface CensusOptions {
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "catalogue" | "onChange">;
  readonly clock: Clock;
  /** Whether a pass would delay the node's start. */
  readonly isStarting: () => boolean;
}

/** Streams that are dormant here, or have no replica here. */
export interface IdleTraits {
  readonly nodes: readonly NodeId[];
  /** Undefined without a replica. */
  readonly voters: readonly ReplicaId[] | undefined;
  /** `placeholder`: a log that takes no part in replication, because its stream has moved away. */
  readonly copy: "voter" | "follower" | "placeholder" | "none";
}

/** Streams that are being deleted are left out. */
export interface Counted {
  /** Valid until the next `await`. */
  readonly idle: readonly IdClass<IdleTraits>[];
  /** The ids of the other streams, in ascending order. */
  readonly others: readonly number[];
  /** False during the first pass. */
  readonly isComplete: boolean;
}

/** Undefined for the class of the streams that must be visited one by one. */
type Classes = IdClasses<IdleTraits | undefined>;

const followEveryMs = 2_000;
/** A pass takes a microsecond or two for each stream. */
const pausePerStreamMs = 1;
const pauseMinMs = 60_000;
/** Callers wait for a first pass over this many streams. Among more, they wait only `waitMaxMs`. */
const awaitedStreamsMax = 200_000;
const waitMaxMs = 200;

export class Census {
  readonly #options: CensusOptions;
  /** The groups that may have woken or fallen asleep. */
  readonly #stepped: Set<number>;
  /** Undefined among few streams. */
  #classes: Classes | undefined;
  #isComplete = false;
  #pass: Promise<void> | undefined;
  #passAtMs = 0;
  readonly #timer: Timer;
  readonly #stopChanges: () => void;

  constructor(options: CensusOptions) {
    const { driver, streams, clock, isStarting } = options;
    this.#options = options;
    this.#stepped = driver.core.watchGroups();
    this.#stopChanges = streams.onChange((events) => {
      for (const { stream } of events) this.#changed(stream.id);
    });
    this.#timer = every(clock, followEveryMs, () => {
      this.#followSteps();
      if (this.#classes === undefined && !isStarting()) this.#passIfDue();
    });
  }

  stop(): void {
    this.#timer.cancel();
    this.#stopChanges();
    this.#classes = undefined;
  }

  /** Waits a moment for the first pass. */
  async ready(): Promise<void> {
    const { streams, clock, isStarting } = this.#options;
    const isAwaited = streams.catalogue.size <= awaitedStreamsMax;
    if (isAwaited || !isStarting()) this.#passIfDue();
    if (this.#isComplete || this.#pass === undefined) return;
    await (isAwaited ? this.#pass : waitAtMost(clock, this.#pass, waitMaxMs));
  }

  take(): Counted {
    const { catalogue } = this.#options.streams;
    const hasFew = this.#hasFew();
    const classes: Classes = (hasFew ? undefined : this.#classes) ?? new IdClasses();
    if (hasFew) for (const entry of catalogue.scan()) this.#file(classes, entry);
    else {
      this.#followSteps();
      // No listener learns of a draft's changes.
      for (const id of othersIn(classes)) this.#changed(id);
    }
    const idle = [...classes].flatMap(({ traits, ids }) => (traits ? { traits, ids } : []));
    return { idle, others: othersIn(classes), isComplete: hasFew || this.#isComplete };
  }

  #hasFew(): boolean {
    const { driver, streams } = this.#options;
    return streams.catalogue.size <= defaultThresholds.fewStreamsMax || !driver.dormancy.isAllowed;
  }

  #passIfDue(): void {
    const { driver, streams, clock } = this.#options;
    if (this.#pass || this.#hasFew() || clock.monotonicMs() < this.#passAtMs) return;
    this.#classes ??= new IdClasses();
    const classes = this.#classes;
    this.#pass = inSlices(clock, streams.catalogue.scan(), (entry) => {
      this.#file(classes, entry);
      return classes === this.#classes;
    }).then(
      () => {
        this.#isComplete = true;
        this.#pass = undefined;
        this.#passAtMs = clock.monotonicMs() + Math.max(pauseMinMs, pausePerStreamMs * streams.catalogue.size);
      },
      (error: unknown) => driver.broken(error),
    );
  }

  #followSteps(): void {
    for (const id of this.#stepped) this.#changed(id);
    this.#stepped.clear();
  }

  #changed(id: number): void {
    const classes = this.#classes;
    // The first pass has yet to reach the higher ids.
    if (classes === undefined || (!this.#isComplete && id >= classes.endId)) return;
    const entry = this.#options.streams.catalogue.peek(id);
    if (entry) this.#file(classes, entry);
    else classes.delete(id);
  }

  #file(classes: Classes, entry: EntryFacts): void {
    const { id, nodes, isDeleting } = entry;
    const traits = isDeleting ? undefined : this.#idleTraitsOf(entry);
    if (isDeleting) classes.delete(id);
    else classes.set(id, traits ? `${nodes.join()} ${traits.voters?.join()} ${traits.copy}` : "", traits);
  }

  #idleTraitsOf(entry: EntryFacts): IdleTraits | undefined {
    const { driver } = this.#options;
    const { id, nodes, fork } = entry;
    if (!driver.dormancy.isAllowed || fork?.isDraft) return undefined;
    const replica = driver.peek(id);
    if (replica === undefined) {
      const log = driver.options.folder.peek(id);
      if (isSystemName(entry.name) || log?.corruption !== undefined) return undefined;
      if (log === undefined && isOnlyOn(driver.options.node, nodes)) return undefined;
      return { nodes, voters: undefined, copy: log ? "placeholder" : "none" };
    }
    if (!replica.isDormant) return undefined;
    const { voters, self } = replica;
    return { nodes, voters, copy: voters.includes(self) ? "voter" : "follower" };
  }
}

/** Whether no other node has a copy of a stream, and so could report that it lacks a leader. */
export function isOnlyOn(node: NodeId, placement: readonly NodeId[]): boolean {
  return placement.length === 1 && placement[0] === node;
}

function othersIn(classes: Classes): number[] {
  return [...([...classes].find(({ traits }) => traits === undefined)?.ids ?? [])];
}
