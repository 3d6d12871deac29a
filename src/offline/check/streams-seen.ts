import {
  applyChange,
  decodeMetaChange,
  kindOf,
  type MetaChange,
  salvagedEntry,
  salvagedFacts,
} from "../../catalogue/change.ts";
import type { Entries } from "../../catalogue/change-kind.ts";
import { CatalogueEntries } from "../../catalogue/entries.ts";
import { BatchKind, closeReasonOf, type StoredBatch } from "../../model/batch.ts";
import { lifetimeOf } from "../../model/lifetime.ts";
import { metaGroup } from "../../model/stream-name.ts";
import { settingsInUse, type VersionedSettings } from "../../model/stream-settings.ts";
import { type CatalogueFacts, catalogueFacts, noneChosen, type StoredStream } from "../../wire/catalogue.ts";
import { type CataloguePage, firstPosition, type PagePosition, startsAt } from "../../wire/catalogue-page.ts";
import { checkpointPrefixBytes, decodeCheckpoint, decodeVoters, type StoredReplica } from "../../wire/checkpoint.ts";
import {
  archiveFeature,
  featuresOf,
  featuresOfClose,
  type GatedFeature,
  gatedFeature,
  lifecycle,
  snapshotsFeature,
} from "../../wire/features.ts";
import { FactsSeen } from "./facts-seen.ts";

export { metaGroup };

/** Defaults for the fields that only the catalogue stores. Used for a stream that is known only from its own log. */
const catalogueOnly = { nodes: [], isDeleting: false } as const;

interface SeenChange {
  readonly change: MetaChange;
  readonly index: number;
  readonly micros: number;
}

/** A checkpoint whose pages are being read. */
interface Paged {
  /** The start of the next page. Undefined after a gap. */
  due: PagePosition | undefined;
  /** The changes since the checkpoint. They apply to entries whose page may still follow. */
  readonly changes: SeenChange[];
}

/** Collects the streams of a folder from the batches that it visits. */
export class StreamsSeen {
  /** The entries that a node has after the intact prefix of the catalogue's log. */
  catalogue = new CatalogueEntries();
  /** `catalogue` is incomplete, so a stream that it doesn't list may still exist. */
  lacksPages = false;
  /**
   * The streams that `catalogue` lacks, or that have changed since: from their own checkpoints, or from any valid batch
   * of the catalogue's log, even after a gap.
   */
  readonly #others = new CatalogueEntries();
  /** The index after the last batch of the catalogue's log, unless that followed a gap. */
  #connectedEnd: number | undefined;
  /** The index of the newest checkpoint of that log. */
  #checkpointIndex = -1;
  #paged: Paged | undefined;
  /** Streams whose deletion was seen. Ids are never reused. */
  readonly deleted = new Set<number>();
  /** For each stream, the index of its last change after a gap in the catalogue. Id 0 stands for the defaults and quotas. */
  readonly laterChanges = new Map<number, number>();
  /** The index after the catalogue's last valid change, except for pages and reports of its uptime. */
  changedEnd = 0;
  /** Streams whose close is in the intact prefix of their log. */
  readonly closed = new Set<number>();
  /** Streams whose close comes after a corrupt batch. */
  readonly closedInLoss = new Set<number>();
  /** After all valid batches of the catalogue's log. The ids are empty until a checkpoint is found. */
  facts: CatalogueFacts = catalogueFacts({ clusterId: new Uint8Array(0), streams: [], chosen: noneChosen });
  /** The catalogue's own stream settings, from the last checkpoint of its log. */
  settings: VersionedSettings | undefined;
  /** The last voters of the catalogue's log. */
  voters: readonly StoredReplica[] = [];
  /** The gated features that the catalogue lists, or that a batch needs. */
  readonly features = new Set<GatedFeature>();
  /** The archive and the snapshot of each stream, according to the intact prefix of its log. */
  readonly streamFacts = new Map<number, FactsSeen>();

  /** Undefined if it is lost. */
  get clusterId(): Uint8Array | undefined {
    return this.facts.clusterId.length === 0 ? undefined : this.facts.clusterId;
  }

