import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { lifetimeOf } from "../../model/lifetime.ts";
import { metaGroup } from "../../model/stream-name.ts";
import type { PrefixDefaults, VersionedSettings } from "../../model/stream-settings.ts";
import { settingsInUse, withPrefix } from "../../model/stream-settings.ts";
import { decodeMetaChange, marked, type StoredPolicy, type StoredStream } from "../../wire/catalogue.ts";
import { checkpointPrefixBytes, decodeCheckpoint, decodeVoters, type StoredReplica } from "../../wire/checkpoint.ts";
import type { GatedFeature } from "../../wire/features.ts";
import { archiveFeature, featuresOf, lifecycle } from "../../wire/features.ts";
import { withNewLifetimes } from "../../wire/lifetime-changes.ts";
import { FactsSeen } from "./facts-seen.ts";

export { metaGroup };

/** Defaults for the fields that only the catalogue stores. Used for a stream that is known only from its own log. */
const catalogueOnly = { nodes: [], isDeleting: false } as const;

/** Collects the streams of a folder from the batches that it visits. */
export class StreamsSeen {
  /** The catalogue's state after replaying the intact prefix of its log. */
  readonly catalogue = new Map<number, StoredStream>();
  /**
   * All streams found so far: in their own checkpoints, or in any valid batch of the catalogue's log, even after a gap.
   */
  readonly #seen = new Map<number, StoredStream>();
  /** For each name, the id that `catalogue` last listed under it. */
  readonly #lastIdOf = new Map<string, number>();
  /** Streams whose deletion was seen. Ids are never reused. */
  readonly deleted = new Set<number>();
  /** From the last checkpoint of the catalogue's log. */
  clusterId: Uint8Array | undefined;
  /** The catalogue's own stream settings, from the last checkpoint of its log. */
  settings: VersionedSettings | undefined;
  /** The last voters of the catalogue's log. */
  voters: readonly StoredReplica[] = [];
  /** See `StoredCatalogue`. */
  creatorLevel: string | undefined;
  archiveClaimId: string | undefined;
  /** The newest access policy. */
  policy: StoredPolicy | undefined;
  /** The newest defaults of prefixes. */
  defaults: PrefixDefaults = new Map();
  /** The gated features that the catalogue lists, or that a batch needs. */
  readonly features = new Set<GatedFeature>();
  /** The archive of each stream, according to the intact prefix of its log. */
  readonly archives = new Map<number, FactsSeen>();
  #archiveId: Uint8Array | undefined;

  /** Undefined if the cluster has never used an archive, or if its id is lost. */
  get archiveId(): Uint8Array | undefined {
    // If no checkpoint has an id, the first use came later, and gave the archive the cluster's id.
    return this.#archiveId ?? (this.features.has(archiveFeature) ? this.clusterId : undefined);
  }

  /**
   * The batches of each stream must be visited in order.
   * @param isConnected All earlier batches of the log are intact.
   */
  visit(batch: StoredBatch, isConnected: boolean): void {
    if (batch.flags !== undefined || batch.kind === BatchKind.final) this.features.add(lifecycle);
    if (batch.kind === BatchKind.archived) this.features.add(archiveFeature);
    try {
      if (isConnected && batch.recordCount === 0 && batch.group !== metaGroup)
        this.#archiveOf(batch.group).visit(batch);
      if (batch.kind === BatchKind.checkpoint) this.#checkpoint(batch, isConnected);
      else if (batch.group !== metaGroup) return;
      else if (batch.kind === BatchKind.records) this.#change(batch, isConnected);
      else if (batch.kind === BatchKind.voters) this.voters = decodeVoters(batch.payload);
    } catch {
      // This version can't decode the batch, so no stream can be learned from it. The batch's bytes are checked
      // elsewhere.
    }
  }

  /** The state of a stream. Undefined if no batch so far mentions it. */
  stream(group: number): StoredStream | undefined {
    return this.catalogue.get(group) ?? this.#seen.get(group);
  }

  /** The name of a stream. */
  of(group: number): string | undefined {
    return this.stream(group)?.creation.name;
  }

