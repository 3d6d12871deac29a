/**
 * Brings the groups of a node towards what the catalogue says: voters and leaders of those that it leads, one step of each at a
 * time; whom to fetch from where it is no voter; logs of streams that were moved away; and, where it leads `_meta`, where streams
 * are held and what is to end. Steps that can't be taken now are tried again in the next round. Elsewhere: which step is next
 * (`placement/`), how it is taken (`raft/`), when a log may go (`moved-away.ts`).
 * @module
 */
import type { Logger } from "pino";
import { isBug } from "../base/assert.ts";
import { DiskError } from "../base/disk-errors.ts";
import { TailraceError } from "../base/errors.ts";
import type { VersionedSettings } from "../base/stream-settings.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { Membership } from "../membership/membership.ts";
import type { Group } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import { firstVotersOf } from "../replica/checkpoints.ts";
import { hexOf } from "../replica/core-batch.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { LocalStreams } from "../stream/streams.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { replicaCount } from "./cluster.ts";
import { EvenVoters } from "./even-voters.ts";
import { GroupViews } from "./group-views.ts";
import { Hints } from "./leader-hints.ts";
import { metaPlacement } from "./meta-placement.ts";
import { hasMovedAway, isLeaving, mayGo, saidCommit } from "./moved-away.ts";
import { nextStep, type Step } from "./next-step.ts";
import { evenLeaders, type PlacedGroup, rebalance } from "./rebalance.ts";
import { WantedReplicas } from "./wanted-replicas.ts";

/** Dependencies. */
export interface ReconcilerOptions {
  readonly driver: RaftDriver;
  readonly streams: Pick<
    LocalStreams,
    "stored" | "reconcile" | "place" | "leave" | "continueAlone" | "delete" | "chosenVoters" | "caughtUp"
  >;
  readonly membership: Pick<Membership, "members" | "onChange">;
  readonly votersWanted: number;
  /** Whether the node was started with seeds. */
  readonly hasSeeds: boolean;
  /** The node has every stream, wherever that is placed. */
  readonly isObserver: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Settings of a stream as they are now. @param matters Whether they lead to a change: then they are asked of its leader. */
  readonly settingsOf: (
    stream: StoredStream,
    matters: (settings: VersionedSettings) => boolean,
  ) => Promise<VersionedSettings>;
  /** Asks another node whether it can lead: it serves, and its disk has room for appends. */
  readonly canLead: (node: NodeId) => Promise<boolean>;
  /** Told that a voter is one no more, since another replica of its node is: the node was wiped, or its log lost. */
  readonly replaced: () => void;
}

const intervalMs = 500;
/** A round that took long is followed by a pause so many times as long: thousands of groups cost no more than a fiftieth of a core. */
const pauseShare = 50;
/** Steps that are under way at once: each is a batch and a round trip. */
const stepsMax = 64;
/** Deletions that are under way at once. Each may take seconds, and fail, while nodes of the stream are down. */
const deletionsMax = 16;
/** Placements that one batch of `_meta` changes. */
const placementsMax = 500;
/** So long after a voter came up leaders are made even: it is to lead its share. Later they stay as somebody may want them. */
const evenForMs = 5_000;
/** So long a stream must have been moved away until its log goes: should it come back at once, nothing is fetched again. */
const awayForMs = 5_000;

