/**
 * Diagnoses a cluster: each finding says what is wrong and what to do about it.
 * Advice must never lose data. It first asks for the missing disks, and gives up a disk only on the condition that it is
 * permanently lost. A node is not its disk: one whose disk was replaced may have the best copy on its new disk.
 * @module
 */

import { counted, formatBytes, formatCount, formatDuration } from "../../base/units.ts";
import { exposureWords } from "../../model/exposure.ts";
import { streamsMaxHint } from "../../model/limits.ts";
import { compareObserversHint, otherFoldersHint } from "../../model/loss-plan.ts";
import { replicasSlack } from "../../model/member.ts";
import { consumersName, metaName } from "../../model/stream-name.ts";
import { toExposures } from "../../wire/exposure.ts";
import {
  LagReason,
  type LeaderlessStream,
  type Server,
  ServerHealth,
  ServerRole,
  ServerState,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toNotices } from "../../wire/notice.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { isOnNewDisk, type Overview, unlistedVoters } from "./overview.ts";
import { isStuck } from "./words.ts";

/** A `problem` affects clients now; a `warning` may do so later. The texts contain no control characters. */
export interface Finding {
  readonly severity: "problem" | "warning";
  readonly what: string;
  readonly todo: string;
}

/** A follower is reported once it lags by this much time. */
const lagMaxMs = 10_000;
/** A follower is also reported once it lags by this many batches. */
const lagMaxBatches = 1000;
/** A node that has been dead for this long is unlikely to come back by itself. */
const deadLongMs = 10 * 60_000;
/** A node that has been starting for this long is probably stuck. */
const startMaxMs = 2 * 60_000;
/** The share of `streams_max` above which the status warns, as the alert does. */
const streamsWarningShare = 0.9;
/** Maximum number of streams or nodes that are named in one sentence. */
const namesMax = 5;
/** Replaces the advice to wait while the cluster has no majority. */
const majorityFirst = "The cluster needs a majority first";

/**
 * Returns all findings, problems first.
 * @param nowMs Milliseconds since 1970.
 */
export function findingsOf(overview: Overview, nowMs: number): readonly Finding[] {
  const symptoms = [...quorum(overview, nowMs), ...leaderless(overview)];
  const healths = overview.servers.flatMap((server) => health(overview, server, nowMs));
  const found = [
    // A degraded node often explains a missing leader, and its cure loses less than a recovery.
    ...(hasMajority(overview) ? [...healths, ...symptoms] : [...symptoms, ...healths]),
    ...overview.servers.flatMap((server) => dead(overview, server, nowMs)),
    ...unknownVoters(overview),
    ...overview.servers.flatMap((server) => lagging(overview, server)),
    ...underReplicated(overview),
    ...streamCount(overview),
    ...voterCount(overview),
    ...votingObservers(overview),
    ...overview.servers.flatMap((server) => idle(overview, server)),
    ...overview.servers.flatMap((server) => copied(overview, server)),
    ...unreached(overview),
    ...versions(overview),
    ...exposed(overview),
    ...noticed(overview),
  ];
  return [
    ...found.filter(({ severity }) => severity === "problem"),
    ...found.filter(({ severity }) => severity === "warning"),
  ];
}

/**
 * Whether a node is up. Gossip needs a few seconds to detect a failure, so a direct request takes precedence. If the
 * node refuses this command's connection but has just reported its health to its peers, it is up, and only its URL is
 * wrong.
 */
export function isUp({ answered, unreached }: Overview, { id, state, health: known }: Server): boolean {
  if (answered.has(id)) return true;
  const failure = unreached.find((node) => node.id === id);
  if (state === ServerState.SUSPECT) return failure === undefined;
  return state === ServerState.ALIVE && !(failure?.isRefused === true && known === ServerHealth.UNSPECIFIED);
}

/** Describes a node's state according to gossip and to the direct request. */
export function observedState(overview: Overview, server: Server, nowMs: number): string {
  if (isUp(overview, server) && isOnNewDisk(overview, server.id)) return `${gossipState(server, nowMs)} (new disk)`;
  return isUpByGossip(server) && !isUp(overview, server) ? "no answer" : gossipState(server, nowMs);
}

