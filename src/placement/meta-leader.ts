/**
 * The duties of the leader of `_meta`: it completes deletions, updates placements (`rebalance.ts`), and lists the observers.
 * While neither the catalogue nor the cluster changes, a round visits no stream.
 * @module
 */

import type { CatalogueView } from "../catalogue/catalogue.ts";
import type { MetaChange } from "../catalogue/change.ts";
import type { Clock } from "../host/clock.ts";
import { type Member, type MemberList, mayBeUp, replicasSlack } from "../model/member.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import type { Group } from "../raft/group.ts";
import { type NodeId, nodeOf } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { type MetaLog, metaGroup } from "../stream/meta-log.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { splitCreation } from "../wire/split-creation.ts";
import { type Candidates, replicaCount } from "./candidates.ts";
import { nextObservers } from "./known-observers.ts";
import { nodesOf } from "./nodes-of.ts";
import { PlacedGroups } from "./placed-groups.ts";
import { evenLeaders, type PlacedGroup, rebalance } from "./rebalance.ts";
import { ReplicationFactors } from "./replication-factors.ts";

export interface MetaLeaderOptions {
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "catalogue" | "delete"> & {
    readonly meta: Pick<MetaLog, "chooseVoters"> & { append(change: MetaChange): Promise<unknown> };
  };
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
/** While streams come and go, placements are checked after a pause of this much for each stream. */
const pausePerStreamMs = 0.5;
/** Placements are checked at least this often, because the nodes of a stream without a placement change unnoticed. */
const checkEveryMs = 60_000;
/** Among very many streams, those checks are rarer. A check takes a microsecond or two for each stream. */
const checkEveryMsPerStream = 2;
/** Among many streams, a new factor waits this long for each of them. Each failed poll counts as one. */
const factorPausePerStreamMs = 0.02;
const { fewStreamsMax } = defaultThresholds;

/** A check that found all placements in order, and what it depended on. */
interface Check {
  readonly atMs: number;
  readonly catalogue: CatalogueView;
  readonly placementsVersion: number;
  readonly factorsVersion: number;
  /** The voters, their regions and states, and whether leaders were being balanced. */
  readonly cluster: string;
}

/** The streams as a pass has read them, and what was known when it began. */
interface Reading {
  readonly groups: PlacedGroups;
  readonly check: Check;
  readonly isBalancing: boolean;
  /** Whether all streams are placed if a plan changes none. */
  readonly mayComplete: boolean;
  readonly catalogueEnd: number;
  /** Whether a plan has used it. It then lacks the changes that others have made since. */
  isUsed: boolean;
}

export class MetaLeader {
  readonly #options: MetaLeaderOptions;
  readonly #failed: (what: string, error: unknown) => void;
  readonly #factors: ReplicationFactors;
  /** Streams that are being deleted. */
  readonly #deletions = new Set<number>();
  /** The remaining streams of the current rotation through the pending deletions. */
  #rotation: Iterator<number, undefined> | undefined;
  #lastCheck: Check | undefined;
  /** The nodes with the role `voter` that were up in the last round. */
  #upVoters: ReadonlySet<NodeId> = new Set();
  /** When a node with the role `voter` last came up. */
  #voterCameUpAtMs = Number.NEGATIVE_INFINITY;
  /** The last balancing of leaders filled a whole batch, so it continues beyond `balanceForMs`. */
  #hasMoreLeaders = false;
  /**
   * The latest change of the voters, their regions or states. The streams that existed then, whose ids are below `end`,
   * are spread evenly once. Younger ones stay at their writers.
   */
  #change = { cluster: "", end: 0, isSpread: false };
  /** The latest voters for which all streams were placed, and the catalogue's end at that time. */
  #placed: { readonly voters: string; readonly end: number } | undefined;
  /** Among many streams, it is kept until a plan changes nothing. */
  #reading: Reading | undefined;
  #isPlacing = false;
  #isListing = false;
  #isLeader = false;

