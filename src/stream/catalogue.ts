/**
 * The streams of a cluster, derived from the records of `_meta`. All nodes apply the same changes in the same order,
 * and so reach the same state. A change that is invalid at its position, such as creating a name that already exists,
 * has no effect on any node.
 * See also: how a node reacts to a change (`local-streams.ts`).
 * @module
 */

import { DataFolderError } from "../model/disk-errors.ts";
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
import type { GatedFeature } from "../wire/features.ts";
import { withNewLifetimes } from "../wire/lifetime-changes.ts";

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
  /** The stream's nodes changed, it was renewed, its draft was completed, or its deletion began. */
  | { readonly kind: "changed"; readonly stream: StoredStream }
  | { readonly kind: "deleted"; readonly stream: StoredStream };

/** What other layers may read of the catalogue. */
export type CatalogueView = Readonly<Pick<Catalogue, "end" | "features" | "loads" | "stream" | "streams">>;

export class Catalogue {
  readonly clusterId: Uint8Array;
  /** All changes below this index are included. */
  end: number;
  /** A close upper bound for the size of all stream entries and defaults in a checkpoint. See `bytesOf`. */
  streamBytes = 0;
  /** The nodes that an operator added to or removed from the cluster's voters. */
  chosen: ChosenVoters;
  /** The gated features that the cluster has used. */
  features: readonly GatedFeature[];
  /** The access policy. Undefined until one is set. */
  policy: StoredPolicy | undefined;
  /** Access tokens by their ids. Undefined until the first one is created. */
  tokens: StoredTokens | undefined;
  defaults: PrefixDefaults;
  /** What the placements give to each node. A node without replicas has no entry. */
  readonly loads = new Map<string, { readonly replicas: number; readonly leaders: number }>();
  readonly #byId = new Map<number, StoredStream>();
  readonly #names = new Set<string>();
  /** The ids of the forks that have a name among their ancestors. */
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
    this.streamBytes = defaults.size * defaultsMaxBytes;
    for (const stream of streams) this.#add(stream);
  }

  streams(): Iterable<StoredStream> {
    return this.#byId.values();
  }

  stream(id: number): StoredStream | undefined {
    return this.#byId.get(id);
  }

  /** The ids of the forks that descend from a stream of this name, drafts included. */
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
    for (let next = this.#uncommitted[0]; next && next.index < end; next = this.#uncommitted[0]) {
      events.push(...this.#apply(requireKnown(next)));
      this.#uncommitted.shift();
    }
    this.end = Math.max(this.end, end);
    return events;
  }

  /** State for a checkpoint at the end of the log: it includes uncommitted changes. */
  snapshot(): StoredCatalogue {
    const { clusterId, features, chosen, policy, tokens, defaults } = this;
    const committed = { clusterId, features, streams: [...this.streams()], chosen, policy, tokens, defaults };
    if (this.#uncommitted.length === 0) return committed;
    const latest = new Catalogue(committed, this.end);
    for (const change of this.#uncommitted) latest.#apply(requireKnown(change));
    return latest.snapshot();
  }

  /** Discards the uncommitted changes from `index` on. */
  truncate(index: number): void {
    while ((this.#uncommitted.at(-1)?.index ?? -1) >= index) this.#uncommitted.pop();
  }

  #apply({ change, index, micros }: PositionedChange): CatalogueEvent[] {
    switch (change.kind) {
      case "created": {
        const { creation, nodes, lifetime, fork } = change;
        if (this.#names.has(creation.name)) return [];
        const stream = {
          id: index,
          createdMicros: micros,
          creation,
          nodes,
          isDeleting: false,
          ...(lifetime && { lifetime }),
          ...(fork && { fork }),
        };
        this.#add(stream);
        return [{ kind: "created", stream }];
      }
      case "deleting":
        return this.#change(change.id, (stream) => ({ ...stream, isDeleting: true }));
      case "renewed":
      case "expired":
      case "forkCompleted":
      case "forkAbandoned":
        return withNewLifetimes(change, (id) => this.#byId.get(id)).flatMap((stream) =>
          this.#change(stream.id, () => stream),
        );
      case "defaultsSet": {
        const defaults = withPrefix(this.defaults, change);
        this.streamBytes += (defaults.size - this.defaults.size) * defaultsMaxBytes;
        this.defaults = defaults;
        return [];
      }
      case "deleted": {
        const stream = this.#byId.get(change.id);
        if (!stream) return [];
        this.#byId.delete(stream.id);
        this.#count(stream, -1);
        this.#names.delete(stream.creation.name);
        return [{ kind: "deleted", stream }];
      }
      case "placed":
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

  #add(stream: StoredStream): void {
    this.#byId.set(stream.id, stream);
    this.#count(stream, 1);
    this.#names.add(stream.creation.name);
  }

  #change(id: number, change: (before: StoredStream) => StoredStream): CatalogueEvent[] {
    const before = this.#byId.get(id);
    if (!before) return [];
    const stream = change(before);
    this.#byId.set(id, stream);
    this.#count(before, -1);
    this.#count(stream, 1);
    return [{ kind: "changed", stream }];
  }

  /** Adds a stream to the totals, or takes it out. */
  #count(stream: StoredStream, sign: 1 | -1): void {
    this.streamBytes += sign * bytesOf(stream);
    for (const [at, node] of stream.nodes.entries()) {
      const { replicas = 0, leaders = 0 } = this.loads.get(node) ?? {};
      if (replicas + sign === 0) this.loads.delete(node);
      else this.loads.set(node, { replicas: replicas + sign, leaders: leaders + (at === 0 ? sign : 0) });
    }
    for (const name of stream.fork?.ancestors ?? []) {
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
/** The default number of replicas of a stream in a cluster. */
const usualNodes = 3;
/** The length of generated node ids. */
const usualNodeIdBytes = 16;

/**
 * A close upper bound for the size of a stream's entry in a checkpoint. It assumes that the stream has all its
 * replicas, because the streams of a standalone node get more replicas when the node becomes a cluster. The size is
 * estimated without encoding the entry, because a node loads thousands of streams at startup.
 */
function bytesOf({ creation, nodes, soleVoter, lifetime, fork }: StoredStream): number {
  const { name, startOffset, checkpoint } = creation;
  // The numeric and boolean fields, plus the tags and lengths of the other fields.
  const fixedBytes = (startOffset === 0 ? 29 : 38) + (lifetime === undefined ? 0 : 20);
  const missingNodesBytes = Math.max(usualNodes - nodes.length, 0) * (usualNodeIdBytes + 2);
  const soleVoterBytes = soleVoter === undefined ? 0 : soleVoter.replica.length + 22;
  const forkBytes = fork?.ancestors.reduce((bytes, ancestor) => bytes + ancestor.length + 3, 40) ?? 0;
  return (
    forkBytes +
    nodes.reduce((bytes, node) => bytes + node.length + 2, fixedBytes + missingNodesBytes + soleVoterBytes) +
    name.length +
    checkpoint.length
  );
}
