/**
 * Brings this node's groups in line with the catalogue. A round visits only those that are awake (see `sweep.ts`), and
 * have changed since it last found them in place. It:
 * - changes the voters and leaders of the groups that it leads, one step for each group (`next-step.ts`);
 * - tells replicas without a leader which node to ask (`leader-hints.ts`);
 * - deletes the logs of streams that have moved away (`moved-away.ts`);
 * - on the leader of `_meta`, updates placements and completes deletions (`meta-leader.ts`).
 * Steps don't wait for rounds: when one ends, the next begins. Only a step that failed, or can't be taken yet, is
 * retried in a later round.
 * @module
 */

import type { Logger } from "pino";
import { isBug } from "../base/assert.ts";
import { every } from "../base/every.ts";
import { SummarizedLog } from "../base/summarized-log.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { DiskError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { type Member, type MemberList, mayBeUp } from "../model/member.ts";
import type { RaftEvent } from "../raft/effects.ts";
import { type Group, isOnlyVoter, upstreamOf } from "../raft/group.ts";
import { isOnNode, type NodeId, nodeOf, replicaId } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { Outages } from "../stream/outages.ts";
import { barredNodes, type StoredStream } from "../wire/catalogue.ts";
import { EvenVotersWarning } from "./even-voters.ts";
import { GroupViews, type Wanted } from "./group-views.ts";
import { LeaderHints } from "./leader-hints.ts";
import { MetaLeader, type MetaLeaderOptions } from "./meta-leader.ts";
import { expectsVote, type MetaView, metaPlacement } from "./meta-placement.ts";
import { diskIdOf, hasMovedAway, isLeaving, mayLeave, upstreamCommit } from "./moved-away.ts";
import { type GroupView, nextStep, type Step } from "./next-step.ts";
import { nodesOf } from "./nodes-of.ts";

export interface ReconcilerOptions extends MetaLeaderOptions {
  readonly driver: RaftDriver;
  readonly streams: MetaLeaderOptions["streams"] &
    Pick<LocalStreams, "reconcile" | "byId" | "caughtUp"> & {
      readonly outages: Pick<Outages, "unreportedMicros" | "report">;
    };
  readonly membership: MemberList;
  readonly votersWanted: number;
  /** Whether the node was started with seeds. */
  readonly hasSeeds: boolean;
  /** An observer holds every stream, regardless of its placement. */
  readonly isObserver: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Asks another node whether it can lead: whether it is serving requests and has disk space for appends. */
  readonly canLead: (node: NodeId) => Promise<boolean>;
  /** Called when a voter was replaced by a new replica on the same node, which was wiped or lost its log. */
  readonly replaced: () => void;
}

const intervalMs = 500;
/**
 * With thousands of groups to visit, the pause after a round grows by this much for each, to keep an idle node idle. It doesn't
 * depend on the round's duration, which includes any time that the process spent without a CPU.
 */
const pausePerStreamMs = 0.25;
/** A group that may be dormant moves to its preferred leader only when it has been awake for this long. */
const awakeMinMs = 60_000;
/** A moved stream's log is kept for this long. If the stream comes back at once, nothing has to be fetched again. */
const keepMovedForMs = 5_000;

const diverged: RaftEvent = "stopped: asked to truncate committed batches";

export class Reconciler {
  readonly #options: ReconcilerOptions;
  readonly #streamLog: SummarizedLog;
  readonly #views: GroupViews;
  readonly #evenVoters: EvenVotersWarning;
  readonly #metaLeader: MetaLeader;
  /** The groups that the next round visits. */
  readonly #unchecked: Set<number>;
  /** The version of the placements with which the other groups were compared. */
  #movesVersion: number | undefined;
  /** Groups with a step under way. */
  readonly #busy = new Set<number>();
  /** Groups whose next step waits because `reconcilingMaxGroups` are under way, oldest first. */
  readonly #waiting = new Map<number, Wanted>();
  readonly #hints: LeaderHints;
  /** For each local group whose stream has moved away: when the move was noticed, and the commit index at that time. */
  readonly #away = new Map<number, { readonly sinceMs: number; readonly commit: number }>();
  /** Nodes that were up in the last round. */
  #upNodes: ReadonlySet<NodeId> = new Set();
  /** The nodes in `#upNodes` that have the role `voter`. */
  #upVoters: ReadonlySet<NodeId> = new Set();
  readonly #timer: Timer;
  #hasWarnedOfSeeds = false;
  /** Whether the catalogue has all changes from before this node started. */
  #hasCaughtUp = false;
  #isStopped = false;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#streamLog = new SummarizedLog(options.logger, options.clock);
    this.#hints = new LeaderHints(options.driver.options.node);
    this.#views = new GroupViews(options.driver.options.settings.catchUpMaxBatches);
    this.#evenVoters = new EvenVotersWarning(options.logger);
    this.#metaLeader = new MetaLeader(options, (what, error) => this.#failed(what, error));
    this.#unchecked = options.driver.core.watchGroups();
    const pauseMs = () => Math.max(intervalMs, pausePerStreamMs * this.#unchecked.size);
    this.#timer = every(options.clock, pauseMs, () => this.#round());
  }

