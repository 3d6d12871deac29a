/**
 * The fourth stage of the cluster: request forwarding, the reconciler and readiness, on top of the open catalogue.
 * @module
 */

import { sleep } from "../../base/sleep.ts";
import { Forward } from "../../peer/forward.ts";
import { askPlacedEnd, askWhetherReads } from "../../peer/health.ts";
import { askSizes } from "../../peer/stream-sizes.ts";
import { Reconciler } from "../../placement/reconciler.ts";
import { DormantSweep } from "../../placement/sweep.ts";
import { isOnlyVoter, upstreamOf } from "../../raft/group.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import { ClusterStreams } from "../../routing/cluster-streams.ts";
import { Contacts } from "../../routing/contacts.ts";
import { NearNodes } from "../../routing/near-nodes.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { adviseOnSlowRebuild } from "../recovery/meta-rebuild.ts";
import { foreignSeedsWords } from "../status/foreign-seeds.ts";
import { Newcomer } from "../status/newcomer.ts";
import { ReadinessCheck } from "../status/readiness.ts";
import { recordFoundingLevel } from "./founding-level.ts";
import type { Replicating } from "./replicate.ts";

export interface Routing extends Replicating {
  readonly streams: LocalStreams;
  /** All streams of the cluster, on whichever nodes they are. */
  readonly routed: ClusterStreams;
  readonly forward: Forward;
  readonly reconciler: Reconciler;
  readonly sweep: DormantSweep;
  readonly readiness: ReadinessCheck;
  /** What each repaired stream needs to resume, by id. `resume-repaired.ts` keeps it current. */
  readonly resumeHints: Map<number, string>;
}

/** A restarted node waits this long for a leader of `_meta`, then starts serving without one. */
const leaderWaitMs = 10_000;
const leaderCheckIntervalMs = 20;

/**
 * Resolves once the node has heard from a leader of the catalogue, and so knows all streams. A restarted node stops
 * waiting after `leaderWaitMs`.
 */
