/**
 * Finds out whether all nodes support a feature (`wire/features.ts`). Unless the catalogue guarantees it, they are asked.
 * Their answer can change in both directions, because nodes may be downgraded, and older ones may join.
 * @module
 */

import { present } from "../../base/assert.ts";
import { waitAtMost } from "../../base/sleep.ts";
import { isMajority } from "../../raft/group.ts";
import type { NodeId } from "../../raft/types.ts";
import { type ArchivePeers, askArchiveStatus } from "../../routing/archive-view.ts";
import type { ClusterSupport, GatePeers } from "../../routing/first-use.ts";
import { itself } from "../../routing/peers.ts";
import {
  firstLevel,
  type GatedFeature,
  isGuaranteed,
  type StoredFeature,
  type TransientFeature,
} from "../../wire/features.ts";
import { type AdminContext, listed, rejected } from "../common/admin-context.ts";
import { checkPeerPorts } from "./access-preconditions.ts";

/** Maximum number of nodes listed in an error. */
const namesMax = 10;
/** Minimum time between two rounds of questions. */
const askAgainMs = 3_000;
/** An older verdict is not used. */
const verdictMaxAgeMs = 30_000;
/** How long `refresh` waits for a round. */
const roundMaxWaitMs = 1_000;

export class ClusterGatePeers implements GatePeers {
  readonly transient: GatePeers["transient"];
  readonly onLeader: GatePeers["onLeader"];
  readonly #context: AdminContext;

  constructor(context: AdminContext, onLeader: GatePeers["onLeader"]) {
    this.onLeader = onLeader;
    this.#context = context;
    this.transient = {
      creation_wishes: new TrackedSupport(context, "creation_wishes"),
      event_digests: new TrackedSupport(context, "event_digests"),
      short_lived_streams: new TrackedSupport(context, "short_lived_streams"),
      unasked_votes: new TrackedSupport(context, "unasked_votes"),
      uptime: new TrackedSupport(context, "uptime"),
    };
  }

  /**
   * A first use can't be undone, so each node is asked again. A node that doesn't respond fails the check, unless an
   * operator removed it and it holds no streams.
   */
  async checkSupport(feature: StoredFeature, action: string): Promise<void> {
    const context = this.#context;
    if (isGuaranteed(feature, context.streams.catalogue.facts)) return;
    const versions = new Map(context.members().map(({ id, version }) => [id, version]));
    const obstacleAt = async (node: NodeId) => {
      const isSupported = await context.dependencies.askWhetherReads(node, feature);
      if (isSupported === undefined) return [`${node} (doesn't answer)`];
      return isSupported ? [] : [`${node} (version ${versions.get(node) ?? "unknown"})`];
    };
    const unable = (await Promise.all(otherReaders(context).map(obstacleAt))).flat();
    if (unable.length === 0) return;
    const why = `all nodes must confirm support for this feature, and these nodes can't: ${listed(unable, namesMax)}`;
    const hint = "Upgrade or start them. If a node is permanently gone, run tailrace cluster remove NODE";
    throw rejected(action, why, hint);
  }

  archives(): ArchivePeers {
    const context = this.#context;
    const { peers } = context.dependencies;
    return {
      ids: otherReaders(context),
      ask: (node) => askArchiveStatus(present(peers, "a node that knows others has peers"), node, itself),
      areEnough(nodes) {
        return (
          isMajority(context.voters(), (voter) => nodes.includes(voter)) && context.streams.catalogue.uses(firstLevel)
        );
      },
    };
  }

