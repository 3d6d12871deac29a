/**
 * The streams of a cluster, derived from the records of `_meta`. All nodes apply the same changes in the same order,
 * and so reach the same state. A change that is invalid at its position, such as creating a name that already exists,
 * has no effect on any node.
 * See also: how a node reacts to a change (`local-streams.ts`).
 * @module
 */

import { DataFolderError } from "../model/disk-errors.ts";
import { reservedNames } from "../model/fork.ts";
import type { PrefixDefaults } from "../model/stream-settings.ts";
import { withPrefix } from "../model/stream-settings.ts";
import type {
  ChosenVoters,
  MetaChange,
  StoredCatalogue,
  StoredPolicy,
  StoredStream,
  StoredTokens,
} from "../wire/catalogue.ts";
import { marked } from "../wire/catalogue.ts";
import { archiveFeature, type GatedFeature } from "../wire/features.ts";
import { withNewLifetimes } from "../wire/lifetime-changes.ts";
import { CatalogueEntries } from "./entries.ts";

/**
 * Maximum size of all stream entries in a checkpoint of `_meta`, which is a batch of at most 8 MiB. The access policy
 * and the tokens have their own limits, and 32 KB are left for `Catalogue.chosen` and for streams that move to nodes
 * with longer names.
 */
export const catalogueMaxBytes = 7_700_000;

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
  /** The stream's nodes changed, it was renewed or marked, its draft was completed, or its deletion began. */
  | { readonly kind: "changed"; readonly stream: StoredStream }
  | { readonly kind: "deleted"; readonly stream: StoredStream };

/** What other layers may read of the catalogue. */
export type CatalogueView = Readonly<
  Pick<
    Catalogue,
    | "end"
    | "features"
    | "archiveId"
    | "archiveClaimId"
    | "shortenedIndex"
    | "loads"
    | "stream"
    | "streams"
    | "size"
    | "deleting"
    | "marks"
    | "marksVersion"
    | "placementsVersion"
  >
>;

export class Catalogue {
  readonly clusterId: Uint8Array;
  /** All changes below this index are included. */
  end: number;
  /** The nodes that an operator added to or removed from the cluster's voters. */
  chosen: ChosenVoters;
  /** The gated features that the cluster has used. */
  features: readonly GatedFeature[];
  /** The access policy. Undefined until one is set. */
  policy: StoredPolicy | undefined;
  /** Access tokens by their ids. Undefined until the first one is created. */
  tokens: StoredTokens | undefined;
  defaults: PrefixDefaults;
  /** Undefined until the cluster first uses its archive. */
  archiveId: Uint8Array | undefined;
  archiveClaimId: string | undefined;
  /** See `StoredCatalogue`. 0 for none. */
  shortenedIndex: number;
  /** What the placements give to each node. A node without replicas has no entry. */
  readonly loads = new Map<string, { readonly replicas: number; readonly leaders: number }>();
  /** The ids of the streams whose deletion has started. */
  readonly deleting = new Set<number>();
  /**
   * The streams whose replication factor must be polled, by id. The value changes whenever a change of the factor is
   * announced.
   */
  readonly marks = new Map<number, number>();
  /** Increases whenever `marks` changes. */
  marksVersion = 0;
  /** Increases whenever a stream is created, placed or deleted. */
  placementsVersion = 0;
  readonly #creatorLevel: string | undefined;
  readonly #entries = new CatalogueEntries();
  readonly #byId = new Map<number, StoredStream>();
  readonly #idsByName = new Map<string, number>();
  /** The ids of the forks that reserve a name. */
  readonly #descendants = new Map<string, Set<number>>();
  /** In log order. */
  readonly #uncommitted: ReadChange[] = [];

  constructor(stored: StoredCatalogue, end: number) {
    const { clusterId, features = [], streams, chosen, policy, tokens, defaults = new Map() } = stored;
    this.clusterId = clusterId;
    this.features = features;
    this.end = end;
    this.chosen = chosen;
    this.policy = policy;
    this.tokens = tokens;
    this.defaults = defaults;
    this.archiveId = stored.archiveId;
    this.archiveClaimId = stored.archiveClaimId;
    this.shortenedIndex = stored.shortenedIndex ?? 0;
    this.#creatorLevel = stored.creatorLevel;
    for (const stream of streams.toSorted((a, b) => a.id - b.id)) this.#add(stream);
  }

  /** The number of entries. */
  get size(): number {
    return this.#byId.size;
  }