function isUpByGossip({ state }: Server): boolean {
  return state === ServerState.ALIVE || state === ServerState.SUSPECT;
}

/** Describes a node's state according to gossip, with its duration: `dead for 5 min`. */
export function gossipState(server: Server, nowMs: number): string {
  const name = stateName(server.state);
  if (server.state === ServerState.ALIVE || server.stateSince === undefined) return name;
  return `${name} for ${formatDuration(msInState(server, nowMs))}`;
}

/** How long a node has been in its gossip state, or 0 if that is unknown. */
function msInState({ stateSince }: Server, nowMs: number): number {
  return stateSince === undefined ? 0 : nowMs - toMicros(stateSince, "state_since") / 1000;
}

export function stateName(state: ServerState): string {
  switch (state) {
    case ServerState.UNSPECIFIED:
      return "not heard of";
    case ServerState.ALIVE:
      return "alive";
    case ServerState.SUSPECT:
      return "suspect";
    case ServerState.DEAD:
      return "dead";
    case ServerState.LEFT:
      return "left";
    default:
      return `state ${state}, which this version does not know`;
  }
}

function quorum(overview: Overview, nowMs: number): Finding[] {
  const { voters } = overview.cluster;
  if (!hasMajority(overview)) return [noMajority(overview, nowMs)];
  if (hasLeader(overview)) return unconfirmedLeader(overview);
  const up = voters.length - missingVoters(overview).length;
  const what = `The cluster has no leader, though ${up} of ${voters.length} voters are up`;
  // A corrupt catalogue is copied again on the same disk, and the new copy needs a leader to get a vote.
  const copying = upServers(overview).flatMap(({ id, lag }) =>
    voters.includes(id) && lag?.stream === metaName && lag.batches === undefined ? id : [],
  );
  const intact = voters.filter((id) => !missingVoters(overview).includes(id) && !copying.includes(id));
  if (2 * intact.length <= voters.length) {
    const down = voters.filter((id) => !isRunning(overview, id));
    const start = down.length > 0 ? `Start ${listed(down)} with the same data` : "Check again in a minute";
    const why = `These nodes are copying the catalogue again, and have no vote meanwhile: ${listed(copying)}`;
    return [problem(`${what}. ${why}`, `${start}. ${aloneAdvice(overview, "the votes is lost for good", intact)}`)];
  }
  const hasVoter = (kind: ServerHealth) => overview.servers.some(({ isVoter, health }) => isVoter && health === kind);
  const unwell = (hasVoter(ServerHealth.DEGRADED) && "degraded") || (hasVoter(ServerHealth.STARTING) && "starting");
  const cause = unwell ? `see the ${unwell} nodes` : "the voters can't reach each other's peer ports";
  return [problem(what, `Check again in a few seconds. If this persists, ${cause}`)];
}

/** A node that fetches from a follower reports neither a leader nor the lack of one, so the voters must tell. */
function unconfirmedLeader({ cluster, servers, answered, unreached }: Overview): Finding[] {
  const silent = cluster.voters.filter((id) => unreached.some((node) => node.id === id));
  // A client in an observer's region may have no route to the voters of a healthy cluster.
  const onlyObserversAnswered = servers.every(({ id, role }) => !answered.has(id) || role === ServerRole.OBSERVER);
  if (cluster.leader !== "" || silent.length === 0 || onlyObserversAnswered) return [];
  const what = `The cluster may have no leader: no node that answered knows one, and ${listed(silent)} did not answer`;
  return [problem(what, "Check again in a few seconds. If this persists, ask another voter with --server")];
}