  /** Undefined if the cluster has never used an archive, or if its id is lost. */
  get archiveId(): Uint8Array | undefined {
    if (this.facts.archiveId?.length) return this.facts.archiveId;
    // The first use is lost. It gave the archive the cluster's id.
    return this.features.has(archiveFeature) ? this.clusterId : undefined;
  }

  /** The facts of a rebuilt catalogue. */
  get salvaged(): CatalogueFacts {
    return salvagedFacts({ ...this.facts, archiveId: this.archiveId, features: [...this.features] });
  }

  /**
   * The batches of each stream must be visited in order. `endCatalogue` must follow those of the catalogue.
   * @param isConnected All earlier batches of the log are intact.
   */
  visit(batch: StoredBatch, isConnected: boolean): void {
    this.noteFeatures(batch);
    if (closeReasonOf(batch)) (isConnected ? this.closed : this.closedInLoss).add(batch.group);
    try {
      if (isConnected && batch.recordCount === 0 && batch.group !== metaGroup) this.#factsOf(batch.group).visit(batch);
      if (batch.kind === BatchKind.checkpoint) this.#checkpoint(batch, isConnected);
      else if (batch.group !== metaGroup) return;
      else if (batch.kind === BatchKind.records) this.#record(batch, isConnected);
      else if (batch.kind === BatchKind.voters) this.voters = decodeVoters(batch.payload);
    } catch {
      // This version can't decode the batch, so no stream can be learned from it. The batch's bytes are checked
      // elsewhere.
    } finally {
      if (batch.group === metaGroup) this.#connectedEnd = isConnected ? batch.index + 1 : undefined;
    }
  }

  /** Applies the changes that have waited for pages. */
  endCatalogue(isConnected = false): void {
    const changes = this.#paged?.changes ?? [];
    this.#paged = undefined;
    for (const change of changes) this.#change(change, isConnected);
  }

  /** Notes the features that a batch's header shows. */
  noteFeatures(batch: StoredBatch): void {
    if (batch.flags !== undefined) this.features.add(lifecycle);
    for (const feature of featuresOfClose(closeReasonOf(batch))) this.features.add(feature);
    if (batch.kind === BatchKind.archived) this.features.add(archiveFeature);
    if (batch.kind === BatchKind.snapshot) this.features.add(snapshotsFeature);
  }

  /** A stream's entry in a rebuilt catalogue. Undefined if no batch so far mentions it. */
  stream(group: number): StoredStream | undefined {
    const stream = this.#latest(group);
    return stream && salvagedEntry(stream);
  }

  /** The name of a stream. */
  of(group: number): string | undefined {
    return this.#others.nameOf(group) ?? this.catalogue.nameOf(group);
  }