  /** An upper bound for the size of all stream entries and defaults in a checkpoint. */
  get streamBytes(): number {
    const isCompact = this.features.includes("many_streams");
    return (isCompact ? this.#entries.compactBytes : this.#entries.plainBytes) + this.defaults.size * defaultsMaxBytes;
  }

  /** In the order of their ids. */
  streams(): Iterable<StoredStream> {
    return this.#byId.values();
  }

  stream(id: number): StoredStream | undefined {
    return this.#byId.get(id);
  }

  /** The ids of the forks that descend from a stream of this name and reserve it, drafts included. */
  descendantsOf(name: string): Iterable<number> {
    return this.#descendants.get(name) ?? [];
  }

  /**
   * Like `chosen`, but including uncommitted changes, because a new leader may not know yet that the last change is
   * committed.
   */
  get lastChosen(): ChosenVoters {
    const last = this.#uncommitted.findLast(({ change }) => change?.kind === "chosen")?.change;
    return last?.kind === "chosen" ? last : this.chosen;
  }

  /** Like `policy`, but including uncommitted changes. */
  get lastPolicy(): StoredPolicy | undefined {
    let last = this.policy;
    for (const { change } of this.#uncommitted)
      if (change?.kind === "policySet") last = policyAfter(last, change.policy);
    return last;
  }

  /** Whether an uncommitted change deletes the stream. */
  hasUncommittedDeletion(id: number): boolean {
    return this.#uncommitted.some(({ change }) => change?.kind === "deleted" && change.id === id);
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
    let applied = 0;
    try {
      for (const next of this.#uncommitted) {
        if (next.index >= end) break;
        for (const event of this.#apply(requireKnown(next))) events.push(event);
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
    const { clusterId, features, chosen, policy, tokens, defaults, archiveId } = this;
    const committed = {
      clusterId,
      features,
      streams: [...this.streams()],
      chosen,
      policy,
      tokens,
      defaults,
      archiveId,
      ...(this.archiveClaimId && { archiveClaimId: this.archiveClaimId }),
      ...(this.shortenedIndex > 0 && { shortenedIndex: this.shortenedIndex }),
      ...(this.#creatorLevel && { creatorLevel: this.#creatorLevel }),
    };
    if (this.#uncommitted.length === 0) return committed;
    // Copy only the entries that the changes affect: a copy of 100,000 would delay every checkpoint.
    const changes = this.#uncommitted.map(requireKnown);
    const affected = new Set(changes.flatMap(({ change }) => this.#idsIn(change)));
    const latest = new Catalogue(
      { ...committed, streams: committed.streams.filter(({ id }) => affected.has(id)) },
      this.end,
    );
    for (const change of changes) latest.#apply(change);
    const changed = latest.snapshot();
    const streams = committed.streams.filter(({ id }) => !affected.has(id)).concat(changed.streams);
    return { ...changed, streams: streams.sort((a, b) => a.id - b.id) };
  }

  /** The entries that a change reads or writes. */
  #idsIn(change: MetaChange): readonly number[] {
    switch (change.kind) {
      case "created": {
        const id = this.#idsByName.get(change.creation.name);
        return id === undefined ? [] : [id];
      }
      case "deleting":
      case "deleted":
      case "forkCompleted":
      case "forkAbandoned":
      case "factorMarked":
        return [change.id];
      case "renewed":
        return change.ids;
      case "expired":
        return change.streams.map(({ id }) => id);
      case "placed":
        return change.placements.map(({ id }) => id);
      case "defaultsSet":
      case "chosen":
      case "featureUsed":
      case "policySet":
      case "tokenCreated":
      case "tokenRevoked":
        return [];
    }
  }

  /** Discards the uncommitted changes from `index` on. */
  truncate(index: number): void {
    while ((this.#uncommitted.at(-1)?.index ?? -1) >= index) this.#uncommitted.pop();
  }

  #apply({ change, index, micros }: PositionedChange): CatalogueEvent[] {
    switch (change.kind) {
      case "created": {
        const { creation, nodes, lifetime, fork } = change;
        if (this.#idsByName.has(creation.name)) return [];
        const stream = this.#add({
          id: index,
          createdMicros: micros,
          creation,
          nodes,
          isDeleting: false,
          ...(lifetime && { lifetime }),
          ...(this.features.includes("many_streams") && { hasInitialFactor: true as const }),
          ...(fork && { fork }),
        });
        return [{ kind: "created", stream }];
      }
      case "deleting":
        return this.#change(change.id, (stream) => ({ ...stream, isDeleting: true }));
      case "factorMarked":
        if (this.#byId.has(change.id)) this.marks.set(change.id, ++this.marksVersion);
        return this.#change(change.id, marked);
      case "renewed":
      case "expired":
      case "forkCompleted":
      case "forkAbandoned":
        return withNewLifetimes(change, (id) => this.#byId.get(id)).flatMap((stream) =>
          this.#change(stream.id, () => stream),
        );
      case "defaultsSet":
        this.defaults = withPrefix(this.defaults, change);
        return [];
      case "deleted": {
        const stream = this.#byId.get(change.id);
        if (!stream) return [];
        this.#byId.delete(stream.id);
        this.#count(stream, -1);
        this.#entries.remove(stream);
        this.#idsByName.delete(stream.creation.name);
        this.placementsVersion += 1;
        if (this.marks.delete(stream.id)) this.marksVersion += 1;
        return [{ kind: "deleted", stream }];
      }
      case "placed":
        this.placementsVersion += 1;
        if (this.archiveId && change.placements.some(({ soleVoter }) => soleVoter)) this.shortenedIndex = index;
        return change.placements.flatMap(({ id, nodes, soleVoter }) => {
          // `soleVoter` is a recovery decision that makes one replica the stream's only voter. Of two concurrent
          // decisions, the first wins: two replicas must not both become the only voter.
          const isNext = soleVoter?.number === (this.#byId.get(id)?.soleVoter?.number ?? 0) + 1;
          return this.#change(id, (stream) => (isNext ? { ...stream, nodes, soleVoter } : { ...stream, nodes }));
        });
      case "chosen":
        this.chosen = { added: change.added, removed: change.removed, lostDisks: change.lostDisks };
        return [];
      case "featureUsed":
        if (!this.features.includes(change.feature)) this.features = [...this.features, change.feature];
        if (change.feature === archiveFeature && this.archiveId === undefined) {
          this.archiveId = new Uint8Array(this.clusterId);
          this.archiveClaimId = change.archiveClaimId;
        }
        return [];
      case "policySet":
        this.policy = policyAfter(this.policy, change.policy);
        return [];
      case "tokenCreated": {
        const { token } = change;
        const tokens = new Map(this.tokens);
        // All nodes must remove the same expired tokens. Compare with the new token's creation time, not the batch's
        // append time: append times never decrease, so one leader with a fast clock can leave them in the future.
        for (const { id, expiresMicros } of tokens.values())
          if (expiresMicros <= token.createdMicros) tokens.delete(id);
        this.tokens = tokens.set(token.id, token);
        return [];
      }
      case "tokenRevoked": {
        const tokens = new Map(this.tokens);
        if (tokens.delete(change.id)) this.tokens = tokens;
        return [];
      }
    }
  }

  #add(entry: StoredStream): StoredStream {
    const stream = this.#entries.add(entry);
    this.#byId.set(stream.id, stream);
    this.#count(stream, 1);
    this.#idsByName.set(stream.creation.name, stream.id);
    this.placementsVersion += 1;
    if (!stream.hasInitialFactor) this.marks.set(stream.id, ++this.marksVersion);
    return stream;
  }

  #change(id: number, change: (before: StoredStream) => StoredStream): CatalogueEvent[] {
    const before = this.#byId.get(id);
    if (!before) return [];
    const stream = this.#entries.add(change(before));
    this.#entries.remove(before);
    this.#byId.set(id, stream);
    this.#count(before, -1);
    this.#count(stream, 1);
    return [{ kind: "changed", stream }];
  }

  /** Adds a stream to the totals, or takes it out. */
  #count(stream: StoredStream, sign: 1 | -1): void {
    if (stream.isDeleting && sign === 1) this.deleting.add(stream.id);
    else if (stream.isDeleting) this.deleting.delete(stream.id);
    for (const [at, node] of stream.nodes.entries()) {
      const { replicas = 0, leaders = 0 } = this.loads.get(node) ?? {};
      if (replicas + sign === 0) this.loads.delete(node);
      else this.loads.set(node, { replicas: replicas + sign, leaders: leaders + (at === 0 ? sign : 0) });
    }
    for (const name of reservedNames(stream.fork)) {
      const ids = this.#descendants.get(name) ?? new Set();
      if (sign === 1) ids.add(stream.id);
      else ids.delete(stream.id);
      if (ids.size === 0) this.#descendants.delete(name);
      else this.#descendants.set(name, ids);
    }
  }
}

/** Of two concurrent changes, the first wins, because the second was made without knowledge of the first. */
function policyAfter(before: StoredPolicy | undefined, set: StoredPolicy): StoredPolicy | undefined {
  return set.version === (before?.version ?? 0) + 1 ? set : before;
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
  for (const stream of after.streams()) events.push({ kind: before.stream(stream.id) ? "changed" : "created", stream });
  return events;
}

/** A prefix and a content type of 255 bytes each, and all other settings. */
const defaultsMaxBytes = 620;