  /** Starts no further steps. */
  stop(): void {
    this.#isStopped = true;
    this.#timer.cancel();
    this.#metaLeader.stop();
  }

  /** Called when an operator transfers leadership. Ends any leader balancing, which could undo the transfer. */
  leadersChosen(): void {
    this.#metaLeader.leadersChosen();
  }

  /** See `MetaLeader.placedEnd`. */
  get placedEnd(): number | undefined {
    return this.#metaLeader.placedEnd;
  }

  /** This node's vote in the cluster. */
  get vote(): "held" | "expected" | "none" {
    const { driver, membership } = this.#options;
    const meta = driver.core.group(metaGroup);
    if (meta?.log.committedVoters.includes(meta.self)) return "held";
    return meta && expectsVote(this.#metaView(meta, membership.members())) ? "expected" : "none";
  }

  get #isAtLimit(): boolean {
    return this.#busy.size >= this.#options.driver.options.settings.reconcilingMaxGroups;
  }

  #round(): void {
    const { driver, streams, clock } = this.#options;
    const members = this.#options.membership.members();
    const up = new Set(members.filter(mayBeUp).map(({ id }) => id));
    const alive = (node: NodeId) => up.has(node);
    const upVoters = new Set(members.filter(({ id, role }) => role === "voter" && up.has(id)).map(({ id }) => id));
    this.#upNodes = up;
    this.#upVoters = upVoters;
    const meta = driver.core.group(metaGroup);
    if (meta?.role.kind === "stopped") {
      this.stop();
      return;
    }
    const isLeader = meta?.role.kind === "leader";
    this.#evenVoters.check(isLeader ? meta.log.voters.map(nodeOf) : undefined, clock.monotonicMs());
    if (!this.#hasCaughtUp && meta?.commitIsCurrent) {
      const caughtUp = () => {
        this.#hasCaughtUp = true;
      };
      streams.caughtUp().then(caughtUp, (error: unknown) => this.#failed("catching up with the catalogue", error));
    }
    this.#metaLeader.round(members);
    if (meta) {
      this.#checkSeeds(meta);
      const placement = metaPlacement(this.#metaView(meta, members));
      this.#reconcile(meta, { placement, deleting: false, alive });
    }
    this.#noticeMoves();
    for (const group of [...this.#unchecked]) this.#visit(group, alive);
    for (const group of this.#away.keys()) if (!driver.peek(group)) this.#away.delete(group);
    streams.reconcile().catch((error: unknown) => this.#failed("creating and removing logs", error));
  }

  #noticeMoves(): void {
    const { driver, streams } = this.#options;
    const { movesVersion } = streams.catalogue.placement;
    if (movesVersion === this.#movesVersion) return;
    this.#movesVersion = movesVersion;
    // rule visit-after-move: an idle group would stay on its old nodes until its next append
    for (const { group } of driver.core.groups()) this.#unchecked.add(group);
  }

  #visit(group: number, alive: Wanted["alive"]): void {
    const { driver, streams } = this.#options;
    const g = driver.core.group(group);
    if (!g) {
      this.#unchecked.delete(group);
      this.#views.forget(group);
      this.#hints.forget(group);
      return;
    }
    const stored = streams.catalogue.stream(group);
    if (!stored || this.#repeatIfTrimLost(g)) return;
    if (this.#isInPlace(g, stored)) this.#unchecked.delete(group);
    else if (
      !this.#recoverIfChosen(g, stored) &&
      !this.#discardIfLost(g, stored) &&
      !this.#reportIfStalled(g, stored)
    ) {
      this.#reconcile(g, { placement: nodesOf(stored, driver), deleting: stored.isDeleting, alive });
      if (!stored.isDeleting) this.#removeIfMoved(g, stored);
    }
  }

  /** If a sole voter has followers and may lack a trim, repeats the trim and returns true. */
  #repeatIfTrimLost(g: Group): boolean {
    if (g.pendingFetches.size === 0 || !isOnlyVoter(g)) return false;
    const changes = this.#options.streams.byId(g.group)?.changes;
    // rule sole-voter-repeats-lost-trim: followers would wait for ever for the batch that explains its base
    if (!changes?.mayHaveLostTrim) return false;
    this.#start(g.group, () => changes.repeatLostTrim());
    return true;
  }

  /** A cheap check that nearly all groups pass: the voters and the leader are those of the placement. */
  #isInPlace(g: Group, { nodes, soleVoter }: StoredStream): boolean {
    const { voters } = g.log;
    if (soleVoter !== undefined || voters.length !== nodes.length || !voters.includes(g.self)) return false;
    if (this.#away.has(g.group) || this.#waiting.has(g.group) || isLeaving(g)) return false;
    if (!nodes.every((node) => voters.some((voter) => isOnNode(voter, node)))) return false;
    return g.role.kind === "follower" || (nodes[0] === this.#options.driver.options.node && this.#views.isSteady(g));
  }

  /** Warns once if this node has no seeds. The first node of a cluster needs none until others have joined. */
  #checkSeeds(meta: Group): void {
    const { hasSeeds, membership, logger } = this.#options;
    if (hasSeeds || this.#hasWarnedOfSeeds) return;
    const voters = new Set(meta.log.voters.map(nodeOf));
    const others = membership.members().filter(({ id, isSelf }) => !isSelf && voters.has(id));
    if (others.length === 0) return;
    this.#hasWarnedOfSeeds = true;
    const seeds = others.map(({ peerAddress }) => peerAddress).join(",");
    logger.warn(
      { seeds },
      "This node has no --seeds. If its address changes while it is stopped, it may not find the cluster again. If it starts with an empty data " +
        `folder, it creates a new cluster. For all future starts, add --seeds ${seeds}`,
    );
  }

  /** Reconciles one local group. */
  #reconcile(g: Group, wanted: Wanted): void {
    const { clock, driver } = this.#options;
    const found = driver.group(g.group);
    if (!found || this.#busy.has(g.group)) return;
    const view = this.#views.of(g, wanted, clock.monotonicMs());
    const next = view && (nextStep(view) ?? this.#invite(g, wanted.placement));
    const step = view && next?.kind === "transfer" && this.#mayKeepLeading(found, view) ? undefined : next;
    if (!step) this.#waiting.delete(g.group);
    // `_meta` never waits behind streams: a node that lost its disk isn't ready until it votes there again.
    else if (this.#isAtLimit && g.group !== metaGroup) this.#waiting.set(g.group, wanted);
    else {
      this.#waiting.delete(g.group);
      this.#start(g.group, async () => {
        await this.#takeStep(found, step, wanted);
        // A group that still lacks voters continues at once. Removals wait for a round, which reads the placement again.
        const lacksVoters = step.kind !== "transfer" && g.log.voters.length < wanted.placement.length;
        if (lacksVoters) this.#waiting.set(g.group, wanted);
      });
    }
    if (view) return;
    // If the placement names another node, ask a sole voter to campaign: only a leader can move the stream, and a sole
    // voter doesn't campaign on its own.
    if (isOnlyVoter(g) && wanted.placement.some((node) => node !== nodeOf(g.self))) found.requestLeader();
    this.#hint(g, wanted.placement);
  }

  /** A group that has just woken will probably sleep again, so it isn't worth a second election. */
  #mayKeepLeading({ isOnDemand }: ReplicaGroup, { group, self, placement, leadingForMs }: GroupView): boolean {
    if (!isOnDemand || leadingForMs >= awakeMinMs || !placement.includes(nodeOf(self))) return false;
    // An operator who has just chosen another leader waits for the transfer.
    return this.#views.firstPreferred(group) === placement[0];
  }

  /** If the catalogue chose this replica to recover a stream, makes it the only voter and returns true. */
  #recoverIfChosen(g: Group, { id, soleVoter, creation, isDeleting }: StoredStream): boolean {
    const { driver, streams, logger } = this.#options;
    const { log, self, pendingSaves, repairing } = g;
    const isChosen = soleVoter?.replica === self && soleVoter.endIndex === log.end;
    if (!isChosen || isDeleting) return false;
    const isQuiet = log.durable === log.end && pendingSaves === 0 && !repairing && driver.group(id)?.changing === 0;
    // Wait for the catalogue to catch up: a restored data folder may hold a recovery decision that was carried out long
    // ago.
    if (isQuiet && this.#hasCaughtUp) {
      this.#start(id, async () => {
        const endOffset = driver.group(id)?.log.durableEnd.offset;
        await streams.byId(id)?.log.forceSoleVoter();
        const what = `The stream "${creation.name}" continues with the copy on this node: most of its other replicas were declared lost. Records from offset ${endOffset} on may be lost`;
        logger.warn({ streamId: id, endIndex: log.end, endOffset }, what);
      });
    }
    return true;
  }

  /** If a replica without a vote has batches that a recovery or a repair has given up, starts it again empty and returns true. */
  #discardIfLost({ role, log, self }: Group, { id, soleVoter, branches, creation }: StoredStream): boolean {
    const { streams, logger } = this.#options;
    // A repair of the journal replaces the disk id, and takes uncommitted batches for committed ones.
    const mayDiffer = (soleVoter ?? branches) !== undefined || log.voters.some((one) => nodeOf(one) === nodeOf(self));
    // rule observer-drops-lost-batches: otherwise it would stay stopped, and never copy the stream again
    const isLost = mayDiffer && role.kind === "stopped" && role.why === diverged;
    if (!isLost || log.voters.includes(self)) return false;
    this.#start(id, async () => {
      await streams.byId(id)?.log.discard();
      const what = `The stream "${creation.name}" has continued without this node: its copy here had records that were given up, and is copied again`;
      logger.warn({ streamId: id, endIndex: log.end }, what);
    });
    return true;
  }

  /** If an outage has stopped the move of a stream that this node leads, reports the outage and returns true. */
  #reportIfStalled(g: Group, { nodes }: StoredStream): boolean {
    const { outages } = this.#options.streams;
    const move = { voters: g.log.voters.map(nodeOf), placement: nodes };
    if (g.role.kind !== "leader" || outages.unreportedMicros(move) === 0) return false;
    if (!this.#isAtLimit) this.#start(g.group, () => outages.report(move));
    return true;
  }

  /** Deletes the log of a stream that has moved away, once that is safe. Until then the replica keeps following. */
  #removeIfMoved(g: Group, { nodes }: StoredStream): void {
    const { clock, driver, isObserver, streams } = this.#options;
    const { group } = g;
    if (isObserver || !hasMovedAway(g, nodes)) {
      if (isLeaving(g)) driver.submit({ kind: "group", group, input: { kind: "stay" } });
      this.#away.delete(group);
      return;
    }
    const nowMs = clock.monotonicMs();
    const away = this.#away.get(group);
    if (away === undefined) {
      const commit = upstreamCommit(g);
      if (commit !== undefined) this.#away.set(group, { sinceMs: nowMs, commit });
      return;
    }
    if (nowMs < away.sinceMs + keepMovedForMs || this.#isAtLimit) return;
    if (driver.group(group)?.changing !== 0 || !mayLeave(g, away.commit)) return;
    if (isLeaving(g)) this.#start(group, async () => await streams.byId(group)?.log.leave());
    else driver.submit({ kind: "group", group, input: { kind: "leave" } });
  }

  /**
   * Invites a node that is in the placement, but whose replica doesn't fetch from this leader. The replica may be
   * fetching from a follower without knowing the leader. The invitation is an attempt to add the replica as a voter.
   * The Raft core rejects that attempt, as intended, but also tells the replica which node leads.
   */
  #invite(g: Group, placement: readonly NodeId[]): Step | undefined {
    const meta = this.#options.driver.core.group(metaGroup);
    for (const node of placement) {
      const isHere = [...g.log.voters, ...g.pendingFetches.keys()].some((replica) => nodeOf(replica) === node);
      const metaVoter = meta?.log.voters.findLast((voter) => nodeOf(voter) === node);
      const disk = metaVoter && diskIdOf(metaVoter);
      if (!isHere && disk !== undefined && g.log.votersAreCommitted) {
        return { kind: "add", replica: replicaId(node, disk, 0) };
      }
    }
    return undefined;
  }

  async #takeStep(found: ReplicaGroup, step: Step, { placement }: Wanted): Promise<void> {
    const { logger, clock, canLead, replaced } = this.#options;
    const voters = found.state?.log.voters ?? [];
    const what = { streamId: found.group, step: step.kind, replica: "replica" in step ? step.replica : step.to };
    const isReplacement = step.kind === "remove" && placement.includes(nodeOf(step.replica));
    switch (step.kind) {
      case "add":
        await found.change([...voters, step.replica]);
        break;
      case "remove":
        await found.change(voters.filter((voter) => voter !== step.replica));
        if (isReplacement) replaced();
        break;
      case "transfer":
        this.#views.transferring(found.group, step.to, clock.monotonicMs());
        if (!(await canLead(nodeOf(step.to)))) return;
        await found.transfer(step.to);
        break;
    }
    const message = stepMessage(found.group, step, isReplacement);
    if (found.group === metaGroup) logger.info(what, message);
    else this.#streamLog.log(`${step.kind} ${isReplacement}`, "info", what, message);
  }

  #metaView(meta: Group, members: readonly Member[]): MetaView {
    const { driver, streams, votersWanted: wanted } = this.#options;
    const { chosen } = streams.catalogue.facts;
    return {
      self: driver.options.node,
      voters: meta.log.voters.map(nodeOf),
      members,
      wanted,
      added: new Set(chosen.added),
      removed: new Set(barredNodes(chosen)),
    };
  }

  #hint(g: Group, placement: readonly NodeId[]): void {
    const { clock, driver, streams } = this.#options;
    const meta = driver.core.group(metaGroup);
    const nodes = new Set([...placement, ...(meta?.log.voters ?? []).map(nodeOf)]);
    // For `_meta`, also ask other live nodes: the log of a new, wiped or long absent node may name only voters that are
    // permanently gone. Likewise if the cluster's voter has no name, because it was standalone or repaired.
    if (g.group === metaGroup || nodes.has("")) {
      // rule ask-voting-observers: the only voter may have been started as an observer
      const candidates = upstreamOf(g)?.isAccepted ? this.#upVoters : this.#upNodes;
      for (const node of candidates) nodes.add(node);
    }
    // Also ask live nodes that an operator removed: such a node may hold a stream's only copy until the stream moves.
    for (const node of streams.catalogue.facts.chosen.removed) if (this.#upNodes.has(node)) nodes.add(node);
    // A recovery may have made an observer the only voter.
    if (streams.catalogue.stream(g.group)?.soleVoter) for (const node of this.#upNodes) nodes.add(node);
    const input = this.#hints.next(g, nodes, clock.monotonicMs());
    if (input) driver.submit({ kind: "group", group: g.group, input });
  }

  #start(group: number, work: () => Promise<void>): void {
    if (this.#busy.has(group)) return;
    this.#busy.add(group);
    work()
      .catch((error: unknown) => this.#failed(`reconciling group ${group}`, error))
      .finally(() => {
        this.#busy.delete(group);
        this.#startWaiting();
      })
      .catch((error: unknown) => this.#failed("starting the next step", error));
  }

  #startWaiting(): void {
    for (const [group, wanted] of this.#waiting) {
      if (this.#isStopped || this.#isAtLimit) return;
      this.#waiting.delete(group);
      const g = this.#options.driver.core.group(group);
      if (g) this.#reconcile(g, wanted);
    }
  }

  /** Handles a failed step. The next round retries it, unless the error is a bug, which stops the node. */
  #failed(what: string, error: unknown): void {
    const { logger, driver } = this.#options;
    if (this.#isStopped) return;
    if (isBug(error)) driver.broken(error);
    else if (!(error instanceof DiskError) && !(error instanceof TailraceError)) {
      logger.debug({ why: String(error) }, `Will retry: ${what}`);
    }
  }
}

/** @param isReplacement Whether the step removes the old replica of a node that was wiped or has lost its log. */
function stepMessage(group: number, step: Step, isReplacement: boolean): string {
  const of = group === metaGroup ? "the cluster" : `the stream with id ${group}`;
  if (step.kind === "transfer") return `${nodeOf(step.to)} now leads ${of}`;
  const node = nodeOf(step.replica);
  if (step.kind === "add") return `${node} is now a voter of ${of}`;
  return `${isReplacement ? `${node} came back without its data: its old replica` : node} is no longer a voter of ${of}`;
}