  #latest(group: number): StoredStream | undefined {
    return this.#others.get(group) ?? this.catalogue.get(group);
  }

  #factsOf(group: number): FactsSeen {
    const seen = this.streamFacts.get(group) ?? new FactsSeen();
    this.streamFacts.set(group, seen);
    return seen;
  }

  #checkpoint(batch: StoredBatch, isConnected: boolean): void {
    const { group, appendTimeMicros: createdMicros, baseOffset: startOffset } = batch;
    const state = decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
    const { name, catalogue, settings, voters } = state;
    const needed = [...featuresOf(settingsInUse(settings)), ...featuresOfClose(state.closeReason)];
    if (state.writerSequence) needed.push(lifecycle);
    if (state.archive !== undefined) needed.push(archiveFeature);
    if (state.snapshot !== undefined) needed.push(snapshotsFeature);
    for (const feature of [...needed, ...(catalogue?.features ?? [])]) this.features.add(feature);
    if (isConnected && state.closeReason) this.closed.add(group);
    if (!this.#others.has(group) && !this.catalogue.has(group) && name !== "") {
      // A creation record holds the checkpoint of batch 0. Batch 0 has no predecessor, so the checkpoint's prefix (the
      // term and digest of the previous batch) must be zeros.
      const checkpoint = batch.payload.slice(0, group === metaGroup ? checkpointPrefixBytes : undefined);
      checkpoint.fill(0, 0, checkpointPrefixBytes);
      const lifetime = lifetimeOf(settings);
      this.#others.put({
        ...catalogueOnly,
        ...(lifetime && { lifetime }),
        id: group,
        createdMicros,
        creation: { name, startOffset, checkpoint },
      });
    }
    if (group === metaGroup) this.voters = voters;
    if (group !== metaGroup || catalogue === undefined) return;
    this.endCatalogue();
    this.facts = catalogueFacts(catalogue);
    this.settings = settings;
    this.#checkpointIndex = batch.index;
    // The pages would repeat the entries.
    if (catalogue.isPaged && isConnected && this.#connectedEnd === batch.index && !this.lacksPages) return;
    if (isConnected) {
      for (const stream of this.catalogue.values()) if (!this.#others.has(stream.id)) this.#others.put(stream);
      this.catalogue = new CatalogueEntries();
      // rule tools-need-all-pages: a repair or a restore would take the streams of a missing page for deleted
      this.lacksPages = catalogue.isPaged === true;
    } else this.laterChanges.set(metaGroup, batch.index);
    for (const stream of catalogue.streams) this.#note(stream, batch.index, isConnected);
    if (catalogue.isPaged) this.#paged = { due: isConnected ? firstPosition(batch.index) : undefined, changes: [] };
  }

  #record({ index, payload, appendTimeMicros: micros }: StoredBatch, isConnected: boolean): void {
    const change = decodeMetaChange(payload);
    if (change === undefined) return;
    if (this.#paged && !isConnected) this.#paged.due = undefined;
    if (change.kind === "page") this.#page(change);
    else if (this.#paged) this.#paged.changes.push({ change, index, micros });
    else this.#change({ change, index, micros }, isConnected);
  }

  #page(page: CataloguePage): void {
    const { checkpointIndex } = page.start;
    if (checkpointIndex > this.#checkpointIndex) {
      // The checkpoint is lost.
      this.endCatalogue();
      this.#checkpointIndex = checkpointIndex;
      this.#paged = { due: undefined, changes: [] };
      this.features.add("many_streams").add("packed_streams");
    }
    const paged = this.#paged;
    const isConnected = paged?.due !== undefined;
    if (!paged || checkpointIndex < this.#checkpointIndex || (isConnected && !startsAt(page, paged.due))) return;
    const { streams, nameOrder } = page.contents();
    for (const stream of streams)
      if ((this.laterChanges.get(stream.id) ?? 0) < checkpointIndex) this.#note(stream, checkpointIndex, isConnected);
    if (isConnected) {
      this.catalogue.nameOrder.push(nameOrder);
      paged.due = page.end;
      if (page.end === undefined) this.lacksPages = false;
    }
    if (page.end === undefined) this.endCatalogue(isConnected);
  }

  #change({ change, index, micros }: SeenChange, isConnected: boolean): void {
    if (change.kind !== "served") this.changedEnd = index + 1;
    const entries: Entries = {
      get: (id) => (isConnected ? this.catalogue.get(id) : this.#latest(id)),
      // After a gap, the deletion of the name's earlier stream may be lost.
      hasName: (name) => isConnected && this.catalogue.names.idOf(name) !== undefined,
      put: (stream) => this.#note(stream, index, isConnected),
      remove: (id) => {
        this.deleted.add(id);
        const removed = isConnected ? this.catalogue.remove(id) : undefined;
        if (removed) this.#others.put(removed);
        if (!isConnected) this.laterChanges.set(id, index);
      },
    };
    const { facts } = this;
    this.facts = applyChange(change, { facts, entries, index, micros }, !isConnected);
    if (!isConnected && (facts.defaults !== this.facts.defaults || facts.quotas !== this.facts.quotas))
      this.laterChanges.set(metaGroup, index);
    // After a gap, the first use of a feature may be lost too.
    const needed = isConnected ? [] : (kindOf(change).features?.(change) ?? []);
    for (const feature of [...this.facts.features, ...needed.flatMap((name) => gatedFeature(name) ?? [])])
      this.features.add(feature);
  }

  #note(stream: StoredStream, index: number, isConnected: boolean): void {
    if (isConnected) {
      this.catalogue.put(stream);
      this.#others.remove(stream.id);
    } else {
      this.#others.put(stream);
      this.laterChanges.set(stream.id, index);
    }
  }
}