export class Reconciler {
  readonly #options: ReconcilerOptions;
  readonly #views: GroupViews;
  readonly #evenVoters: EvenVoters;
  readonly #wanted: WantedReplicas;
  /** Groups of which a step is under way. */
  readonly #busy = new Set<number>();
  /** Streams that are being deleted. */
  readonly #deletions = new Set<number>();
  /** The stream of the last deletion that began: the next one is that of a later stream. */
  #lastDeletion = 0;
  readonly #hints: Hints;
  /** Groups here of streams that were moved away: since when, and what was committed then. */
  readonly #away = new Map<number, { readonly sinceMs: number; readonly commit: number }>();
  /** Nodes that were up in the last round. */
  #upNodes: ReadonlySet<NodeId> = new Set();
  /** Those of them that may vote, and when one came up that was not. */
  #upVoters: ReadonlySet<NodeId> = new Set();
  #cameAtMs = Number.NEGATIVE_INFINITY;
  #timer: Timer | undefined;
  #isPlacing = false;
  #hasToldOfSeeds = false;
  /** The catalogue has all changes from before this node started. */
  #hasCaughtUp = false;
  #isStopped = false;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#hints = new Hints(options.driver.options.node);
    this.#views = new GroupViews(options.driver.options.settings.catchUpMaxBatches);
    this.#evenVoters = new EvenVoters(options.logger);
    this.#wanted = new WantedReplicas({ clock: options.clock, ask: (stream) => this.#settingsOf(stream) });
    this.#schedule();
  }

  /** No step begins any more. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Somebody said who is to lead: that stays, though a node came up just now. */
  leadersChosen(): void {
    this.#cameAtMs = Number.NEGATIVE_INFINITY;
  }

  #schedule(lastRoundMs = 0): void {
    if (this.#isStopped) return;
    const { clock } = this.#options;
    this.#timer = clock.after(Math.max(intervalMs, pauseShare * lastRoundMs), () => {
      const beginMs = clock.monotonicMs();
      try {
        this.#round();
      } finally {
        this.#schedule(clock.monotonicMs() - beginMs);
      }
    });
  }

  #round(): void {
    const { driver, streams, clock } = this.#options;
    const members = this.#options.membership.members();
    const up = new Set(members.filter(({ state }) => state === "alive" || state === "suspect").map(({ id }) => id));
    const alive = (node: NodeId) => up.has(node);
    const upVoters = new Set(members.filter(({ id, role }) => role === "voter" && up.has(id)).map(({ id }) => id));
    if ([...upVoters].some((node) => !this.#upVoters.has(node))) this.#cameAtMs = clock.monotonicMs();
    this.#upNodes = up;
    this.#upVoters = upVoters;
    const meta = driver.core.group(metaGroup);
    const isLeader = meta?.role.kind === "leader";
    this.#evenVoters.look(isLeader ? meta.log.voters.map(nodeOf) : undefined, clock.monotonicMs());
    if (!this.#hasCaughtUp && meta?.commitIsCurrent) {
      const caughtUp = () => {
        this.#hasCaughtUp = true;
      };
      streams.caughtUp().then(caughtUp, (error: unknown) => this.#failed("catching up with the catalogue", error));
    }
    if (meta) {
      this.#checkSeeds(meta);
      if (isLeader) this.#leadMeta(meta, alive);
      else this.#wanted.forget();
      const placement = this.#metaPlacement(meta, alive);
      this.#look(meta, { placement, deleting: false, alive });
    }
    for (const stored of streams.stored()) {
      const g = driver.core.group(stored.id);
      if (!g || this.#continuesAlone(g, stored)) continue;
      this.#look(g, { placement: this.#nodesOf(stored), deleting: stored.isDeleting, alive });
      if (!stored.isDeleting) this.#letGo(g, stored);
    }
    const isHere = (group: number) => driver.group(group) !== undefined;
    this.#views.keep(isHere);
    this.#hints.keep(isHere);
    for (const group of this.#away.keys()) if (!isHere(group)) this.#away.delete(group);
    streams.reconcile().catch((error: unknown) => this.#failed("making and removing logs", error));
  }

  /** The first node of a cluster needs no seeds until there are others. */
  #checkSeeds(meta: Group): void {
    const { hasSeeds, membership, logger } = this.#options;
    if (hasSeeds || this.#hasToldOfSeeds) return;
    const voters = new Set(meta.log.voters.map(nodeOf));
    const others = membership.members().filter(({ id, isSelf }) => !isSelf && voters.has(id));
    if (others.length === 0) return;
    this.#hasToldOfSeeds = true;
    const seeds = others.map(({ peerAddress }) => peerAddress).join(",");
    logger.warn(
      { seeds },
      "This node has no --seeds. If its address changes while it is stopped, it may not find the cluster again, and with an empty data " +
        `folder it begins another cluster. From the next start on, add --seeds ${seeds}`,
    );
  }

  /** One group of this node. */
  #look(g: Group, wanted: { placement: readonly NodeId[]; deleting: boolean; alive: (node: NodeId) => boolean }): void {
    const { clock, driver } = this.#options;
    const found = driver.group(g.group);
    if (!found || this.#busy.has(g.group)) return;
    const view = this.#views.of(g, wanted, clock.monotonicMs());
    if (view) {
      const step = this.#busy.size < stepsMax ? (nextStep(view) ?? this.#call(g, wanted.placement)) : undefined;
      if (step) this.#do(g.group, () => this.#take(found, step));
      return;
    }
    // A sole voter campaigns only on request, and only a leader can move a stream.
    const isSoleVoter = g.log.voters.every((voter) => voter === g.self);
    if (isSoleVoter && wanted.placement.some((node) => node !== nodeOf(g.self))) found.requestLeader();
    this.#hint(g, wanted.placement);
  }

  /** Most replicas of a stream are lost for good, and the catalogue chose this one to continue: it becomes the only voter. */
  #continuesAlone(g: Group, { id, soleVoter, creation, isDeleting }: StoredStream): boolean {
    const { driver, streams, logger } = this.#options;
    const { log, self, pendingSaves, repairing } = g;
    const isChosen = soleVoter?.replica === self && soleVoter.endIndex === log.end;
    if (!isChosen || isDeleting) return false;
    const isQuiet = log.durable === log.end && pendingSaves === 0 && !repairing && driver.group(id)?.changing === 0;
    // In a restored folder, the decision may be one that was carried out long ago.
    if (isQuiet && this.#hasCaughtUp) {
      this.#do(id, async () => {
        await streams.continueAlone(id);
        const what = `The stream "${creation.name}" continues with the copy on this node: most of the others were declared lost`;
        logger.warn({ streamId: id, endIndex: log.end }, what);
      });
    }
    return true;
  }

  /** A log of a stream that was moved away goes; until then it follows. */
  #letGo(g: Group, { nodes }: StoredStream): void {
    const { clock, driver, isObserver, streams } = this.#options;
    const { group } = g;
    if (isObserver || !hasMovedAway(g, nodes)) {
      if (isLeaving(g)) driver.feed({ kind: "group", group, input: { kind: "stay" } });
      this.#away.delete(group);
      return;
    }
    const nowMs = clock.monotonicMs();
    const away = this.#away.get(group);
    if (away === undefined) {
      const commit = saidCommit(g);
      if (commit !== undefined) this.#away.set(group, { sinceMs: nowMs, commit });
      return;
    }
    if (nowMs < away.sinceMs + awayForMs || this.#busy.size >= stepsMax) return;
    if (driver.group(group)?.changing !== 0 || !mayGo(g, away.commit)) return;
    if (isLeaving(g)) this.#do(group, () => streams.leave(group));
    else driver.feed({ kind: "group", group, input: { kind: "leave" } });
  }

  /**
   * A replica of a node that is to vote, and does not fetch here: it may fetch from another, and does not know who leads. By
   * being named it is told, though it is refused for now.
   */
  #call(g: Group, placement: readonly NodeId[]): Step | undefined {
    const meta = this.#options.driver.core.group(metaGroup);
    for (const node of placement) {
      const isHere = [...g.log.voters, ...g.pendingFetches.keys()].some((replica) => nodeOf(replica) === node);
      const disk = meta?.log.voters
        .findLast((voter) => nodeOf(voter) === node)
        ?.split("/")
        .at(-2);
      if (!isHere && disk !== undefined && g.log.votersAreCommitted) {
        return { kind: "add", replica: replicaId(node, disk, 0) };
      }
    }
    return undefined;
  }

  async #take(found: ReplicaGroup, step: Step): Promise<void> {
    const { logger } = this.#options;
    const voters = found.state?.log.voters ?? [];
    const what = { streamId: found.group, step: step.kind, replica: "replica" in step ? step.replica : step.to };
    // One node has two replicas among the voters only while the new one takes the place of the other.
    const isOther = (voter: ReplicaId) => voter !== what.replica && nodeOf(voter) === nodeOf(what.replica);
    const takesPlace = step.kind !== "transfer" && voters.some(isOther);
    switch (step.kind) {
      case "add":
        await found.change([...voters, step.replica]);
        break;
      case "remove":
        await found.change(voters.filter((voter) => voter !== step.replica));
        if (takesPlace) this.#options.replaced();
        break;
      case "transfer":
        this.#views.transferring(found.group, step.to, this.#options.clock.monotonicMs());
        if (!(await this.#options.canLead(nodeOf(step.to)))) return;
        await found.transfer(step.to);
        break;
    }
    logger.info(what, said(found.group, step, takesPlace));
  }

  /** Where streams are held, and which of them are to end. */
  #leadMeta(meta: Group, alive: (node: NodeId) => boolean): void {
    const { streams, clock } = this.#options;
    this.#endDeleted();
    this.#wanted.look(streams.stored());
    if (this.#isPlacing || !meta.log.votersAreCommitted) return;
    const groups: PlacedGroup[] = [];
    for (const stored of streams.stored()) {
      const nodes = this.#nodesOf(stored);
      if (stored.isDeleting || nodes.length === 0) continue;
      groups.push({ id: stored.id, factor: this.#wanted.factorOf(stored.id) ?? nodes.length, nodes });
    }
    const voters = [...new Set(meta.log.voters.map(nodeOf))];
    const cluster = { voters, regions: this.#regions(), alive };
    const moved = rebalance(groups, cluster, placementsMax);
    const hasCome = clock.monotonicMs() < this.#cameAtMs + evenForMs;
    const placements = moved.length === 0 && hasCome ? evenLeaders(groups, cluster, placementsMax) : moved;
    if (placements.length === 0) return;
    this.#isPlacing = true;
    streams
      .place(placements)
      .catch((error: unknown) => this.#failed("placing streams", error))
      .finally(() => {
        this.#isPlacing = false;
      });
  }

  /** Ends streams that are to be deleted, one after the other: some may have to wait for a node. */
  #endDeleted(): void {
    const { streams } = this.#options;
    const waiting = [...streams.stored()].filter(({ id, isDeleting }) => isDeleting && !this.#deletions.has(id));
    const later = waiting.filter(({ id }) => id > this.#lastDeletion);
    const next = [...later, ...waiting.slice(0, waiting.length - later.length)];
    for (const { id, creation } of next.slice(0, deletionsMax - this.#deletions.size)) {
      this.#lastDeletion = id;
      this.#do(id, async () => void (await streams.delete(creation.name, id)), this.#deletions);
    }
  }

  /** That a stream is held as its settings say anybody may tell who has it; what changes it only its leader. */
  #settingsOf(stored: StoredStream): Promise<VersionedSettings> {
    const { driver, settingsOf } = this.#options;
    const voters = new Set(driver.core.group(metaGroup)?.log.voters.map(nodeOf)).size;
    const held = this.#nodesOf(stored).length;
    return settingsOf(stored, ({ replicationFactor }) => replicaCount(replicationFactor, voters) !== held);
  }

  #metaPlacement(meta: Group, alive: (node: NodeId) => boolean): readonly NodeId[] {
    const { driver, membership, streams, votersWanted: wanted } = this.#options;
    const { added, removed } = streams.chosenVoters;
    const members = membership
      .members()
      .map(({ id: node, role, region }) => ({ node, role, region, alive: alive(node) }));
    return metaPlacement({
      ...{ self: driver.options.node, voters: meta.log.voters.map(nodeOf), members, wanted },
      ...{ added: new Set(added), removed: new Set(removed) },
    });
  }

  /** The streams of a standalone node have no placement until they get a second replica. They are where their only voter is. */
  #nodesOf({ id, nodes, creation }: StoredStream): readonly NodeId[] {
    if (nodes.length > 0) return nodes;
    const { core } = this.#options.driver;
    const voters = core.group(id)?.log.voters;
    if (voters !== undefined) return voters.map(nodeOf).filter((node) => node !== "");
    // The log is on another node, which the voters of the catalogue name.
    const disks = firstVotersOf(creation).map(({ diskId }) => hexOf(diskId));
    const members = core.group(metaGroup)?.log.voters ?? [];
    return [...new Set(members.filter((member) => disks.includes(member.split("/").at(-2) ?? "")).map(nodeOf))];
  }

  #regions(): ReadonlyMap<NodeId, string> {
    return new Map(this.#options.membership.members().map(({ id, region }) => [id, region]));
  }

  #hint(g: Group, placement: readonly NodeId[]): void {
    const { clock, driver, streams } = this.#options;
    const meta = driver.core.group(metaGroup);
    const nodes = new Set([...placement, ...(meta?.log.voters ?? []).map(nodeOf)]);
    // The log of a new, wiped or long absent node may name only voters that are gone for good.
    if (g.group === metaGroup) for (const node of this.#upVoters) nodes.add(node);
    // A removed node has the only copy of a stream until that has moved.
    for (const node of streams.chosenVoters.removed) if (this.#upNodes.has(node)) nodes.add(node);
    const input = this.#hints.next(g, nodes, clock.monotonicMs());
    if (input) driver.feed({ kind: "group", group: g.group, input });
  }

  #do(group: number, work: () => Promise<void>, underWay = this.#busy): void {
    if (underWay.has(group)) return;
    underWay.add(group);
    work()
      .catch((error: unknown) => this.#failed(`group ${group}`, error))
      .finally(() => underWay.delete(group));
  }

  /** It is tried again; a fault of ours ends the node. */
  #failed(what: string, error: unknown): void {
    const { logger, driver } = this.#options;
    if (this.#isStopped) return;
    if (isBug(error)) driver.broken(error);
    else if (!(error instanceof DiskError) && !(error instanceof TailraceError)) {
      logger.debug({ why: String(error) }, `Will be tried again: ${what}`);
    }
  }
}

/** @param takesPlace Another replica of its node is a voter, too: the node was wiped, or its log lost. */
function said(group: number, step: Step, takesPlace: boolean): string {
  const of = group === metaGroup ? "the cluster" : `the stream with id ${group}`;
  switch (step.kind) {
    case "add": {
      const node = nodeOf(step.replica);
      return takesPlace
        ? `${node} came back without its data: its new replica is now a voter of ${of}`
        : `${node} is now a voter of ${of}`;
    }
    case "remove": {
      const node = nodeOf(step.replica);
      return takesPlace
        ? `The old replica of ${node} is no longer a voter of ${of}`
        : `${node} is no longer a voter of ${of}`;
    }
    case "transfer":
      return `${nodeOf(step.to)} now leads ${of}`;
  }
}
