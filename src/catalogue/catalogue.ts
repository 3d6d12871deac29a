/**
 * The streams of a cluster, derived from the records of `_meta`. All nodes apply the same changes in the same order,
 * and so reach the same state. A change that is invalid at its position, such as creating a name that already exists,
 * has no effect on any node.
 * See also: how a node reacts to a change (`stream/local-streams.ts`).
 * @module
 */

import { DataFolderError } from "../model/disk-errors.ts";
import { reservedNames } from "../model/fork.ts";
import { type CatalogueFacts, catalogueFacts, type StoredCatalogue, type StoredStream } from "../wire/catalogue.ts";
import type { GatedFeature } from "../wire/features.ts";
import { splitCreation } from "../wire/split-creation.ts";
import { applyChange, type MetaChange } from "./change.ts";
import type { Entries } from "./change-kind.ts";
import { CatalogueEntries } from "./entries.ts";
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

/** An entry as a pass sees it. The object may be reused for the next entry, so a caller must not keep it. */
export interface EntryFacts extends Omit<StoredStream, "creation"> {
  /** Costs more than the other fields. */
  readonly name: string;
}

/** The view for other layers: the facts (policy, tokens, voters, features), the placement, and the streams. */
export interface CatalogueView
  extends Readonly<
    Pick<
      Catalogue,
      | "end"
      | "facts"
      | "latestFacts"
      | "uses"
      | "size"
      | "stream"
      | "streams"
      | "nodesOf"
      | "idOf"
      | "peek"
      | "scan"
      | "byName"
    >
  > {
  readonly placement: PlacementView;
  readonly paused: ReadonlyMap<number, string>;
}

export class Catalogue {
  /** All changes below this index are included. */
  end: number;
  facts: CatalogueFacts;
  readonly placement = new PlacementIndex();
  /** The names of the streams whose retention is paused, by id. */
  readonly paused = new Map<number, string>();
  readonly #entries = new CatalogueEntries();
  readonly #byId = new Map<number, StoredStream>();
  readonly #idsByName = new Map<string, number>();
  /** The ids of the forks that reserve a name. */
  readonly #descendants = new Map<string, Set<number>>();
  /** In log order. */
  readonly #uncommitted: ReadChange[] = [];

  constructor(stored: StoredCatalogue, end: number) {
    this.end = end;
    this.facts = catalogueFacts(stored);
    for (const stream of stored.streams.toSorted((a, b) => a.id - b.id)) this.#put(stream);
  }

  /** Whether the cluster has used a feature. */
  uses(feature: GatedFeature): boolean {
    return this.facts.features.includes(feature);
  }

  /** The number of entries. */
  get size(): number {
    return this.#byId.size;
  }

  /** An upper bound for the size of all stream entries, defaults and quotas in a checkpoint. */
  get streamBytes(): number {
    const entryBytes = this.uses("many_streams") ? this.#entries.compactBytes : this.#entries.plainBytes;
    return entryBytes + (this.facts.defaults.size + this.facts.quotas.length) * defaultsMaxBytes;
  }

  /** In the order of their ids. */
  streams(): Iterable<StoredStream> {
    return this.#byId.values();
  }

  stream(id: number): StoredStream | undefined {
    return this.#byId.get(id);
  }

  idOf(name: string): number | undefined {
    return this.#idsByName.get(name);
  }

  /** Cheaper than `stream`. The result is valid until the next call or `await`. */
  peek(id: number): EntryFacts | undefined {
    const stream = this.#byId.get(id);
    return stream && { ...stream, name: stream.creation.name };
  }

