/**
 * The duties of the leader of `_meta`: it completes deletions, and updates placements (`rebalance.ts`).
 * @module
 */

import type { Clock } from "../host/clock.ts";
import { type Member, type MemberList, mayBeUp } from "../model/member.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { Group } from "../raft/group.ts";
import { type NodeId, nodeOf } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { replicaCount } from "./candidates.ts";
import { nodesOf } from "./nodes-of.ts";
import { evenLeaders, type PlacedGroup, rebalance } from "./rebalance.ts";
import { ReplicationFactors } from "./replication-factors.ts";

export interface MetaLeaderOptions {
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "catalogue" | "place" | "delete">;
  readonly membership: MemberList;
  readonly clock: Clock;
  /**
   * Fetches a stream's settings.
   * @param matters Returns whether the given settings would change the placement. If so, they must be confirmed by the
   *   stream's leader.
   */
  readonly settingsOf: (
    stream: StoredStream,
    matters: (settings: VersionedSettings) => boolean,
  ) => Promise<VersionedSettings>;
}

/** Maximum number of concurrent deletions. While a stream's nodes are down, a deletion may take seconds and fail. */
const deletionsMax = 16;
/** Maximum number of placements in one batch of `_meta`. */
const placementsMax = 500;
/**
 * After a voter comes up, preferred leaders are rebalanced for this long. At other times they are left alone, because
 * an operator may have chosen the leaders.
 */
const balanceForMs = 5_000;

export class MetaLeader {
  readonly #options: MetaLeaderOptions;
  readonly #failed: (what: string, error: unknown) => void;
  readonly #factors: ReplicationFactors;
  /** Streams that are being deleted. */
  readonly #deletions = new Set<number>();
  /** The stream whose deletion began last. Deletions are attempted round-robin, in the order of stream ids. */
  #lastDeletion = 0;
  /** The nodes with the role `voter` that were up in the last round. */
  #upVoters: ReadonlySet<NodeId> = new Set();
  /** When a node with the role `voter` last came up. */
  #voterCameUpAtMs = Number.NEGATIVE_INFINITY;
  #isPlacing = false;

  /** @param failed Receives the errors of background work, which a later round retries. */
  constructor(options: MetaLeaderOptions, failed: (what: string, error: unknown) => void) {
    this.#options = options;
    this.#failed = failed;
    this.#factors = new ReplicationFactors({ clock: options.clock, ask: (stream) => this.#settingsOf(stream) });
  }

  /** Called once per round of the reconciler, on every node. */
  round(members: readonly Member[]): void {
    const { driver, clock } = this.#options;
    const up = new Set(members.filter(mayBeUp).map(({ id }) => id));
    const upVoters = new Set(members.filter(({ id, role }) => role === "voter" && up.has(id)).map(({ id }) => id));
    if ([...upVoters].some((node) => !this.#upVoters.has(node))) this.#voterCameUpAtMs = clock.monotonicMs();
    this.#upVoters = upVoters;
    const meta = driver.core.group(metaGroup);
    if (meta?.role.kind === "leader") this.#lead(meta, (node) => up.has(node));
    else this.#factors.forget();
  }

  /** Called when an operator transfers leadership. Ends any leader balancing, which could undo the transfer. */
  leadersChosen(): void {
    this.#voterCameUpAtMs = Number.NEGATIVE_INFINITY;
  }

  stop(): void {
    this.#factors.forget();
  }

  #lead(meta: Group, alive: (node: NodeId) => boolean): void {
    const { streams, clock, membership } = this.#options;
    this.#completeDeletions();
    this.#factors.poll(streams.catalogue.streams());
    if (this.#isPlacing || !meta.log.votersAreCommitted) return;
    const groups: PlacedGroup[] = [];
    for (const stored of streams.catalogue.streams()) {
      const nodes = nodesOf(stored, this.#options.driver);
      const factor = this.#factors.factorOf(stored.id);
      // A restored stream names the disks of the old cluster, so only its own node knows where it is. If it has reported
      // its settings, it is placed all the same: that node then moves it to its placement.
      if (stored.isDeleting || (nodes.length === 0 && factor === undefined)) continue;
      groups.push({ id: stored.id, factor: factor ?? nodes.length, nodes });
    }
    const voters = [...new Set(meta.log.voters.map(nodeOf))];
    const regions = new Map(membership.members().map(({ id, region }) => [id, region]));
    const cluster = { voters, regions, alive };
    const moved = rebalance(groups, cluster, placementsMax);
    const isBalancing = clock.monotonicMs() < this.#voterCameUpAtMs + balanceForMs;
    const placements = moved.length === 0 && isBalancing ? evenLeaders(groups, cluster, placementsMax) : moved;
    if (placements.length === 0) return;
    this.#isPlacing = true;
    streams
      .place(placements)
      .catch((error: unknown) => this.#failed("placing streams", error))
      .finally(() => {
        this.#isPlacing = false;
      });
  }

  /** Completes pending deletions in rotation, so that those waiting for a node don't block the others. */
  #completeDeletions(): void {
    const { streams } = this.#options;
    const waiting = [...streams.catalogue.streams()].filter(
      ({ id, isDeleting }) => isDeleting && !this.#deletions.has(id),
    );
    const later = waiting.filter(({ id }) => id > this.#lastDeletion);
    const next = [...later, ...waiting.slice(0, waiting.length - later.length)];
    for (const { id, creation } of next.slice(0, deletionsMax - this.#deletions.size)) {
      this.#lastDeletion = id;
      this.#deletions.add(id);
      void streams
        .delete(creation.name, id)
        .catch((error: unknown) => this.#failed(`deleting stream ${id}`, error))
        .finally(() => this.#deletions.delete(id));
    }
  }

  /**
   * Fetches a stream's settings. Any replica's settings will do if they match the current placement. Settings that
   * would change the placement must come from the leader.
   */
  #settingsOf(stored: StoredStream): Promise<VersionedSettings> {
    const { driver, settingsOf } = this.#options;
    const voters = new Set(driver.core.group(metaGroup)?.log.voters.map(nodeOf)).size;
    const held = nodesOf(stored, this.#options.driver).length;
    return settingsOf(stored, ({ replicationFactor }) => replicaCount(replicationFactor, voters) !== held);
  }
}
