/**
 * The gate that each use of a feature passes (`wire/features.ts`), and the preconditions of each feature.
 * @module
 */

import type { CatalogueView } from "../catalogue/catalogue.ts";
import { kindOf, type MetaChange, requestOf } from "../catalogue/change.ts";
import type { MetaLog } from "../stream/meta-log.ts";
import { orDiskFull } from "../stream/stream-errors.ts";
import type { Requester } from "../stream/types.ts";
import {
  archiveFeature,
  currentLevel,
  firstLevel,
  type GatedFeature,
  gatedFeature,
  isGuaranteed,
  type StoredFeature,
  type TransientFeature,
  usedFeatures,
} from "../wire/features.ts";
import { type ArchivePeers, type ArchiveView, prepareArchive, requireArchive } from "./archive-view.ts";
import { itself } from "./peers.ts";
import { hasReason } from "./rejections.ts";

export interface GatedNode {
  readonly id: string;
  readonly streams: { readonly catalogue: CatalogueView; readonly meta: Pick<MetaLog, "append"> };
  /** Undefined if the node has no archive. */
  readonly archive?: ArchiveView | undefined;
}

/** What a feature needs, besides the support of all nodes. Each step throws to reject the use. */
interface FeatureRow {
  /** Continues the action in errors, if that doesn't name the feature. */
  readonly words?: string;
  readonly beforeEachUse?: (use: Use) => void;
  /** Runs on the node that was called too, because an older leader may lack the check. */
  readonly beforeFirstUse?: (use: Use) => Promise<void> | undefined;
  /** Runs on the catalogue's leader, just before it records the feature. The result is recorded with it. */
  readonly prepare?: (use: Use) => Promise<string>;
  /** Whether the first use waits until this node's catalogue lists the feature, because the node acts on that. */
  readonly isAwaited?: true;
}

interface Use extends GatedNode {
  readonly nodes: GatePeers;
  readonly action: string;
}

const rows: Partial<Record<StoredFeature, FeatureRow>> = {
  // Later policies have no precondition, so that a stolen certificate can always be blocked.
  policy: { beforeFirstUse: ({ nodes, action }) => nodes.checkPeerPorts(action) },
  view: { words: ' with the operation "view"' },
  close_reasons: { words: " with a reason" },
  start_offsets: { words: " with a start offset" },
  push_counts: { words: " with count_unavailable" },
  pull: { words: " for workers" },
  user_rules: { words: " with this kind of permission" },
  [archiveFeature]: {
    beforeEachUse: ({ archive, id, action }) => requireArchive(archive, id, action),
    prepare: ({ archive, id, nodes, action }) =>
      prepareArchive(requireArchive(archive, id, action), nodes.archives(), action),
    isAwaited: true,
  } satisfies FeatureRow,
  [firstLevel]: {
    // With a level and a policy, a node whose peer port is open would exit.
    beforeFirstUse: ({ streams, nodes, action }) => streams.catalogue.facts.policy && nodes.checkPeerPorts(action),
    isAwaited: true,
  },
  [currentLevel]: { isAwaited: true },
};

export class Features {
  readonly nodes: GatePeers;
  readonly #node: GatedNode;

  constructor(node: GatedNode, nodes = noPeers) {
    this.#node = node;
    this.nodes = nodes;
  }

