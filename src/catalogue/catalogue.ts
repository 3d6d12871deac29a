/**
 * The streams of a cluster, derived from the records of `_meta`. All nodes apply the same changes in the same order,
 * and so reach the same state. A change that is invalid at its position, such as creating a name that already exists,
 * has no effect on any node.
 * See also: how a node reacts to a change (`stream/local-streams.ts`).
 * @module
 */

import { IdRows } from "../base/id-rows.ts";
import { type BatchHeader, BatchKind, batchHeaderBytes } from "../model/batch.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { reservedNames } from "../model/fork.ts";
import { type CatalogueFacts, catalogueFacts, type StoredCatalogue, type StoredStream } from "../wire/catalogue.ts";
import type { CataloguePage, PageContents } from "../wire/catalogue-page.ts";
import type { GatedFeature } from "../wire/features.ts";
import { splitCreation } from "../wire/split-creation.ts";
import { applyChange, decodeMetaChange, type MetaChange } from "./change.ts";
import type { Entries } from "./change-kind.ts";
import { CatalogueEntries, type EntryFacts } from "./entries.ts";
import { IdMap, Reservations } from "./id-collections.ts";
import { Paging } from "./paging.ts";
import { PlacementIndex, type PlacementView } from "./placement.ts";

/** A change with its position in `_meta`. */
interface PositionedChange {
  readonly index: number;
  readonly micros: number;
  readonly change: MetaChange;
}

/** `change` is undefined if a newer version wrote a kind of change that this version doesn't know. */
type ReadChange = Omit<PositionedChange, "change"> & { readonly change: MetaChange | undefined };

/** The effect of a change. */
export type CatalogueEvent =
  | { readonly kind: "created"; readonly stream: StoredStream }
  /** The stream's entry changed, for example its nodes, or its deletion began. */
  | { readonly kind: "changed"; readonly stream: StoredStream; readonly before: StoredStream }
  | { readonly kind: "deleted"; readonly stream: StoredStream };

export type { EntryFacts };

/** Receives a slice of events. The catalogue has their effects, and no later ones. */
export type Publish = (events: readonly CatalogueEvent[]) => void;

/** A slice ends with the change that brings it to this many events. */
const sliceEvents = 1024;

/** A checkpoint or a page: all entries that the checkpoint has from `startId` on, and below `endId`. */
interface Part extends PageContents {
  readonly index: number;
  readonly startId: number;
  readonly endId: number;
  readonly isLast: boolean;
}

const noEnd = Number.POSITIVE_INFINITY;

/** The view for other layers: the facts (policy, tokens, voters, features), the placement, and the streams. */
export interface CatalogueView
  extends Readonly<
    Pick<
      Catalogue,
      | "end"
      | "facts"
      | "latestFacts"
      | "uses"
      | "has"
      | "isRestoring"
      | "paging"
      | "pagesWritten"
      | "size"
      | "memoryBytes"
      | "stream"
      | "streams"
      | "nodesOf"
      | "idOf"
      | "peek"
      | "scan"
      | "newestFirst"
      | "byName"
      | "countNames"
    >
  > {
  readonly placement: PlacementView;
  readonly paused: ReadonlyMap<number, string>;
}

