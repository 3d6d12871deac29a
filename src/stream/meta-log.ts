/**
 * `_meta`, the log that stores the changes of the catalogue. The catalogue is its state machine, so concurrent changes
 * take effect in log order.
 * @module
 */

import { present } from "../base/assert.ts";
import { Catalogue, type CatalogueEvent, unreadable } from "../catalogue/catalogue.ts";
import { decodeMetaChange, encodeMetaChange, kindOf, type MetaChange } from "../catalogue/change.ts";
import type { DeletedExtent } from "../catalogue/change-kinds.ts";
import { type BatchHeader, BatchKind, type StoredBatch } from "../model/batch.ts";
import { DataFolderError, NoSpaceError } from "../model/disk-errors.ts";
import type { Limits } from "../model/limits.ts";
import { metaGroup, metaName } from "../model/stream-name.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { defaultThresholds, type Thresholds } from "../model/thresholds.ts";
import type { Replica } from "../replica/replica.ts";
import { isExpectedError } from "../replica/replica-errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { emptyState, type GroupMachine, type GroupState } from "../replica/types.ts";
import { type ChosenVoters, noneChosen } from "../wire/catalogue.ts";
import type { CheckpointState } from "../wire/checkpoint.ts";
import { factsIn } from "../wire/control-kinds.ts";
import { builtInSettings } from "./settings.ts";
import { orDiskFull } from "./stream-errors.ts";

export { metaGroup, metaName };

const readMaxBytes = 256 << 10;
const catalogueCopiesPerSegment = 3;
/** A start replays the changes of a segment. Beside pages, these two limits keep that to about two seconds. */
const segmentStepsMax = 8;
const entryChangesMax = 400_000;

/** Supplies the values that are needed to create `_meta`, when a node starts for the first time. */
export interface FirstStart {
  /** 16 random bytes. */
  readonly clusterId: () => Uint8Array;
  readonly nowMicros: () => number;
  /** See `StoredCatalogue`. */
  readonly creatorLevel?: string;
}

/** The deletion of a stream, at this index of `_meta`. */
export interface Deletion {
  readonly index: number;
  readonly streamId: number;
  readonly extent: DeletedExtent | undefined;
}

/** Receives the changes of the catalogue. */
export interface MetaListener {
  /** Changes were committed, in this order. Also called, without events, when the latest policy may have changed. */
  changed(events: readonly CatalogueEvent[]): void;
  /** An earlier segment may no longer be needed. */
  segmentStarted(): void;
  /** The catalogue can't be read or continued now, as without file handles or space. Call `retry` after a delay. */
  delayed(retry: () => void): void;
  /** Changes to the catalogue can't be applied, and the node must exit. */
  broken(error: unknown): void;
}

export class MetaLog {
  readonly replica: Replica;
  /** Append time of the oldest stored batch. */
  readonly createdMicros: number;
  readonly #machine: MetaMachine;
  readonly #limits: Limits;
  readonly #pageMaxBytes: number;
  #isWritingPages = false;
  /** Admitted requests that are not committed yet. */
  readonly #pending = new Set<MetaChange>();
  /** Resolves when the latest `chooseVoters` call has finished. */
  #lastChoice: Promise<unknown> = Promise.resolve();
  #listener: MetaListener | undefined;
  readonly #waiting = new Set<() => void>();
  #stop: () => void = () => {};

  private constructor(
    replica: Replica,
    machine: MetaMachine,
    { createdMicros, limits, pageMaxBytes }: { createdMicros: number; limits: Limits; pageMaxBytes: number },
  ) {
    this.#limits = limits;
    this.#pageMaxBytes = pageMaxBytes;
    this.replica = replica;
    this.createdMicros = createdMicros;
    this.#machine = machine;
  }