  /** @param failed Receives the errors of background work, which a later round retries. */
  constructor(options: MetaLeaderOptions, failed: (what: string, error: unknown) => void) {
    this.#options = options;
    this.#failed = failed;
    this.#factors = new ReplicationFactors({
      clock: options.clock,
      ask: (stream) => this.#settingsOf(stream),
      replicaCount: (factor) => this.#replicaCount(factor),
    });
  }

  /** Called once per round of the reconciler, on every node. */
  round(members: readonly Member[]): void {
    const { driver, clock } = this.#options;
    const up = new Set(members.filter(mayBeUp).map(({ id }) => id));
    const upVoters = new Set(members.filter(({ id, role }) => role === "voter" && up.has(id)).map(({ id }) => id));
    if ([...upVoters].some((node) => !this.#upVoters.has(node))) this.#voterCameUpAtMs = clock.monotonicMs();
    this.#upVoters = upVoters;
    const meta = driver.core.group(metaGroup);
    if (meta?.role.kind !== "leader") {
      this.stop();
      return;
    }
    this.#isLeader = true;
    this.#completeDeletions();
    this.#listObservers(members);
    this.#factors.poll(this.#options.streams.catalogue);
    if (this.#isPlacing || !meta.log.votersAreCommitted) return;
    this.#isPlacing = true;
    this.#place(meta, (node) => up.has(node))
      .catch((error: unknown) => this.#failed("placing streams", error))
      .finally(() => {
        this.#isPlacing = false;
      });
  }

  /**
   * An index of `_meta` below which the streams are placed on the current voters, so that a new voter knows its share.
   * Undefined until this node has done so as the leader.
   */
  get placedEnd(): number | undefined {
    const voters = this.#options.driver.core.group(metaGroup)?.log.voters.join();
    return this.#placed?.voters === voters ? this.#placed?.end : undefined;
  }

  /** Called when an operator transfers leadership. Ends any leader balancing, which could undo the transfer. */
  leadersChosen(): void {
    this.#voterCameUpAtMs = Number.NEGATIVE_INFINITY;
    this.#hasMoreLeaders = false;
    this.#reading = undefined;
  }

  /** Starts no further work until the next round. */
  stop(): void {
    this.#isLeader = false;
    this.#hasMoreLeaders = false;
    this.#lastCheck = undefined;
    this.#reading = undefined;
    this.#placed = undefined;
    this.#change.cluster = "";
    this.#factors.forget();
  }

  #listObservers(members: readonly Member[]): void {
    const { catalogue, meta } = this.#options.streams;
    if (this.#isListing || !nextObservers(catalogue.facts.chosen.observers ?? [], members)) return;
    this.#isListing = true;
    meta
      .chooseVoters(({ observers = [], ...chosen }) => ({
        ...chosen,
        observers: nextObservers(observers, members) ?? observers,
      }))
      .catch((error: unknown) => this.#failed("listing the observers", error))
      .finally(() => {
        this.#isListing = false;
      });
  }

  async #place(meta: Group, alive: (node: NodeId) => boolean): Promise<void> {
    const { streams, clock, membership } = this.#options;
    const { catalogue } = streams;
    const metaVoters = meta.log.voters.join();
    const voters = [...new Set(meta.log.voters.map(nodeOf))];
    const regions = new Map(membership.members().map(({ id, region }) => [id, region]));
    const described = JSON.stringify([meta.log.voters, voters.map((node) => [regions.get(node), alive(node)])]);
    if (described !== this.#change.cluster) {
      this.#change = { cluster: described, end: meta.log.end, isSpread: false };
      this.#reading = undefined;
    }
    this.#reading ??= this.#readingIfDue();
    const reading = this.#reading;
    if (reading === undefined) return;
    if (!reading.isUsed) {
      await reading.groups.read(clock, catalogue.scan());
      // A long pass may have outlasted this node's term, or the set of voters.
      if (reading !== this.#reading || metaVoters !== meta.log.voters.join()) {
        this.#reading = undefined;
        return;
      }
    }
    const placements = this.#plan(reading, { voters, regions, alive }, metaVoters);
    reading.isUsed = true;
    if (placements.length === 0 || catalogue.size <= fewStreamsMax) this.#reading = undefined;
    if (placements.length > 0) await streams.meta.append({ kind: "placed", placements });
  }

  #readingIfDue(): Reading | undefined {
    const { catalogue } = this.#options.streams;
    const atMs = this.#options.clock.monotonicMs();
    const isBalancing = this.#hasMoreLeaders || atMs < this.#voterCameUpAtMs + balanceForMs;
    const { cluster, end } = this.#change;
    const check = {
      atMs,
      catalogue,
      placementsVersion: catalogue.placement.version,
      factorsVersion: this.#factors.version,
      cluster: `${cluster} ${isBalancing}`,
    };
    const mayComplete = this.placedEnd === undefined && catalogue.end >= end && !this.#factors.awaitsAnyBelow(end);
    if (!mayComplete && !isDue(check, this.#lastCheck)) return undefined;
    const byVoters = new Map<string, readonly NodeId[]>();
    const groups = new PlacedGroups((id) => this.#groupOf(id, byVoters), end);
    return { groups, check, isBalancing, mayComplete, catalogueEnd: catalogue.end, isUsed: false };
  }

  /** Returns the next placements. Only a new reading can show that all are in order. */
  #plan(reading: Reading, cluster: Candidates, metaVoters: string): readonly PlacedGroup[] {
    const { check, isBalancing, mayComplete, catalogueEnd, isUsed } = reading;
    const { end, isSpread } = this.#change;
    const all = reading.groups.sample(placementsMax);
    const old = all.filter(({ id }) => id < end);
    const spread = isSpread ? [] : rebalance(old, cluster, placementsMax);
    this.#change.isSpread = spread.length === 0 && catalogueEnd >= end;
    const moved = spread.length > 0 ? spread : rebalance(all, cluster, placementsMax, replicasSlack);
    if (mayComplete && moved.length === 0 && !isUsed) this.#placed = { voters: metaVoters, end: catalogueEnd };
    const placements = moved.length === 0 && isBalancing ? evenLeaders(old, cluster, placementsMax) : moved;
    if (moved.length === 0)
      this.#hasMoreLeaders = placements.length === placementsMax && check.catalogue.uses("many_streams");
    this.#lastCheck = placements.length === 0 && !isUsed ? check : undefined;
    return placements;
  }

  /** @param byVoters The nodes of the streams that have neither a placement nor an open group, by their first voters. */
  #groupOf(id: number, byVoters: Map<string, readonly NodeId[]>): PlacedGroup | undefined {
    const { streams, driver } = this.#options;
    const stored = streams.catalogue.stream(id);
    if (stored === undefined || stored.isDeleting) return undefined;
    let { nodes } = stored;
    if (nodes.length === 0) {
      const key = driver.core.group(id) ? "" : splitCreation(stored.creation).voters;
      nodes = byVoters.get(key) ?? nodesOf(stored, driver);
      if (key !== "") byVoters.set(key, nodes);
    }
    // The disk of such a stream may be lost. Only a placement lets the status and a recovery see the stream.
    const isNowhere = nodes.length === 0 && this.#factors.hasFailed(id);
    const factor = this.#factors.factorOf(stored) ?? (isNowhere ? splitCreation(stored.creation).factor : undefined);
    // A restored stream names the disks of the old cluster, so only its own node knows where it is. Once its factor is
    // known, it is placed all the same: that node then moves it to its placement.
    if (nodes.length === 0 && factor === undefined) return undefined;
    // Waiting for the factor saves a second placement.
    const isUnplaced = stored.nodes.length === 0 && factor !== undefined;
    return { id, factor: factor ?? nodes.length, nodes, isUnplaced };
  }

  /**
   * Completes pending deletions in rotation, so that those waiting for a node don't block the others. A deletion that
   * succeeds is followed by the next one at once.
   */
  #completeDeletions(): void {
    const { streams } = this.#options;
    const { catalogue } = streams;
    for (let left = catalogue.placement.deleting.size; left > 0 && this.#deletions.size < deletionsMax; left--) {
      let id = this.#rotation?.next().value;
      if (id === undefined) {
        this.#rotation = catalogue.placement.deleting[Symbol.iterator]();
        id = this.#rotation.next().value;
      }
      const stream = id === undefined ? undefined : catalogue.stream(id);
      if (stream !== undefined && !this.#deletions.has(stream.id)) void this.#delete(stream);
    }
  }

  async #delete({ id, creation }: StoredStream): Promise<void> {
    const { streams } = this.#options;
    this.#deletions.add(id);
    await streams.delete(creation.name, id).catch((error: unknown) => this.#failed(`deleting stream ${id}`, error));
    this.#deletions.delete(id);
    if (this.#isLeader && streams.catalogue.stream(id) === undefined) this.#completeDeletions();
  }

  /**
   * Fetches a stream's settings. Any replica's settings will do if they match the current placement. Settings that
   * would change the placement must come from the leader.
   */
  #settingsOf(stored: StoredStream): Promise<VersionedSettings> {
    const { driver, settingsOf } = this.#options;
    const held = nodesOf(stored, driver).length;
    return settingsOf(stored, ({ replicationFactor }) => this.#replicaCount(replicationFactor) !== held);
  }

  #replicaCount(factor: number): number {
    return replicaCount(factor, new Set(this.#options.driver.core.group(metaGroup)?.log.voters.map(nodeOf)).size);
  }
}

function isDue(check: Check, last: Check | undefined): boolean {
  if (last === undefined || check.cluster !== last.cluster) return true;
  const { size } = check.catalogue;
  const pausedMs = check.atMs - last.atMs;
  const hasNewFactor = check.factorsVersion !== last.factorsVersion;
  if (hasNewFactor && pausedMs >= factorPausePerStreamMs * (size - fewStreamsMax)) return true;
  const hasChanged = check.placementsVersion !== last.placementsVersion;
  const isOld = pausedMs >= Math.max(checkEveryMs, checkEveryMsPerStream * size);
  // rule pause-between-checks: otherwise each new or deleted stream would cost a visit to all others
  return isOld || (hasChanged && pausedMs >= pausePerStreamMs * size);
}