  #archiveOf(group: number): FactsSeen {
    const seen = this.archives.get(group) ?? new FactsSeen();
    this.archives.set(group, seen);
    return seen;
  }

  #checkpoint(batch: StoredBatch, isConnected: boolean): void {
    const { group, appendTimeMicros: createdMicros, baseOffset: startOffset } = batch;
    const state = decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
    const { name, catalogue, settings, voters } = state;
    const needed = featuresOf(settingsInUse(settings));
    if (state.isClosed || state.writerSequence) needed.push(lifecycle);
    if (state.archive !== undefined) needed.push(archiveFeature);
    for (const feature of [...needed, ...(catalogue?.features ?? [])]) this.features.add(feature);
    if (!this.#seen.has(group) && name !== "") {
      // A creation record holds the checkpoint of batch 0. Batch 0 has no predecessor, so the checkpoint's prefix (the
      // term and digest of the previous batch) must be zeros.
      const checkpoint = batch.payload.slice();
      checkpoint.fill(0, 0, checkpointPrefixBytes);
      const lifetime = lifetimeOf(settings);
      this.#seen.set(group, {
        ...catalogueOnly,
        ...(lifetime && { lifetime }),
        id: group,
        createdMicros,
        creation: { name, startOffset, checkpoint },
      });
    }
    if (group === metaGroup) this.voters = voters;
    if (group !== metaGroup || catalogue === undefined) return;
    this.clusterId = catalogue.clusterId.slice();
    this.#archiveId = catalogue.archiveId ?? this.#archiveId;
    this.archiveClaimId = catalogue.archiveClaimId;
    this.creatorLevel = catalogue.creatorLevel;
    this.settings = settings;
    this.defaults = catalogue.defaults ?? new Map();
    this.#notePolicy(catalogue.policy);
    if (isConnected) this.catalogue.clear();
    for (const stream of catalogue.streams) this.#note(stream, isConnected);
  }

  #change(batch: StoredBatch, isConnected: boolean): void {
    const change = decodeMetaChange(batch.payload);
    switch (change?.kind) {
      case "created": {
        const { creation, nodes, lifetime, fork } = change;
        // Around a leader change, a name can be created twice. As in a node, only the first creation counts.
        if (isConnected && this.catalogue.has(this.#lastIdOf.get(creation.name) ?? -1)) return;
        const { index: id, appendTimeMicros: createdMicros } = batch;
        this.#note(
          {
            id,
            createdMicros,
            creation,
            nodes,
            isDeleting: false,
            ...(lifetime && { lifetime }),
            ...(fork && { fork }),
          },
          isConnected,
        );
        return;
      }
      case "deleting": {
        const stream = this.stream(change.id);
        if (stream) this.#note({ ...stream, isDeleting: true }, isConnected);
        return;
      }
      case "renewed":
      case "expired":
      case "forkCompleted":
      case "forkAbandoned":
        for (const stream of withNewLifetimes(change, (id) => this.stream(id))) this.#note(stream, isConnected);
        return;
      case "defaultsSet":
        this.defaults = withPrefix(this.defaults, change);
        return;
      case "featureUsed":
        this.features.add(change.feature);
        this.archiveClaimId ??= change.archiveClaimId;
        return;
      case "deleted":
        this.deleted.add(change.id);
        if (isConnected) this.catalogue.delete(change.id);
        return;
      case "placed":
        for (const { id, nodes } of change.placements) {
          const stream = this.stream(id);
          if (stream) this.#note({ ...stream, nodes }, isConnected);
        }
        return;
      case "policySet":
        this.#notePolicy(change.policy);
        return;
      case "factorMarked":
      case "chosen":
      // The record of a token's revocation may be lost, so a rebuilt catalogue keeps no tokens.
      case "tokenCreated":
      case "tokenRevoked":
      case undefined:
        return;
    }
  }

  #notePolicy(policy: StoredPolicy | undefined): void {
    if (policy !== undefined && policy.version > (this.policy?.version ?? 0)) this.policy = policy;
  }

  #note(found: StoredStream, isConnected: boolean): void {
    const { id, creation } = found;
    // The record that marked the entry may be lost, or newer than a backup's copy of the catalogue.
    const stream = marked(found);
    this.#seen.set(id, stream);
    if (isConnected) this.#lastIdOf.set(creation.name, id);
    if (isConnected) this.catalogue.set(id, stream);
  }
}