  /**
   * Must precede each write that needs these features. Records their first use, once all have passed their checks.
   * @param action Begins the error message.
   * @throws {TailraceError} `cluster_refused`, naming the nodes that lack a feature or fail a precondition.
   */
  async use(features: readonly StoredFeature[], action: string, requester = itself): Promise<void> {
    const { nodes } = this;
    const { id, streams, archive } = this.#node;
    const used = usedFeatures(streams.catalogue.facts);
    const firstUses = features.flatMap((feature) => {
      const row = rows[feature] ?? {};
      const use = { id, streams, archive, nodes, action: action + (row.words ?? "") };
      row.beforeEachUse?.(use);
      return used.includes(feature) ? [] : { feature, row, use };
    });
    for (const { feature, row, use } of firstUses) {
      await nodes.checkSupport(feature, use.action);
      await row.beforeFirstUse?.(use);
    }
    // A preparation can still fail, and should not leave another feature recorded.
    firstUses.sort((a, b) => Number(a.row.prepare === undefined) - Number(b.row.prepare === undefined));
    for (const { feature: name, row, use } of firstUses) {
      const feature = gatedFeature(name);
      // A policy or a token is its own record.
      if (feature === undefined) continue;
      await nodes.onLeader({ feature, action: use.action, requester }, async () => {
        const archiveClaimId = await row.prepare?.(use);
        if (streams.catalogue.uses(feature)) return;
        await orDiskFull(streams.meta.append({ kind: "featureUsed", feature, archiveClaimId }), use.action);
      });
      if (row.isAwaited) await nodes.untilListed(feature);
    }
  }

  /** Whether the catalogue proves that all nodes support a feature, and always will. */
  isGuaranteed(feature: StoredFeature): boolean {
    return isGuaranteed(feature, this.#node.streams.catalogue.facts);
  }

  isUsed(feature: GatedFeature): boolean {
    return this.#node.streams.catalogue.uses(feature);
  }

  /** Like `use`, for the features of a change of the catalogue. */
  useFor(change: MetaChange, requester = itself): Promise<void> {
    return this.use(kindOf(change).features?.(change) ?? [], requestOf(change).action(change), requester);
  }

  /** Like `use`, for a write that can do without the feature. Resolves with false if it must. */
  async tryUse(feature: GatedFeature, action: string, requester = itself): Promise<boolean> {
    try {
      await this.use([feature], action, requester);
      return true;
    } catch (error) {
      if (hasReason(error, "cluster_refused")) return false;
      throw error;
    }
  }

  /** Keeps a request from an older leader, which would ignore its new fields. Records nothing. Throws like `use`. */
  async check(features: readonly StoredFeature[], action: string): Promise<void> {
    await Promise.all(features.map((feature) => this.nodes.checkSupport(feature, action)));
  }
}

/** What the gate needs from the other nodes. Each check throws `cluster_refused`, naming the nodes that fail it. */
export interface GatePeers {
  /** Unless the catalogue guarantees the feature, a node that is down fails. */
  checkSupport(feature: StoredFeature, action: string): Promise<void>;
  /** A node that is down passes, and checks itself when it returns. */
  checkPeerPorts(action: string): Promise<void>;
  /** A node that is down passes, so that subscriptions can be changed during its outage. */
  checkPushKey(fingerprint: string, action: string): Promise<void>;
  archives(): ArchivePeers | undefined;
  /** Runs `record` if this node leads the catalogue. Otherwise the leader passes the gate itself. */
  onLeader(use: FirstUse, record: () => Promise<void>): Promise<void>;
  /** Waits briefly until this node's catalogue lists a feature that the leader has recorded. */
  untilListed(feature: GatedFeature): Promise<void>;
  readonly transient: Readonly<Record<TransientFeature, ClusterSupport>>;
}

export interface FirstUse {
  readonly feature: GatedFeature;
  readonly action: string;
  readonly requester: Requester;
}

/** Whether all nodes support a feature. */
export interface ClusterSupport {
  /** False if a node is known to lack the feature. Undefined if a node hasn't answered yet. Cheap. */
  isOnAllNodes(): boolean | undefined;
  /** Waits briefly for the nodes, unless they have answered recently. Never rejects. */
  refresh(): Promise<void>;
}

const pass = async () => {};
const supported: ClusterSupport = { isOnAllNodes: () => true, refresh: pass };

/** For a standalone node. */
const noPeers: GatePeers = {
  checkSupport: pass,
  checkPeerPorts: pass,
  checkPushKey: pass,
  archives: () => undefined,
  onLeader: (_use, record) => record(),
  untilListed: pass,
  transient: {
    creation_wishes: supported,
    event_digests: supported,
    short_lived_streams: supported,
    unasked_votes: supported,
    uptime: supported,
  },
};