export async function startRouting(replicating: Replicating, streams: LocalStreams): Promise<Routing> {
  const { options, current, node, clusterId, membership, others, driver, watch, connect } = replicating;
  const { cluster, logger, limits, createOnAppend, fault, disposal } = options;
  const forward = new Forward({
    clusterId,
    node,
    addressOf: (peer) => membership.addressOf(peer),
    apiUrlOf: (peer) => others.member(peer)?.apiUrl ?? "",
    connect: (url, peer) => connect(url, { node: peer }),
    clock: options.host.clock,
    answerMaxMs: limits.forwardMaxMs,
  });
  disposal.defer("peers", () => forward.close());
  const alive = () =>
    others
      .mayBeUp()
      .map(({ id }) => id)
      .filter((peer) => membership.isAlive(peer));
  const sizePoll = streams.quotas.connect({
    nodes: () => membership.otherVoters(),
    ask: (peer, after) => askSizes(forward, peer, after),
  });
  disposal.defer("streams", () => sizePoll.cancel());
  // Followers count too, because the leader may fail before any node has asked it.
  disposal.defer(
    "streams",
    driver.options.folder.onCommit((id) => streams.quotas.resized(id)),
  );
  const contacts: Contacts = new Contacts({
    clock: options.host.clock,
    // Any response will do. This question waits longer than the one for health, which a far node may miss.
    ping: async (peer) => (await others.ask(peer, (to) => askWhetherReads(to, peer, "many_streams"))) !== undefined,
    alive,
    regained: (peer) => sweep.regained(peer),
  });
  disposal.defer("streams", () => contacts.stop());
  let readiness: ReadinessCheck | undefined;
  const holders = (group: number) => holdersOf(group, streams, replicating);
  const resumeHints = new Map<number, string>();
  const routed = new ClusterStreams({
    local: streams,
    peers: forward,
    contacts,
    probes: replicating.probes,
    clock: options.host.clock,
    limits,
    createOnAppend,
    canLead: () => !options.isStopping() && !replicating.isFull(),
    allKnowWishes: () => current.isOnAllNodes("creation_wishes"),
    whyNoChanges: () => (isSoleVoter(replicating) ? foreignSeedsWords(membership.foreignSeeds, true) : undefined),
    noLeaderHint: (group) => resumeHints.get(group),
    leaderlessMs: () => readiness?.leaderlessMs ?? 0,
    holders,
    near: new NearNodes(() => membership.members(), holders),
    isAlive: (peer) => membership.isAlive(peer),
    onMembers: (listener) => membership.onChange(listener),
  });
  const sweep = startSweep(replicating, streams, routed);
  current.reach({ ...replicating, streams, routed, sweep });
  const reconciler = new Reconciler({
    driver,
    streams,
    membership,
    clock: options.host.clock,
    logger,
    votersWanted: cluster.votersWanted,
    isObserver: cluster.role === "observer",
    hasSeeds: cluster.seeds.length > 0,
    settingsOf: async ({ creation, id }, matters) => await routed.settingsOf(creation.name, id, matters),
    canLead: (peer) => others.canLead(peer),
    replaced: () => {
      watch.replaced += 1;
    },
  });
  disposal.defer("streams", () => reconciler.stop());
  await waitForLeader(replicating);
  // A node that can't read its catalogue never catches up, so its start would wait for ever.
  await fault.race(streams.caughtUp());
  await recordFoundingLevel(replicating, streams);
  readiness = new ReadinessCheck({
    node,
    isObserver: cluster.role === "observer",
    newcomer: newcomerOf(replicating, streams, reconciler),
    meta: () => driver.core.group(metaGroup),
    clock: options.host.clock,
    logger,
    group: (id) => driver.core.group(id),
    isCatalogueCurrent: () => replicating.logs.isCatalogueCurrent,
    awake: () => driver.core.groups(),
    streams: () => streams.catalogue.scan(),
    entry: (id) => streams.catalogue.peek(id),
    dormancy: () => (driver.dormancy.isAllowed ? sweep : undefined),
    isUp: (peer) => others.member(peer)?.state === "alive",
    isDiskFull: replicating.isFull,
    obstacle: () => catalogueProblem(replicating) ?? (isSoleVoter(replicating) ? seedsProblem(replicating) : undefined),
    // This is also how long an append waits for a new leader.
    leaderlessMaxMs: limits.leaderMaxWaitMs,
    catchUpMaxBatches: driver.options.settings.catchUpMaxBatches,
  });
  disposal.defer("streams", () => readiness.stop());
  return { ...replicating, streams, routed, forward, reconciler, sweep, readiness, resumeHints };
}

function newcomerOf(replicating: Replicating, streams: LocalStreams, reconciler: Reconciler): Newcomer {
  const { options, node, driver, others, mayServeLeaderless } = replicating;
  return new Newcomer({
    node,
    isNew: !mayServeLeaderless,
    vote: () => reconciler.vote,
    catalogue: () => streams.catalogue,
    async askPlacedEnd() {
      const meta = driver.core.group(metaGroup);
      // A voter follows the leader, but `leaderOf` may not know that: a new voter keeps its earlier fetch.
      const leader = meta && upstreamOf(meta)?.node;
      if (leader === undefined) return reconciler.placedEnd;
      return await others.ask(leader, (transport) => askPlacedEnd(transport, leader));
    },
    clock: options.host.clock,
    logger: options.logger,
  });
}

function startSweep(replicating: Replicating, streams: LocalStreams, routed: ClusterStreams): DormantSweep {
  const { options, clusterId, driver, logs, others } = replicating;
  const sweep = new DormantSweep({
    driver,
    isObserver: options.cluster.role === "observer",
    streams: {
      isCurrent: () => logs.isCatalogueCurrent,
      voters: () => driver.group(metaGroup)?.voters.map(nodeOf) ?? [],
      all: () => streams.catalogue.scan(),
      entry: (id) => streams.catalogue.peek(id),
      isDeleted: (id) => streams.isDeleted(id),
    },
    peers: () => others.mayBeUp().map(({ id, role }) => ({ id, isObserver: role === "observer" })),
    askEnds: (node, request) => others.logEnds(clusterId, node, request),
    wake: (group) => routed.wake(group, logs.replica(group)),
  });
  const stopChanges = streams.onChange((events) => {
    for (const { kind, stream } of events) if (kind !== "deleted") sweep.changed(stream);
  });
  options.disposal.defer("streams", () => {
    stopChanges();
    sweep.stop();
  });
  return sweep;
}