function noMajority(overview: Overview, nowMs: number): Finding {
  const { voters } = overview.cluster;
  // A catalogue may still name the voter as a standalone node did, which has no id there.
  const missing = missingVoters(overview).map((id) => id || "the node that was standalone");
  const replaced = missing.filter((id) => isRunning(overview, id));
  const down = missing.filter((id) => !replaced.includes(id));
  const intact = voters.filter((id) => id !== "" && !missing.includes(id));
  const needed = Math.floor(voters.length / 2) + 1;
  const which = missing.map((id) => {
    if (replaced.includes(id)) return `${id} (runs on a new disk)`;
    const server = serverNamed(overview, id);
    return `${id} (${server ? observedState(overview, server, nowMs) : "not heard of"})`;
  });
  const [are, their] = intact.length === 1 ? ["is", "its"] : ["are", "their"];
  const up = `${are} up${replaced.length > 0 ? ` with ${their} data` : ""}`;
  const start =
    voters.length - replaced.length >= needed
      ? `Start ${listed(down)} with the same data, and nothing is lost`
      : `A new disk can't vote until a majority admits it, so waiting doesn't help. Start ${listed(missing)} with the earlier data, if that is intact, and nothing is lost. ` +
        "A folder whose journal was corrupt counts as a lost disk, even after its repair";
  return problem(
    `The cluster has no majority: ${intact.length} of ${voters.length} voters ${up}, and ${needed} ${needed === 1 ? "is" : "are"} needed. Missing: ${which.join(", ")}`,
    `${replacedAdvice(overview)}${start}. ${aloneAdvice(overview, "the disks is permanently lost", intact)}`,
  );
}

/** After a recovery, the old cluster still lacks its majority. A second repair would go back to an older folder. */
function replacedAdvice({ cluster: { newerClusterNodeIds: nodes } }: Overview): string {
  if (nodes.length === 0) return "";
  return (
    `A newer cluster runs on ${listed(nodes)}, so ask it for its status first. If it comes from a repair or a restore, don't repair again: ` +
    "stop the nodes of this old cluster, move their data folders away, and start them with empty ones. Otherwise: "
  );
}

function aloneAdvice({ cluster, servers }: Overview, condition: string, intact: readonly string[]): string {
  const survivors = intact.length > 0 ? ` (still intact: ${listed(intact)})` : "";
  const seen = servers.flatMap(({ id, role, isVoter }) => (role === ServerRole.OBSERVER && !isVoter ? id : []));
  // After a restart without a leader, no node knows of an observer that is down.
  const unseen = cluster.streamsUnknown ? "an observer, if there is one," : "";
  const observers = listed(seen) || unseen;
  const compare = observers && `. ${compareObserversHint(observers)}`;
  return (
    `Only if a majority of ${condition}, stop all nodes, copy their folders, and run "tailrace repair DIR --alone --save-plan plan.json" ` +
    `on the most complete one${survivors}${compare}. The new cluster has only the records of that folder: see "A majority is lost" in ` +
    `docs/reference/cluster-recovery.md, or in kubernetes.md. ${otherFoldersHint}`
  );
}

/** A node that has been down since the others started, or was removed, may be missing from the overview. */
function isRunning(overview: Overview, id: string): boolean {
  const server = serverNamed(overview, id);
  return server !== undefined && isUp(overview, server);
}

function serverNamed({ servers }: Overview, id: string): Server | undefined {
  return servers.find((server) => server.id === id);
}

function upServers(overview: Overview): Server[] {
  return overview.servers.filter((server) => isUp(overview, server));
}

/** The running nodes that could become voters, except those that an operator has removed. */
function spareServers(overview: Overview): Server[] {
  return upServers(overview).filter(
    ({ role, isVoter, isRemoved }) => role === ServerRole.VOTER && !isVoter && !isRemoved,
  );
}

/** The voters that are down, or run without the disk that has their vote. */
function missingVoters(overview: Overview): readonly string[] {
  return overview.cluster.voters.filter((id) => !isRunning(overview, id) || isOnNewDisk(overview, id));
}

function hasMajority(overview: Overview): boolean {
  const { voters } = overview.cluster;
  return voters.length === 0 || 2 * missingVoters(overview).length < voters.length;
}

/**
 * Whether the cluster has a leader. Voter changes and stream recovery need one. `cluster.leader` may be empty although
 * there is a leader, because an observer can replicate from a follower without knowing who leads.
 */