  /** The entries from `startId` on, in the order of their ids. The catalogue may change between two of them. */
  *scan(startId = 0): Iterable<EntryFacts> {
    for (const stream of this.#byId.values()) if (stream.id >= startId) yield { ...stream, name: stream.creation.name };
  }

  /** The entries from the name `start` on, in the order of their names, drafts included. The catalogue must not change meanwhile. */
  byName(start: string): Iterable<EntryFacts> {
    return [...this.scan()].filter(({ name }) => name >= start).sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** The nodes that hold a stream, the preferred leader first. Empty if it is unknown, or has no placement. */
  nodesOf(id: number): readonly string[] {
    return this.#byId.get(id)?.nodes ?? [];
  }

  /** The ids of the forks that descend from a stream of this name and reserve it, drafts included. */
  descendantsOf(name: string): Iterable<number> {
    return this.#descendants.get(name) ?? [];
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
    return this.#byId.get(id)?.soleVoter !== undefined || this.#uncommitted.some(recovers);
  }

  /** The names that uncommitted changes create. */
  uncommittedNames(): string[] {
    return this.#uncommitted
      .map(({ change }) => change)
      .filter((change) => change?.kind === "created")
      .map(({ creation }) => creation.name);
  }

  /** Adds a change that is not committed yet. */
  add(change: ReadChange): void {
    this.#uncommitted.push(change);
  }

  /**
   * Applies the changes below `end`, which are committed.
   * @throws {DataFolderError} A newer version wrote one of them.
   */
  commit(end: number): CatalogueEvent[] {
    const events: CatalogueEvent[] = [];
    const entries: Entries = {
      get: (id) => this.#byId.get(id),
      hasName: (name) => this.#idsByName.has(name),
      put: (stream) => events.push(this.#put(stream)),
      remove: (id) => events.push(...this.#remove(id)),
      pollFactor: (id) => this.placement.mark(id),
    };
    let applied = 0;
    try {
      for (const next of this.#uncommitted) {
        if (next.index >= end) break;
        const { change, index, micros } = requireKnown(next);
        this.facts = applyChange(change, { facts: this.facts, entries, index, micros });
        applied += 1;
      }
    } finally {
      this.#uncommitted.splice(0, applied);
    }
    this.end = Math.max(this.end, end);
    return events;
  }

  /** State for a checkpoint at the end of the log: it includes uncommitted changes. */
  snapshot(): StoredCatalogue {
    const { facts, changed } = this.#preview(this.#uncommitted);
    const streams = [...this.streams()].filter(({ id }) => !changed.has(id));
    for (const stream of changed.values()) if (stream) streams.push(stream);
    return { ...facts, streams: streams.sort((a, b) => a.id - b.id) };
  }

  /** Discards the uncommitted changes from `index` on. */
  truncate(index: number): void {
    while ((this.#uncommitted.at(-1)?.index ?? -1) >= index) this.#uncommitted.pop();
  }

  /**
   * Applies changes beside the committed state, because a copy of 100,000 entries would delay every checkpoint.
   * `changed` has the affected entries, and undefined for a deleted one.
   */
  #preview(changes: readonly ReadChange[]): { facts: CatalogueFacts; changed: Map<number, StoredStream | undefined> } {
    const changed = new Map<number, StoredStream | undefined>();
    const idsByName = new Map<string, number>();
    const entries: Entries = {
      get: (id) => (changed.has(id) ? changed : this.#byId).get(id),
      hasName: (name) => entries.get(idsByName.get(name) ?? this.#idsByName.get(name) ?? -1) !== undefined,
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

  #put(entry: StoredStream): CatalogueEvent {
    const before = this.#byId.get(entry.id);
    const stream = this.#entries.add(entry);
    if (before) {
      this.#entries.remove(before);
      this.#count(before, -1);
      if (entry.nodes !== before.nodes || entry.soleVoter !== before.soleVoter) this.placement.movesVersion += 1;
    } else {
      this.#idsByName.set(stream.creation.name, stream.id);
      if (!stream.hasInitialFactor) this.placement.mark(stream.id);
    }
    this.#byId.set(stream.id, stream);
    this.#count(stream, 1);
    if (entry.nodes !== before?.nodes) this.placement.version += 1;
    return eventOf(stream, before);
  }

  #remove(id: number): CatalogueEvent[] {
    const stream = this.#byId.get(id);
    if (!stream) return [];
    this.#byId.delete(id);
    this.#count(stream, -1);
    this.#entries.remove(stream);
    this.#idsByName.delete(stream.creation.name);
    this.placement.version += 1;
    this.placement.unmark(id);
    return [{ kind: "deleted", stream }];
  }

  /** Adds a stream to the totals, or takes it out. */
  #count(stream: StoredStream, sign: 1 | -1): void {
    this.placement.count(stream, sign);
    if (stream.isRetentionPaused && sign === 1) this.paused.set(stream.id, stream.creation.name);
    else if (stream.isRetentionPaused) this.paused.delete(stream.id);
    for (const name of reservedNames(stream.fork)) {
      const ids = this.#descendants.get(name) ?? new Set();
      if (sign === 1) ids.add(stream.id);
      else ids.delete(stream.id);
      if (ids.size === 0) this.#descendants.delete(name);
      else this.#descendants.set(name, ids);
    }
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

/** Returns the events that lead from one state of the catalogue to another. */
export function differences(before: Catalogue, after: Catalogue): CatalogueEvent[] {
  const events: CatalogueEvent[] = [];
  for (const stream of before.streams()) {
    if (!after.stream(stream.id)) events.push({ kind: "deleted", stream });
  }
  for (const stream of after.streams()) events.push(eventOf(stream, before.stream(stream.id)));
  return events;
}

function eventOf(stream: StoredStream, before: StoredStream | undefined): CatalogueEvent {
  return before ? { kind: "changed", stream, before } : { kind: "created", stream };
}

/** A prefix and a content type of 255 bytes each, and all other settings. A quota is smaller. */
const defaultsMaxBytes = 620;