/** The problem with the node's seeds, and a hint. Undefined if the seeds are fine. */
export function seedsProblem(replicating: Replicating): string | undefined {
  const words = foreignSeedsWords(replicating.membership.foreignSeeds, isSoleVoter(replicating));
  return words && `${words.why}. ${words.todo}`;
}

/** Says that the catalogue's log is corrupt, and what to do. The node has loaded it before, so it stays ready. */
export function catalogueCorruption({ driver }: Replicating): string | undefined {
  if (driver.options.folder.log(metaGroup)?.corruption === undefined) return undefined;
  return "its catalogue is corrupt. If this persists, restart the node: it then copies the catalogue. If it can't, its log or that of a starting node says how to go on";
}

/** Says that the catalogue is stopped, and what to do. Undefined unless it is. */
export function catalogueProblem({ driver }: Replicating): string | undefined {
  const meta = driver.core.group(metaGroup);
  if (meta?.role.kind !== "stopped") return undefined;
  const todo =
    meta.log.voters.length === 1
      ? "The only voter has lost data that another node still has. Stop all nodes, keep their folders, and continue with the most " +
        'complete one: see "A majority is lost" in docs/reference/cluster-recovery.md'
      : "Stop any node that runs on a disk snapshot, then restart this one. " +
        "If it stops again, move its data folder away, and start with an empty one. Keep the old folder: it may have the only copies of streams";
  return `its catalogue is stopped, because it conflicts with another node's, so it leads and copies no stream. ${todo}`;
}

/** A rebuilt catalogue has no vote. If most voters have one, no leader ever comes. */
async function waitForLeader(replicating: Replicating): Promise<void> {
  const { options, isMetaRebuilt } = replicating;
  const advice = isMetaRebuilt ? adviseOnSlowRebuild(options.host.clock, options.logger) : undefined;
  await pollForLeader(replicating).finally(() => advice?.cancel());
}

async function pollForLeader({ options, driver, mayServeLeaderless }: Replicating): Promise<void> {
  const sinceMs = options.host.clock.monotonicMs();
  options.progress("waiting for a leader of the cluster");
  while (driver.core.group(metaGroup)?.commitIsCurrent !== true) {
    if (mayServeLeaderless && options.host.clock.monotonicMs() > sinceMs + leaderWaitMs) {
      options.logger.error(
        "No leader of the cluster was found. Streams can be neither read nor written until there is one. " +
          "A majority of the voters must be up and reach each other",
      );
      return;
    }
    await sleep(options.host.clock, leaderCheckIntervalMs);
    options.fault.throwIfRaised();
  }
}

function isSoleVoter({ driver }: Replicating): boolean {
  const meta = driver.core.group(metaGroup);
  return meta !== undefined && isOnlyVoter(meta);
}

/** The nodes that hold a group, in the order in which to ask them: live nodes first. */
function holdersOf(group: number, streams: LocalStreams, { driver, membership }: Replicating): readonly NodeId[] {
  const named = streams.catalogue.nodesOf(group);
  const voters = (driver.peek(group)?.voters ?? []).map(nodeOf);
  const members = membership.members();
  // Voters follow the placement, unless a standalone node has given the stream none, or a deletion has stopped its move.
  const isPlaced = named.length > 0 && streams.catalogue.peek(group)?.isDeleting !== true;
  const others = isPlaced ? [] : members.filter(({ isSelf }) => !isSelf).map(({ id }) => id);
  const all = [...new Set([...named, ...voters, ...others])].filter((node) => node !== "");
  const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
  return [...all.filter((node) => up.has(node)), ...all.filter((node) => !up.has(node))];
}