function hasLeader(overview: Overview): boolean {
  return hasMajority(overview) && !overview.cluster.leaderlessStreams.some(({ name }) => name === metaName);
}

function leaderless(overview: Overview): Finding[] {
  const { leaderless: all, leaderlessStreams } = overview.cluster;
  const blocked = leaderlessStreams.filter((stream) => stream.name !== metaName && lacksMajority(overview, stream));
  // A system stream is reported only if clients depend on it, or it needs a recovery of its own.
  const streams = leaderlessStreams.filter(
    (stream) =>
      !stream.name.startsWith("_") ||
      (hasLeader(overview) && (stream.name === consumersName || blocked.includes(stream))),
  );
  if (streams.length === 0) return [];
  const count = all - BigInt(leaderlessStreams.length - streams.length);
  // The others may only be in an election, and must not hide these.
  const stuck = streams.filter((stream) => blocked.includes(stream)).map(({ name }) => name);
  const names = listed([...new Set([...stuck, ...streams.map(({ name }) => name)])], Number(count));
  const [has, their] = count === 1n ? ["has", "its"] : ["have", "their"];
  const what = `${counted(count, "stream")} ${has} no leader and can't be appended to: ${names}`;
  const copies =
    stuck.length > 0 && stuck.length < streams.length ? `the copies of ${listed(stuck)}` : `${their} copies`;
  const holders = new Set(blocked.flatMap(({ voters, placement }) => [...voters, ...placement]));
  const down = [...holders].filter((id) => id !== "" && !isRunning(overview, id)).sort();
  // While a voter is down, the command names no running node: the voter may know that earlier disks no longer matter.
  // A recovery takes its vote, so the streams that still wait afterwards get further advice.
  const awaitsVoter = down.some((id) => overview.cluster.voters.includes(id));
  const onNewDisks = [...new Set(blocked.flatMap(({ replacedVoters }) => replacedVoters))].sort();
  const replaced = awaitsVoter ? [] : onNewDisks;
  // Any removed node that is down may hold a stream's only copy: no other node knows which streams it still holds.
  const mayBeElsewhere = down.length + replaced.length === 0 || blocked.some((one) => mayHaveMoved(overview, one));
  const removed = overview.servers.flatMap((server) =>
    mayBeElsewhere && mayHaveVoted(server) && !isUp(overview, server) && !holders.has(server.id) ? server.id : [],
  );
  const causes = [
    {
      nodes: removed,
      why: "The only copy may be on a node that was removed and is down:",
      todo: "Keep that node's data folder, even if the HOLDS column shows 0. If this persists, start the node with its data, and stop it when it holds no stream",
    },
    {
      nodes: down,
      why: `A majority of ${copies} needs nodes that are down:`,
      todo:
        removed.length + replaced.length > 0
          ? `Start ${listed(down)} with the same data`
          : "Start these nodes with their data",
    },
    {
      nodes: replaced,
      why: `A majority of ${copies} needs earlier disks of`,
      todo: `If ${listed(replaced)} just joined, check again in a minute. Otherwise, go back to those disks, and keep the current ones too. A repaired journal counts as a lost disk`,
    },
  ].filter(({ nodes }) => nodes.length > 0);
  if (causes.length > 0) {
    const reasons = causes.map(({ why, nodes }) => `${why} ${listed(nodes)}`);
    // Without a leader, waiting doesn't help a new disk, and `quorum` says what does.
    const steps = causes.filter(({ nodes }) => nodes !== replaced || hasLeader(overview)).map(({ todo }) => todo);
    steps.push(lastResort(overview, [...removed, ...down, ...replaced]));
    if (replaced.length > 0 && hasLeader(overview)) {
      steps.push(`Leave ${listed(replaced)} running: it then keeps the copies on the current disks`);
    }
    if (awaitsVoter && onNewDisks.length > 0) {
      const affected = blocked.flatMap(({ name, replacedVoters }) => (replacedVoters.length > 0 ? name : []));
      reasons.push(`Instead or in addition, ${listed(affected)} may need earlier disks of ${listed(onNewDisks)}`);
      steps.push(`Keep the earlier and the current disks of ${listed(onNewDisks)}`);
    }
    return [problem([what, ...reasons].join(". "), steps.join(". "))];
  }
  const todo =
    "Check again in a few seconds. If this persists, the nodes that have these streams lack CPU (see tailrace_event_loop_delay_seconds) " +
    "or can't reach each other, or their copies are corrupt " +
    'or were repaired: "tailrace cluster recover" lists those streams, and changes nothing';
  return [problem(what, hasMajority(overview) ? todo : majorityFirst)];
}