export class Catalogue {
  /**
   * All changes below this index are included, so a lower id without an entry was deleted. While a checkpoint is being
   * restored, the facts and some entries are newer.
   */
  end = 0;
  facts: CatalogueFacts;
  readonly placement = new PlacementIndex();
  readonly #entries = new CatalogueEntries();
  readonly #paused = new IdRows();
  /** The names of the streams whose retention is paused, by id. */
  readonly paused: ReadonlyMap<number, string> = new IdMap(this.#paused, (id) => this.#entries.nameOf(id) ?? "");
  readonly #reservations = new Reservations();
  /** In log order. */
  #uncommitted: ReadChange[] = [];
  #paging = new Paging(0, false);
  /** Set until a checkpoint is merged into the entries. `parts` have arrived since the last `commit`. */
  #restoring: { readonly index: number; parts: Part[] } | undefined;
  /** Since the node's start. */
  pagesWritten = 0;

  /** @param end The index after the checkpoint. */
  constructor(stored: StoredCatalogue, end: number) {
    this.facts = catalogueFacts(stored);
    this.restore(stored, end);
    this.commit(end, () => {});
  }

  /** Whether the entries are a mix of two states, because a checkpoint is being merged into them. */
  get isRestoring(): boolean {
    return this.#restoring !== undefined;
  }

  /** Whether the log lacks pages of the checkpoint that this catalogue was restored from. Changes wait meanwhile. */
  get lacksPages(): boolean {
    return this.#restoring !== undefined && this.#restoring.index === this.#paging.latest.due?.checkpointIndex;
  }

  /** The newest checkpoint of the log, and its pages. */
  get paging(): Readonly<Pick<Paging, "latest" | "entryChanges">> {
    return this.#paging;
  }

  /** Whether the cluster has used a feature. */
  uses(feature: GatedFeature): boolean {
    return this.facts.features.includes(feature);
  }

  /** The number of entries. */
  get size(): number {
    return this.#entries.size;
  }

  /** An estimate for the entries and the index of their names. */
  get memoryBytes(): number {
    return this.#entries.memoryBytes;
  }

  /** An upper bound for the size of the entries, in a checkpoint or in its pages. */
  get entryBytes(): number {
    return this.uses("many_streams") ? this.#entries.compactBytes : this.#entries.plainBytes;
  }

  /** An upper bound for the size of all stream entries, defaults and quotas in a checkpoint, without its pages. */
  get streamBytes(): number {
    const entryBytes = this.uses("packed_streams") ? 0 : this.entryBytes;
    return entryBytes + (this.facts.defaults.size + this.facts.quotas.length) * defaultsMaxBytes;
  }

  has(id: number): boolean {
    return this.#entries.has(id);
  }

  /** In the order of their ids. Each call of this method or of `stream` decodes new objects. */
  streams(): Iterable<StoredStream> {
    return this.#entries.values();
  }

  stream(id: number): StoredStream | undefined {
    return this.#entries.get(id);
  }

  idOf(name: string): number | undefined {
    return this.#entries.names.idOf(name);
  }

  /** Cheaper than `stream`. */
  peek(id: number): EntryFacts | undefined {
    return this.#entries.peek(id);
  }

  /** The entries from `startId` on, in the order of their ids. The catalogue may change between two of them. */
  scan(startId = 0): Iterable<EntryFacts> {
    return this.#entries.scan(startId);
  }

  /** Like `scan`, but downwards from below `endId`. */
  newestFirst(endId: number): Iterable<EntryFacts> {
    return this.#entries.newestFirst(endId);
  }

  /** Like `scan`, but from the name `start` on, in the order of the names. It may miss entries that are added meanwhile. */
  *byName(start: string): Iterable<EntryFacts> {
    for (const id of this.#entries.names.idsFrom(start)) {
      const entry = this.peek(id);
      if (entry) yield entry;
    }
  }

  /** The number of entries whose names begin with a prefix. It visits none of them. */
  countNames(prefix: string): number {
    return this.#entries.names.count(prefix, `${prefix}\x7f`);
  }

  /**
   * The nodes that hold a stream, the preferred leader first. Empty if it is unknown, or has no placement. Equal
   * placements of existing streams are the same array.
   */
  nodesOf(id: number): readonly string[] {
    return this.peek(id)?.nodes ?? [];
  }

  /** The ids of the forks that descend from a stream of this name and reserve it, drafts included. */
  *descendantsOf(name: string): Iterable<number> {
    for (const id of this.#reservations.candidates(name))
      if (reservedNames(this.peek(id)?.fork).includes(name)) yield id;
  }

  /** Like `facts`, but with the uncommitted changes of one kind. This node may not know yet that they are committed. */
  latestFacts(kind: MetaChange["kind"]): CatalogueFacts {
    return this.#preview(this.#uncommitted.filter(({ change }) => change?.kind === kind)).facts;
  }

  /** Whether an uncommitted change deletes the stream. */
  hasUncommittedDeletion(id: number): boolean {
    return this.#uncommitted.some(({ change }) => change?.kind === "deleted" && change.id === id);
  }

  /** Whether a recovery has given up copies of the stream, or an uncommitted change does so. */
  mayBeRecovered(id: number): boolean {
    const recovers = ({ change }: ReadChange) =>
      change?.kind === "placed" && change.placements.some((placed) => placed.id === id && placed.soleVoter);
    return this.peek(id)?.soleVoter !== undefined || this.#uncommitted.some(recovers);
  }

  /** The names that uncommitted changes create. */
  uncommittedNames(): string[] {
    return this.#uncommitted
      .map(({ change }) => change)
      .filter((change) => change?.kind === "created")
      .map(({ creation }) => creation.name);
  }

  /** Adds a batch of `_meta` that is not committed yet. Returns its change. */
  addBatch({ kind, index, appendTimeMicros }: BatchHeader, payload: Uint8Array): MetaChange | undefined {
    if (kind === BatchKind.checkpoint) this.#paging.addCheckpoint(index, this.#isNextPaged);
    if (kind !== BatchKind.records) return undefined;
    const change = decodeMetaChange(payload);
    if (change?.kind !== "page") this.add({ change, index, micros: appendTimeMicros });
    else if (this.#paging.addPage(index, change, batchHeaderBytes + payload.length)) this.#addPage(index, change);
    return change;
  }

  #addPage(index: number, { start, end, contents }: CataloguePage): void {
    if (this.#restoring?.index !== start.checkpointIndex) return;
    const toId = (id = noEnd) => (id < start.checkpointIndex ? id : noEnd);
    this.#restoring.parts.push({ index, startId: toId(start.id), endId: toId(end?.id), isLast: !end, ...contents() });
  }

  /** Adds a change that is not committed yet. */
  add(change: ReadChange): void {
    this.#uncommitted.push(change);
  }

  /**
   * Continues from a committed checkpoint that has replaced the log. The changes in between are unknown, so `commit`
   * reports the entries that differ, as their pages arrive.
   */
  restore(stored: StoredCatalogue, end: number): void {
    const [index, isPaged] = [end - 1, stored.isPaged === true];
    this.facts = catalogueFacts(stored);
    this.#uncommitted = [];
    this.#paging = new Paging(index, isPaged);
    // Uses up the order of an incomplete checkpoint, which this one's pages don't continue.
    if (this.size > 0) this.#entries.indexNames();
    const streams = stored.streams.toSorted((a, b) => a.id - b.id);
    const whole = { index, startId: 0, endId: noEnd, isLast: true, streams, nameOrder: [] };
    this.#restoring = { index, parts: isPaged ? [] : [whole] };
  }

  /**
   * Applies the changes below `end`, which are committed, and returns their events.
   * @param publish If given, it gets the events in slices, and only the last slice is returned.
   * @throws {DataFolderError} A newer version wrote one of them.
   */
  commit(end: number, publish?: Publish): CatalogueEvent[] {
    const events: CatalogueEvent[] = [];
    const mayEndSlice = () => {
      if (publish && events.length >= sliceEvents) publish(events.splice(0));
    };
    for (const event of this.#mergeParts()) {
      events.push(event);
      mayEndSlice();
    }
    // rule end-awaits-pages: a stream whose page is missing would count as deleted, and lose its log
    if (this.#restoring) return events;
    const entries: Entries = {
      get: (id) => this.stream(id),
      hasName: (name) => this.idOf(name) !== undefined,
      put: (stream) => {
        this.#paging.beforeChange(stream.id, this.#entries);
        events.push(this.#put(stream).event);
      },
      remove: (id) => {
        this.#paging.beforeChange(id, this.#entries);
        events.push(...this.#remove(id));
      },
      pollFactor: (id) => this.placement.mark(id),
    };
    while ((this.#uncommitted[0]?.index ?? end) < end) {
      let applied = 0;
      try {
        for (const next of this.#uncommitted) {
          if (next.index >= end || (publish && events.length >= sliceEvents)) break;
          const { change, index, micros } = requireKnown(next);
          this.#paging.commit(index);
          this.facts = applyChange(change, { facts: this.facts, entries, index, micros });
          this.end = Math.max(this.end, index + 1);
          applied += 1;
        }
      } finally {
        this.#uncommitted.splice(0, applied);
      }
      mayEndSlice();
    }
    this.#paging.commit(end);
    this.end = Math.max(this.end, end);
    return events;
  }

  /** State for a checkpoint at the end of the log: it includes uncommitted changes. */
  checkpoint(): StoredCatalogue {
    if (!this.#isNextPaged) return this.snapshot();
    return { ...this.#preview(this.#uncommitted).facts, streams: [], isPaged: true };
  }

  get #isNextPaged(): boolean {
    // rule pages-need-the-gate: an older node would find no streams in the checkpoint, and remove their logs
    return this.latestFacts("featureUsed").features.includes("packed_streams");
  }

  /** The page that the leader must append next, if any. */
  nextPage(maxBytes: number): CataloguePage | undefined {
    return this.#restoring ? undefined : this.#paging.nextPage(this.#entries, maxBytes);
  }

  /** Like `checkpoint`, but always with an object for each entry. */
  snapshot(): StoredCatalogue {
    const { facts, changed } = this.#preview(this.#uncommitted);
    const streams = [...this.streams()].filter(({ id }) => !changed.has(id));
    for (const stream of changed.values()) if (stream) streams.push(stream);
    return { ...facts, streams: streams.sort((a, b) => a.id - b.id) };
  }

  /** Discards the uncommitted changes from `index` on. */
  truncate(index: number): void {
    while ((this.#uncommitted.at(-1)?.index ?? -1) >= index) this.#uncommitted.pop();
    this.#paging.truncate(index);
    if (this.#restoring) this.#restoring.parts = this.#restoring.parts.filter((part) => part.index < index);
    // Another leader's pages may have ids that the truncated ones lacked.
    this.#entries.nameOrder = [];
  }

  /**
   * Applies changes beside the committed state, because a copy of 100,000 entries would delay every checkpoint.
   * `changed` has the affected entries, and undefined for a deleted one.
   */
  #preview(changes: readonly ReadChange[]): { facts: CatalogueFacts; changed: Map<number, StoredStream | undefined> } {
    const changed = new Map<number, StoredStream | undefined>();
    const idsByName = new Map<string, number>();
    const entries: Entries = {
      get: (id) => (changed.has(id) ? changed.get(id) : this.stream(id)),
      hasName: (name) => entries.get(idsByName.get(name) ?? this.idOf(name) ?? -1) !== undefined,
      put(stream) {
        changed.set(stream.id, { ...stream, creation: splitCreation(stream.creation) });
        idsByName.set(stream.creation.name, stream.id);
      },
      remove: (id) => changed.set(id, undefined),
    };
    let { facts } = this;
    for (const { change, index, micros } of changes.map(requireKnown))
      facts = applyChange(change, { facts, entries, index, micros });
    return { facts, changed };
  }

  /** Yields each event right after its effect. */
  *#mergeParts(): Iterable<CatalogueEvent> {
    const entries = this.#entries;
    const { index = 0, parts = [] } = this.#restoring ?? {};
    for (const part of parts.splice(0)) {
      yield* this.#merge(part);
      if (!entries.hasNameIndex) entries.nameOrder.push(part.nameOrder);
      if (!part.isLast) continue;
      entries.indexNames();
      this.#restoring = undefined;
      this.end = index + 1;
    }
  }

  /** Makes the entries in a part's range equal to its own. */
  *#merge({ startId, endId, streams }: Part): Iterable<CatalogueEvent> {
    const entries = this.#entries;
    let at = 0;
    for (const id of entries.keys(startId)) {
      if (id >= endId) break;
      while ((streams[at]?.id ?? id) < id) at++;
      const kept = streams[at];
      if (kept?.id !== id || kept.creation.name !== entries.nameOf(id)) yield* this.#remove(id);
    }
    for (const stream of streams) {
      // A rebuilt catalogue may lack a newer stream of this name, which lies in the range of a later page.
      const holder = entries.hasNameIndex && !entries.has(stream.id) ? this.idOf(stream.creation.name) : undefined;
      if (holder !== undefined) yield* this.#remove(holder);
      const { event, isSame } = this.#put(stream);
      if (!isSame) yield event;
    }
  }

  #put(entry: StoredStream): { event: CatalogueEvent; isSame: boolean } {
    const { placement } = this;
    const { stream, before, isSame } = this.#entries.put(entry);
    if (before) this.#count(before, -1);
    this.#count(stream, 1);
    const wasMarked = before !== undefined && !before.hasInitialFactor;
    if (!stream.hasInitialFactor && !wasMarked) placement.mark(stream.id);
    if (stream.hasInitialFactor && wasMarked) placement.unmark(stream.id);
    const isPlaced = entry.nodes !== before?.nodes;
    if (isPlaced) placement.version += 1;
    if (before && (isPlaced || entry.soleVoter?.number !== before.soleVoter?.number)) placement.movesVersion += 1;
    return { event: before ? { kind: "changed", stream, before } : { kind: "created", stream }, isSame };
  }

  #remove(id: number): CatalogueEvent[] {
    const stream = this.#entries.remove(id);
    if (!stream) return [];
    this.#count(stream, -1);
    this.placement.version += 1;
    this.placement.unmark(id);
    return [{ kind: "deleted", stream }];
  }

  /** Adds a stream to the totals, or takes it out. */
  #count(stream: StoredStream, sign: 1 | -1): void {
    const { id, fork, isRetentionPaused } = stream;
    this.placement.count(stream, sign);
    if (isRetentionPaused && sign === 1) this.#paused.add(id);
    else if (isRetentionPaused) this.#paused.delete(id);
    if (fork) this.#reservations.count(id, reservedNames(fork), sign);
  }
}

function requireKnown({ change, ...position }: ReadChange): PositionedChange {
  if (change) return { change, ...position };
  throw unreadable(`its batch at index ${position.index} has a kind of change that this version doesn't know`);
}

/** The error for a catalogue that this version can't read. */
export function unreadable(why: string): DataFolderError {
  const hint = "Start the node with the version of tailrace that wrote the folder, or restore the folder from a backup";
  return new DataFolderError(`Cannot read the catalogue of streams in _meta: ${why}`, hint);
}

/** A prefix and a content type of 255 bytes each, and all other settings. A quota is smaller. */
const defaultsMaxBytes = 620;