  /**
   * Opens `_meta`; creates it if the folder has no groups. In a cluster, the catalogue may still lack pages. Its `end` is
   * then 0, so the node removes nothing, and doesn't catch up before they have arrived.
   * @throws {DataFolderError} `_meta` is missing or corrupt, or was written by a newer version.
   */
  static async open(
    replicas: Replicas,
    first: FirstStart & { readonly thresholds?: Thresholds | undefined },
    limits: Limits,
  ): Promise<MetaLog> {
    const { pageMaxBytes, metaSegmentBytes } = first.thresholds ?? defaultThresholds;
    const machine = new MetaMachine(metaSegmentBytes);
    const replica =
      replicas.open({ id: metaGroup, nodes: [] }, machine) ?? (await createMeta(replicas, machine, first));
    await replica.ready();
    const { index } = replica.storage.base;
    const [base] = await replica.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 }).finally(() => {
      // A standalone node loads a log only up to its corruption. Later streams would count as deleted, and be removed.
      const corruption = replica.storage.corruption ?? replica.loadError?.why;
      if (replicas.isStandalone && corruption !== undefined) throw corruptCatalogue(corruption);
    });
    // rule standalone-needs-all-pages: it removes every log that its catalogue doesn't list
    if (replicas.isStandalone && machine.lacksPages) throw corruptCatalogue(missingPages);
    return new MetaLog(replica, machine, { createdMicros: base?.appendTimeMicros ?? 0, limits, pageMaxBytes });
  }

  /** The committed catalogue. */
  get catalogue(): Catalogue {
    return this.#machine.catalogue;
  }

  /** State of `_meta` as a stream. */
  get state(): GroupState {
    return this.#machine.state;
  }

  /** Calls `listener` for all changes from now on. */
  follow(listener: MetaListener): void {
    this.#listener = listener;
    this.#machine.listener = {
      changed: (events) => this.#changed(events),
      segmentStarted: () => listener.segmentStarted(),
      broken: (error) => listener.broken(error),
    };
    const stops = [this.replica.onCommit(() => this.#load()), this.replica.onLeadership(() => this.#continuePages())];
    this.#stop = () => {
      for (const stop of stops) stop();
    };
    this.#load();
    this.#continuePages();
  }

  stop(): void {
    this.#stop();
    this.#machine.listener = undefined;
    this.#listener = undefined;
  }

  /**
   * Appends a change; resolves with its index when it is committed. A change that is invalid at its position in the
   * log, such as creating a name that exists, is committed but has no effect.
   * @throws {NotLeaderError} This node doesn't lead the catalogue. `ClusterView.propose` finds the node that does.
   */
  async append(change: MetaChange): Promise<number> {
    const { request } = kindOf(change);
    if (request === undefined) return await this.#append(change);
    const { facts, streamBytes } = this.catalogue;
    const pending = [...this.#pending].filter(({ kind }) => kind === change.kind);
    request.admit?.(change, { facts, streamBytes, pending, limits: this.#limits });
    this.#pending.add(change);
    try {
      const index = await orDiskFull(this.#append(change), request.action(change));
      request.confirm?.(change, this.catalogue.facts);
      return index;
    } finally {
      this.#pending.delete(change);
    }
  }

  /** Changes the chosen voters, after all earlier changes. Throws like `append`. */
  async chooseVoters(change: (chosen: ChosenVoters) => ChosenVoters): Promise<void> {
    const choice = this.#lastChoice.then(() =>
      this.append({ kind: "chosen", ...change(this.catalogue.latestFacts("chosen").chosen) }),
    );
    this.#lastChoice = choice.catch(() => {});
    await choice;
  }

  async #append(change: MetaChange): Promise<number> {
    const { index } = await this.replica.append({
      kind: BatchKind.records,
      payload: encodeMetaChange(change),
      recordCount: 1,
      freesSpace: kindOf(change).isAcceptedWhenFull === true,
    });
    await this.reached(index + 1);
    return index;
  }

  /** Resolves once all changes below an index are in the catalogue. */
  async reached(end: number): Promise<void> {
    while (this.catalogue.end < end) {
      await new Promise<void>((resolve) => {
        this.#waiting.add(resolve);
        this.#load();
      });
    }
  }

  /** The deletions among `batches(startIndex)`. */
  async deletions(startIndex: number): Promise<Deletion[]> {
    // Around a leader change, a stream can be deleted twice.
    const found = new Map<number, Deletion>();
    for await (const { kind, index, payload } of this.batches(startIndex)) {
      const change = kind === BatchKind.records ? decodeMetaChange(payload) : undefined;
      if (change?.kind === "deleted" && !found.has(change.id))
        found.set(change.id, { extent: change.extent, index, streamId: change.id });
    }
    return [...found.values()];
  }

  /** Reads from `startIndex` to the catalogue's end as of the first read. Skips the trimmed part of the log. */
  async *batches(startIndex: number): AsyncIterable<StoredBatch> {
    const { replica } = this;
    const belowIndex = this.catalogue.end;
    for (let next = startIndex; Math.max(next, replica.storage.base.index) < belowIndex;) {
      const from = { index: Math.max(next, replica.storage.base.index) };
      const batches = await replica.read({ from, belowIndex, maxBytes: readMaxBytes });
      yield* batches;
      next = present(batches.at(-1), "committed batches can be read").index + 1;
    }
  }

  /** Loads the catalogue if it is not loaded, as happens after the log was replaced by a checkpoint. */
  #load(): void {
    this.replica.ready()?.catch((error: unknown) => {
      if (error instanceof NoSpaceError) this.#listener?.delayed(() => this.#load());
      else this.#listener?.broken(error);
    });
  }

  /** Completes the newest checkpoint, if this node leads. */
  #continuePages(): void {
    if (this.#isWritingPages || !this.#machine.isPaging || !this.replica.hasAllCommitted) return;
    this.#isWritingPages = true;
    this.#writePages().catch((error: unknown) => {
      if (!isExpectedError(error)) return this.#listener?.broken(error);
      this.#listener?.delayed(() => {
        this.#isWritingPages = false;
        this.#continuePages();
      });
    });
  }

  async #writePages(): Promise<void> {
    // Even without a load this waits, so that no page is appended from within a callback of the log.
    await this.replica.ready();
    while (this.#listener && this.replica.isLoaded && this.replica.hasAllCommitted) {
      // A majority has these pages, so only a forced vote can have elected this replica.
      if (this.catalogue.lacksPages) return this.#listener.broken(corruptCatalogue(missingPages));
      const page = this.catalogue.nextPage(this.#pageMaxBytes);
      if (page === undefined) break;
      await this.#append({ kind: "page", ...page });
      this.catalogue.pagesWritten += 1;
    }
    this.#isWritingPages = false;
  }

  #changed(events: readonly CatalogueEvent[]): void {
    this.#listener?.changed(events);
    this.#continuePages();
    for (const wake of [...this.#waiting]) {
      this.#waiting.delete(wake);
      wake();
    }
  }
}