/** A node whose disk a recovery has excluded has left, and no longer counts as removed. */
function mayHaveVoted({ role, isVoter, isRemoved, state }: Server): boolean {
  return role === ServerRole.VOTER && !isVoter && (isRemoved || state !== ServerState.LEFT);
}

/** Whether no running voter confirms that the stream is where it was placed. */
function mayHaveMoved(overview: Overview, { voters, replacedVoters, placement }: LeaderlessStream): boolean {
  const hasVoter = voters.some((id) => isRunning(overview, id) && !replacedVoters.includes(id));
  return !hasVoter || placement.some((id) => !voters.includes(id));
}

/** The placement counts too, because all running copies may be too outdated to know the stream's voters. */
function lacksMajority(overview: Overview, { voters, replacedVoters, placement }: LeaderlessStream): boolean {
  const down = placement.filter((id) => !isRunning(overview, id));
  if (down.length > 0 && 2 * down.length >= placement.length) return true;
  // An empty id dates from when the stream was on a standalone or restored node, so this copy is still catching up.
  if (voters.includes("")) return false;
  return 2 * voters.filter((id) => !isRunning(overview, id) || replacedVoters.includes(id)).length >= voters.length;
}

function lastResort(overview: Overview, nodes: readonly string[]): string {
  if (!hasLeader(overview)) return "Streams can't be recovered until the cluster has a leader";
  return `Only if the disks are permanently lost, run "tailrace cluster recover ${nodes.join(" ")}" to see what is lost`;
}

function health(overview: Overview, server: Server, nowMs: number): Finding[] {
  const { id, healthReason: why } = server;
  switch (server.health) {
    case ServerHealth.DEGRADED:
      return [problem(`Node ${id} is degraded: ${why}`, "See the log of that node")];
    case ServerHealth.STARTING: {
      const isLate = msInState(server, nowMs) > startMaxMs;
      const usualTodo = isLate ? "See the log of that node" : "Check again in a few seconds";
      const todo = hasMajority(overview) ? usualTodo : majorityFirst;
      return [{ severity: isLate ? "problem" : "warning", what: `Node ${id} is starting: ${why}`, todo }];
    }
    case ServerHealth.STOPPING:
      return [warning(`Node ${id} is stopping: ${why}`, "")];
    default:
      return [];
  }
}

/** A voter may be replaced only if no stream is waiting for its disk. */
function startAgain(overview: Overview, id: string, downMs = 0): string {
  const { leaderless: count, leaderlessStreams: streams } = overview.cluster;
  const waits = (stream: LeaderlessStream) =>
    [...stream.voters, ...stream.placement].includes(id) && lacksMajority(overview, stream);
  if (count > streams.length || streams.some(waits)) return "Start it again, and keep its data: streams depend on it";
  // The nodes may not report the streams that wait for it until gossip has noticed the failure.
  const server = serverNamed(overview, id);
  if (server && isUpByGossip(server)) return "Start it again, and keep its data: streams may depend on it";
  if (downMs < deadLongMs) return "Start it again. If its disk is lost, start it with an empty data folder";
  return `Start it again. If it is permanently gone, run "tailrace cluster remove ${id}" and add another node`;
}