  checkPeerPorts(action: string): Promise<void> {
    return checkPeerPorts(this.#context, action);
  }

  async untilListed(feature: GatedFeature): Promise<void> {
    await this.#context.until(() => this.#context.streams.catalogue.uses(feature));
  }

  async checkPushKey(fingerprint: string, action: string): Promise<void> {
    const context = this.#context;
    const obstacleAt = async (node: NodeId) => {
      const keys = await context.dependencies.askPushKeys(node);
      if (keys === undefined || keys.includes(fingerprint)) return [];
      return [`${node} (${keys.length === 0 ? "no key" : "another key"})`];
    };
    const others = context.maybeUp().filter((node) => node !== context.self);
    const lacking = (await Promise.all(others.map(obstacleAt))).flat();
    if (lacking.length === 0) return;
    const why = `all nodes must have the same push key, and these nodes lack it: ${listed(lacking, namesMax)}`;
    throw rejected(action, why, "Restart them with --push-key and the same file as the other nodes");
  }
}

/**
 * The gate of the feature `branches`. Unlike other gates, it skips the nodes that don't answer, because lost nodes never
 * will. One that returns with an older version stops at the catalogue.
 */
export async function checkCanBranch(context: AdminContext): Promise<void> {
  if (isGuaranteed("branches", context.streams.catalogue.facts)) return;
  const others = context.maybeUp().filter((node) => node !== context.self);
  const answers = await Promise.all(others.map((node) => context.dependencies.askWhetherReads(node, "branches")));
  // rule branch-gate-skips-silent-nodes
  const older = others.filter((_, at) => answers[at] === false);
  if (older.length === 0) return;
  const why = `retention could delete the records that are left, because these nodes are too old to pause it: ${older.join(", ")}`;
  throw rejected("Cannot recover streams", why, "Upgrade those nodes first");
}

/** Tracks a feature for frequent callers. Each node is asked when it first appears, and again while there are callers. */
class TrackedSupport implements ClusterSupport {
  readonly #context: AdminContext;
  readonly #feature: TransientFeature;
  /** The last response of each node. It still counts while the node is down. */
  readonly #supports = new Map<NodeId, boolean>();
  readonly #asking = new Set<NodeId>();
  #verdict: boolean | undefined;
  #verdictAtMs = Number.NEGATIVE_INFINITY;
  #round: Promise<void> | undefined;

  constructor(context: AdminContext, feature: TransientFeature) {
    this.#context = context;
    this.#feature = feature;
    context.dependencies.nodes.onChange(() => this.#onMembers());
    this.#onMembers();
  }

  isOnAllNodes(): boolean | undefined {
    if (isGuaranteed(this.#feature, this.#context.streams.catalogue.facts)) return true;
    const ageMs = this.#ageMs;
    if (ageMs >= askAgainMs) this.#round ??= this.#askAll();
    return ageMs < verdictMaxAgeMs ? this.#verdict : undefined;
  }

  async refresh(): Promise<void> {
    this.isOnAllNodes();
    if (this.#round === undefined || this.#ageMs < verdictMaxAgeMs) return;
    await waitAtMost(this.#context.dependencies.clock, this.#round, roundMaxWaitMs);
  }

  get #ageMs(): number {
    return this.#context.dependencies.clock.monotonicMs() - this.#verdictAtMs;
  }

  #onMembers(): void {
    // A node may have joined, or restarted with another version.
    this.#verdictAtMs = Number.NEGATIVE_INFINITY;
    for (const { id, state, isSelf } of this.#context.members()) {
      if (isSelf || state !== "alive" || this.#supports.has(id) || this.#asking.has(id)) continue;
      this.#asking.add(id);
      void this.#ask(id).then(() => this.#asking.delete(id));
    }
  }

  async #askAll(): Promise<void> {
    const context = this.#context;
    const others = otherReaders(context);
    const up = new Set(context.maybeUp());
    await Promise.all(others.filter((node) => up.has(node)).map((node) => this.#ask(node)));
    const supports = others.map((node) => this.#supports.get(node));
    if (supports.includes(false)) this.#verdict = false;
    else this.#verdict = supports.includes(undefined) ? undefined : true;
    this.#verdictAtMs = context.dependencies.clock.monotonicMs();
    this.#round = undefined;
  }

  async #ask(node: NodeId): Promise<void> {
    const isSupported = await this.#context.dependencies.askWhetherReads(node, this.#feature);
    if (isSupported !== undefined) this.#supports.set(node, isSupported);
  }
}

/** The other nodes that replicate the catalogue, including those that are down and may start again. Sorted by id. */
export function otherReaders(context: AdminContext): readonly NodeId[] {
  const { streams } = context;
  const needed = new Set([...context.voters(), ...streams.catalogue.placement.loads.keys()]);
  const removed = new Set(streams.catalogue.facts.chosen.removed);
  const isGone = (node: NodeId) => removed.has(node) && !needed.has(node) && !context.isUp(node);
  const members = context.members().map(({ id }) => id);
  return [...new Set([...members, ...needed])].filter((node) => node !== context.self && !isGone(node)).sort();
}