const missingPages = "its only checkpoint lacks pages";

export function corruptCatalogue(corruption: string): DataFolderError {
  return new DataFolderError(
    `The list of streams is corrupt in this data folder: ${corruption}`,
    'Copy the folder, then run "tailrace repair" on it: that keeps the records of the streams. If the node belongs to a cluster with other voters, start it with --peer-listen and --seeds instead',
  );
}

/** The catalogue as the state machine of `_meta`. */
class MetaMachine implements GroupMachine {
  readonly needsRecords = true;
  readonly logStart = 0;
  listener: Omit<MetaListener, "delayed"> | undefined;
  #state: GroupState | undefined;
  #catalogue: Catalogue | undefined;
  #settings: VersionedSettings | undefined;
  readonly #stepBytes: number;

  /** @param stepBytes See `Thresholds.metaSegmentBytes`. */
  constructor(stepBytes: number) {
    this.#stepBytes = stepBytes;
  }

  get catalogue(): Catalogue {
    return present(this.#catalogue, "_meta is loaded before it is used");
  }

  get state(): GroupState {
    return present(this.#state, "_meta is loaded before it is used");
  }

  get lacksPages(): boolean {
    return this.#catalogue?.lacksPages === true;
  }

  get isPaging(): boolean {
    return this.#catalogue?.paging.latest.due !== undefined;
  }

  /**
   * A joining node replays the two newest segments, so they are kept small. But each begins with the whole catalogue,
   * which should remain a small part of it.
   */
  get settings(): VersionedSettings {
    const { settings } = this.state;
    const { entryBytes, streamBytes, paging } = this.catalogue;
    const { pageBytes } = paging.latest;
    const stepsFor = (bytes: number) => 1 + Math.floor((catalogueCopiesPerSegment * bytes) / this.#stepBytes);
    const steps = pageBytes === 0 ? stepsFor(streamBytes) : Math.min(stepsFor(entryBytes), segmentStepsMax);
    const isLong = pageBytes > 0 && paging.entryChanges >= entryChangesMax;
    const segmentMaxBytes = pageBytes + (isLong ? 0 : Math.min(steps * this.#stepBytes, settings.segmentMaxBytes));
    // The replica detects a change by the object's identity.
    if (this.#settings?.segmentMaxBytes !== segmentMaxBytes) this.#settings = { ...settings, segmentMaxBytes };
    return this.#settings;
  }

  /**
   * If a checkpoint has replaced the log, the individual changes are not available. The listener then gets the
   * differences between the old and the new catalogue.
   */
  restore(checkpoint: CheckpointState, index: number): void {
    const { name, catalogue } = checkpoint;
    if (catalogue === undefined)
      throw unreadable(`its checkpoint at index ${index} has no catalogue that this version can read`);
    this.#state = { name, ...factsIn(checkpoint), producers: [] };
    if (this.#catalogue && this.listener) this.#catalogue.restore(catalogue, index + 1);
    else this.#catalogue = new Catalogue(catalogue, index + 1);
  }

  admit(): undefined {}

  apply(batch: BatchHeader, payload: Uint8Array): void {
    if (this.catalogue.addBatch(batch, payload)?.kind === "policySet") this.listener?.changed([]);
    // Among many streams, a round of retention can take longer than several of these segments.
    if (batch.kind === BatchKind.checkpoint && this.isPaging) this.listener?.segmentStarted();
  }

  truncate(index: number): void {
    this.catalogue.truncate(index);
    this.listener?.changed([]);
  }

  committed(index: number): void {
    try {
      const publish = (events: readonly CatalogueEvent[]) => this.listener?.changed(events);
      publish(this.#catalogue?.commit(index, publish) ?? []);
    } catch (error) {
      if (!this.listener) throw error;
      this.listener.broken(error);
    }
  }

  snapshot(): GroupState {
    return { ...this.state, catalogue: this.catalogue.checkpoint() };
  }
}

async function createMeta(
  replicas: Replicas,
  machine: GroupMachine,
  { clusterId, nowMicros, creatorLevel }: FirstStart,
): Promise<Replica> {
  for (const group of replicas.groups())
    throw unreadable(`the data folder has a log for group ${group}, but none for ${metaName} (group 0)`);
  const state: GroupState = {
    name: metaName,
    settings: { version: 1, ...builtInSettings },
    ...emptyState,
    catalogue: { clusterId: clusterId(), streams: [], chosen: noneChosen, ...(creatorLevel && { creatorLevel }) },
  };
  const { creation } = replicas.describeNew(state, 0);
  const { replica, made } = replicas.create({ group: metaGroup, creation, appendTimeMicros: nowMicros() }, machine);
  await made;
  return replica;
}