function dead(overview: Overview, server: Server, nowMs: number): Finding[] {
  const { id, isVoter, blockedSerialNumber } = server;
  if (blockedSerialNumber !== "") {
    const what = `Other nodes reject node ${id}, because the access policy blocks its certificate (serial:${blockedSerialNumber})`;
    const todo =
      'Renew the certificate with "tailrace certs renew", and the node will rejoin. If the block was a mistake, run ' +
      `"tailrace acl unblock serial:${blockedSerialNumber}". If the node was stolen, run "tailrace cluster remove ${id}"`;
    return [warning(what, todo)];
  }
  if (server.state === ServerState.DEAD && overview.answered.has(id)) {
    const what = `Node ${id} answers this command, but other nodes can't reach it`;
    return [warning(what, `Check that the other nodes can reach its peer port, ${server.peerAddress}`)];
  }
  // Until gossip has noticed the failure, no node reports the streams that wait for a former voter.
  if (server.isRemoved && mayHaveVoted(server) && isUpByGossip(server) && !isUp(overview, server)) {
    const what = `Node ${id} was removed and does not answer, so the streams that it may still hold were not checked`;
    return [warning(what, "Check again in a few seconds")];
  }
  // Without a majority, `quorum` has already named the missing voters, and they can't be removed.
  if (!isVoter || isUp(overview, server) || !hasMajority(overview)) return [];
  const what = `Voter ${id} is down: ${observedState(overview, server, nowMs)}`;
  return [warning(what, startAgain(overview, id, msInState(server, nowMs)))];
}

/** Reports voters that are unknown to all running nodes. */
function unknownVoters(overview: Overview): Finding[] {
  // Without a majority, `quorum` has already named them.
  if (!hasMajority(overview)) return [];
  return unlistedVoters(overview).map((id) =>
    warning(`Voter ${id} is down: no running node has any information about it`, startAgain(overview, id)),
  );
}

function lagging(overview: Overview, { id, lag }: Server): Finding[] {
  if (lag === undefined || (isOnNewDisk(overview, id) && !hasMajority(overview))) return [];
  const server = serverNamed(overview, id);
  // A node that is down or blocked has its own finding.
  if (server && (!isUp(overview, server) || server.blockedSerialNumber !== "")) return [];
  const { ms = 0n, batches = 0n, bytes, stream, streams, reason } = lag;
  if (lag.batches === undefined && reason === LagReason.UNSPECIFIED) {
    const meanwhile = server?.role === ServerRole.OBSERVER ? "" : ", and meanwhile don't stop another node";
    const more = streams > 1n ? `, and is behind in ${counted(streams - 1n, "other stream")}` : "";
    const todo =
      `Check again in a while${meanwhile}. If the copy never starts, see that node's log: the node must be able to reach the leader's peer port. ` +
      'After a repair, "tailrace cluster recover" shows whether the stream has lost its majority';
    return [warning(`Node ${id} is getting a copy of ${stream}${more}`, todo)];
  }
  if (ms < lagMaxMs && batches < lagMaxBatches && reason !== LagReason.NOT_FOLLOWING) return [];
  const amount = [
    ...(batches > 0n ? [counted(batches, "batch", "batches")] : []),
    ...(bytes === undefined ? [] : [`about ${formatBytes(Number(bytes))}`]),
    ...(ms > 0n ? [formatDuration(Number(ms))] : []),
  ].join(", ");
  const others = streams > 1n ? `, and also lags in ${counted(streams - 1n, "other stream")}` : "";
  const behind = `Node ${id} is ${amount === "" ? "" : `${amount} `}behind in ${stream}${others}`;
  switch (reason) {
    case LagReason.NOT_FOLLOWING: {
      const todo =
        "This is normal for some seconds after a start. If it persists, see that node's log: it must reach the leader's peer port";
      return [warning(`${behind}: it does not follow the leader`, todo)];
    }
    case LagReason.SLOW:
      return [warning(`${behind}: its disk or network can't keep up`, "Check that node's disk and network")];
    default:
      if (server && isStuck(server)) return [warning(behind, "First find out why it is degraded")];
      return [warning(`${behind}: it is catching up`, "Check again in a while")];
  }
}

function underReplicated({ cluster }: Overview): Finding[] {
  const { underReplicated: count, underReplicatedStreams: names } = cluster;
  if (count === 0n) return [];
  const lack = count === 1n ? "has fewer replicas than it should" : "have fewer replicas than they should";
  return [
    warning(
      `${counted(count, "stream")} ${lack}: ${listed(names, Number(count))}`,
      "Replicas are added automatically while the voters are up. Don't stop any node until that is done: losing a disk may lose records",
    ),
  ];
}

function streamCount({ cluster: { streams, streamsMax }, servers }: Overview): Finding[] {
  if (streamsMax === 0n || Number(streams) <= streamsWarningShare * Number(streamsMax)) return [];
  // Then the limit is a node's room, not the setting, and that node's notice has the remedy.
  if (servers.some(({ notices }) => notices.some(({ kind }) => kind === "streams_room"))) return [];
  const effect = `${streams < streamsMax ? "soon " : ""}no stream can be created`;
  const what = `The cluster has ${counted(streams, "stream")}, and streams_max is ${formatCount(streamsMax)}: ${effect}`;
  return [warning(what, streamsMaxHint(Number(streamsMax)))];
}

function voterCount(overview: Overview): Finding[] {
  const { voters, votersWanted, downgrade } = overview.cluster;
  if (!hasLeader(overview)) return [];
  const spare = spareServers(overview);
  const [next] = spare;
  const add = next ? `Run "tailrace cluster add ${next.id}"` : "Start another node with these nodes in --seeds";
  if (voters.length % 2 === 0 && voters.length > 0) {
    const what =
      voters.length === 2
        ? "There are two voters: if either goes down, nothing can be appended"
        : `There are ${voters.length} voters: the cluster survives no more failures than with ${voters.length - 1}`;
    const remove = voters.length === 2 ? "" : ', or remove a voter with "tailrace cluster remove"';
    return [warning(what, `${add}${remove}`)];
  }
  if (voters.length >= votersWanted) return [];
  const few = `The cluster has ${voters.length} of ${votersWanted} voters`;
  if (next === undefined) {
    // Without an earlier loss, the cluster's size is the operator's choice.
    if (!downgrade?.blockedBy.includes("branches")) return [];
    const todo = `Start the other nodes with empty data folders, and with this cluster's nodes in --seeds. To stay at this size, set --voters-wanted ${voters.length}`;
    return [warning(`${few} after a repair, a restore or a recovery`, todo)];
  }
  const what = `${few}. Not a voter yet: ${listed(spare.map(({ id }) => id))}`;
  return [warning(what, "Wait until that node has caught up. If this persists, see its log")];
}

/**
 * Reports observers that are still voters. A voter keeps its vote when it restarts with `--role observer`, as when the
 * voters move to another region.
 */
function votingObservers(overview: Overview): Finding[] {
  const voting = overview.servers.filter(({ role, isVoter }) => role === ServerRole.OBSERVER && isVoter);
  const [first] = voting;
  if (first === undefined) return [];
  const [next] = spareServers(overview);
  const remove = `"tailrace cluster remove ${first.id}"`;
  const what = `These nodes were started as observers, but are still voters: ${listed(voting.map(({ id }) => id))}`;
  if (overview.cluster.voters.length > overview.cluster.votersWanted) return [warning(what, `Run ${remove}`)];
  if (next) return [warning(what, `Run "tailrace cluster add ${next.id}", then ${remove}`)];
  return [warning(what, `Start ${first.id} with --role voter, or add another voter and run ${remove}`)];
}

function idle(overview: Overview, server: Server): Finding[] {
  if (!hasMajority(overview)) return [];
  const isIdle = server.isVoter && isUp(overview, server) && server.holds === 0n;
  const isUneven = overview.servers.some((one) => one.isVoter && isUp(overview, one) && one.holds > replicasSlack);
  if (!isIdle || overview.cluster.streamsUnknown || !isUneven) return [];
  const what = `Node ${server.id} holds none of the cluster's ${overview.cluster.streams} streams`;
  return [warning(what, "Check again in a few seconds: streams are moved there automatically")];
}

function copied({ servers }: Overview, { id, copyAddress }: Server): Finding[] {
  // `copyAddress` is the address of a process that runs on a copy of this node's data folder. If another node id now
  // has that address, the copy has become a separate node, and there is nothing to report.
  if (copyAddress === "" || servers.some((server) => server.peerAddress === copyAddress && server.id !== id)) return [];
  const what = `The node at ${copyAddress} was started on a copy of the data folder of node ${id}, and stays out of the cluster`;
  return [warning(what, "See its log or its /readyz for what to do")];
}

function unreached(overview: Overview): Finding[] {
  return overview.unreached.flatMap(({ id, url, why, isRefused, hint }) => {
    const server = serverNamed(overview, id);
    // A node that is starting, stopping or degraded has its own finding.
    if (!server || !isUp(overview, server) || isKnownUnhealthy(server)) return [];
    // A node on a new disk rejects calls until there is a majority, and `quorum` has already named it.
    if (isOnNewDisk(overview, id) && !hasMajority(overview)) return [];
    const isServing = server.health === ServerHealth.SERVING;
    const what = `Node ${id} ${isServing ? "is up, but " : ""}does not answer at ${url}: ${why}`;
    const unchecked = "The streams that it leads were not checked";
    if (hint !== undefined) {
      return [warning(what, `${hint}. ${unchecked}`)];
    }
    const advice = `Set its --advertise-api to a URL that works from here. ${unchecked}`;
    // Unless a serving node refused the connection, suggest a retry first: the node or this machine may be overloaded.
    const todo =
      isServing && isRefused ? advice : `Check again in a few seconds. If this persists, ${lowerFirst(advice)}`;
    return [warning(what, todo)];
  });
}

function isKnownUnhealthy({ health: kind }: Server): boolean {
  return kind === ServerHealth.DEGRADED || kind === ServerHealth.STARTING || kind === ServerHealth.STOPPING;
}

function versions(overview: Overview): Finding[] {
  const found = [...new Set(upServers(overview).map(({ version }) => version))].sort();
  if (found.length < 2) return [];
  return [warning(`Nodes run versions ${found.join(" and ")}`, "Upgrade all nodes to the newest version")];
}

/** Reports nodes that are open to unauthenticated callers. Nodes with the same exposure share a finding. */
function exposed({ servers }: Overview): Finding[] {
  const known = servers.map(({ id, exposures }) => ({ id, exposures: toExposures(exposures) }));
  return [...new Set(known.flatMap(({ exposures }) => exposures))].map((exposure) => {
    const ids = known.filter(({ exposures }) => exposures.includes(exposure)).map(({ id }) => id);
    const { what, todo } = exposureWords[exposure];
    return warning(`${onNodes(ids)}, ${what}`, todo);
  });
}

/** Reports the nodes' notices. Nodes with the same notice share a finding. */
function noticed({ servers }: Overview): Finding[] {
  const known = servers.flatMap(({ id, notices }) => toNotices(notices).map((notice) => ({ id, notice })));
  const firsts = known.filter(({ notice }, at) => known.findIndex((one) => one.notice.what === notice.what) === at);
  return firsts.map(({ notice: { severity, what, todo } }) => {
    const ids = known.filter(({ notice }) => notice.what === what).map(({ id }) => id);
    return { severity, what: `${onNodes(ids)}, ${what}`, todo };
  });
}

function onNodes(ids: readonly string[]): string {
  return `On ${ids.length === 1 ? "node" : "nodes"} ${listed(ids)}`;
}

/**
 * Lists up to `namesMax` names, and says how many more there are.
 * @param count The total, if `names` is incomplete.
 */
function listed(names: readonly string[], count = names.length): string {
  const more = count - Math.min(names.length, namesMax);
  return names.slice(0, namesMax).join(", ") + (more > 0 ? ` and ${formatCount(more)} more` : "");
}

function problem(what: string, todo: string): Finding {
  return { severity: "problem", what, todo };
}

function warning(what: string, todo: string): Finding {
  return { severity: "warning", what, todo };
}

function lowerFirst(sentence: string): string {
  return sentence.slice(0, 1).toLowerCase() + sentence.slice(1);
}
