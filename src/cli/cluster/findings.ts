/**
 * What is wrong with a cluster, and what to do about it.
 * @module
 */
import { exposureWords } from "../../base/exposure.ts";
import { toExposures } from "../../wire/exposure.ts";
import {
  LagReason,
  type Server,
  ServerHealth,
  ServerRole,
  ServerState,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toNotices } from "../../wire/notice.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { formatBytes, formatCount, formatDuration } from "../units.ts";
import type { Picture } from "./overview.ts";

/** A `problem` stops somebody now; a `warning` may do so later. Each has a sentence or two without control characters. */
export interface Finding {
  readonly severity: "problem" | "warning";
  readonly what: string;
  readonly todo: string;
}

/** A follower that is further behind than either is told of. */
const lagMaxMs = 10_000;
const lagMaxBatches = 1000;
/** A node that has been dead for so long doesn't come back by itself. */
const deadLongMs = 10 * 60_000;
/** A node that starts for so long waits for something that does not come. */
const startMaxMs = 2 * 60_000;
const metaName = "_meta";
/** Streams or nodes that are named in one sentence. */
const namesMax = 5;

/** All that is wrong, the worst first. @param nowMs Milliseconds since 1970. */
export function findingsOf(picture: Picture, nowMs: number): readonly Finding[] {
  const found = [
    ...quorum(picture, nowMs),
    ...leaderless(picture),
    ...picture.servers.flatMap((server) => health(server, nowMs)),
    ...picture.servers.flatMap((server) => dead(picture, server, nowMs)),
    ...unknownVoters(picture),
    ...picture.servers.flatMap((server) => lagging(picture, server)),
    ...underReplicated(picture),
    ...voterCount(picture),
    ...votingObservers(picture),
    ...picture.servers.flatMap((server) => idle(picture, server)),
    ...picture.servers.flatMap((server) => copied(picture, server)),
    ...unreached(picture),
    ...versions(picture),
    ...exposed(picture),
    ...noticed(picture),
  ];
  return [
    ...found.filter(({ severity }) => severity === "problem"),
    ...found.filter(({ severity }) => severity === "warning"),
  ];
}

/**
 * Whether a node is up. Gossip needs some seconds to tell that one has died, so what is known from asking it counts more. Where
 * other nodes have just asked it how it is, it is up, and only its URL is wrong.
 */
export function isUp({ answered, unreached }: Picture, { id, state, health: known }: Server): boolean {
  if (answered.has(id)) return true;
  const failure = unreached.find((node) => node.id === id);
  if (state === ServerState.SUSPECT) return failure === undefined;
  return state === ServerState.ALIVE && !(failure?.isRefused === true && known === ServerHealth.UNSPECIFIED);
}

/** How a node stands, by gossip and by what it answered. */
export function standingWords(picture: Picture, server: Server, nowMs: number): string {
  const isThoughtUp = server.state === ServerState.ALIVE || server.state === ServerState.SUSPECT;
  return isThoughtUp && !isUp(picture, server) ? "no answer" : stateWords(server, nowMs);
}

/** How a node stands by gossip, and since when: `dead for 5 min`. */
export function stateWords({ state, stateSince }: Server, nowMs: number): string {
  const name = stateName(state);
  if (state === ServerState.ALIVE || stateSince === undefined) return name;
  return `${name} for ${formatDuration(nowMs - toMicros(stateSince, "state_since") / 1000)}`;
}

/** Such as `alive`. */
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

function quorum(picture: Picture, nowMs: number): Finding[] {
  const { voters } = picture.cluster;
  const missing = missingVoters(picture);
  const up = voters.length - missing.length;
  if (!hasMajority(picture)) {
    const needed = Math.floor(voters.length / 2) + 1;
    const which = missing.map((id) => {
      const server = picture.servers.find((found) => found.id === id);
      return server ? `${id} (${standingWords(picture, server, nowMs)})` : `${id} (not heard of)`;
    });
    return [
      {
        severity: "problem",
        what:
          `The cluster has no majority: ${up} of ${voters.length} voters ${up === 1 ? "is" : "are"} up, and ${needed} are needed. ` +
          `Missing: ${which.join(", ")}`,
        todo:
          "Start them with their data folders. If a majority of the disks is lost for good, stop the other nodes, and run " +
          '"tailrace repair DIR --alone" on the data folder that has the most: see "A majority is lost" in docs/cluster.md',
      },
    ];
  }
  if (hasLeader(picture)) return [];
  const what = `The cluster has no leader, though ${up} of ${voters.length} voters are up`;
  return [
    {
      severity: "problem",
      what,
      todo: "Check again in some seconds. If this stays, they can't reach each other's peer ports",
    },
  ];
}

function missingVoters(picture: Picture): readonly string[] {
  const up = new Set(picture.servers.filter((server) => isUp(picture, server)).map(({ id }) => id));
  return picture.cluster.voters.filter((id) => !up.has(id));
}

function hasMajority(picture: Picture): boolean {
  const { voters } = picture.cluster;
  return voters.length === 0 || 2 * missingVoters(picture).length < voters.length;
}

/** Whether voters can be changed, and streams recovered. An observer may follow another than the leader, and not know who leads. */
function hasLeader(picture: Picture): boolean {
  return hasMajority(picture) && !picture.cluster.leaderlessStreams.some(({ name }) => name === metaName);
}

function leaderless(picture: Picture): Finding[] {
  const { leaderless: all, leaderlessStreams } = picture.cluster;
  const streams = leaderlessStreams.filter(({ name }) => !name.startsWith("_"));
  // The cluster's own log is counted there, and is no stream of a user.
  const count = all - BigInt(leaderlessStreams.length - streams.length);
  if (streams.length === 0) return [];
  const up = new Set(picture.servers.filter((server) => isUp(picture, server)).map(({ id }) => id));
  // A node that was removed may not be known any more, and one that came back with another disk has lost its copies.
  const down = new Set(
    streams.flatMap(({ voters, replacedVoters }) => voters.filter((id) => !up.has(id) || replacedVoters.includes(id))),
  );
  const missing = [...new Set(streams.flatMap(({ voters }) => voters.filter((id) => id !== "" && down.has(id))))];
  const names = some(streams.map(({ name }) => name));
  const has = count === 1n ? "has" : "have";
  const what = `${counted(count, "stream")} ${has} no leader and can't be appended to`;
  const isDown = (voters: readonly string[]) => 2 * voters.filter((id) => down.has(id)).length >= voters.length;
  // A copy that is being filled names the voters of an earlier time. One without a name is a standalone node, or a restored one.
  const mayPass = streams.every(({ voters }) => voters.includes("") || !isDown(voters));
  // Only a node that was removed knows which streams have not moved away from it yet.
  const removed = picture.servers.flatMap(({ id, role, isVoter }) =>
    role === ServerRole.VOTER && !isVoter && !up.has(id) ? id : [],
  );
  if (mayPass && removed.length > 0) {
    const why = `The only copy may be on a node that was removed and is down: ${some(removed)}`;
    const todo =
      "Keep its data folder, whatever HOLDS says. If this stays, start it with its data, and stop it when it holds no stream. " +
      `If its disk is lost for good, run "tailrace cluster recover ${removed.join(" ")}" to see what is lost`;
    return [{ severity: "problem", what: `${what}: ${names}. ${why}`, todo }];
  }
  if (mayPass) {
    const todo = "Check again in some seconds. If this stays, the nodes that have these streams can't reach each other";
    return [{ severity: "problem", what: `${what}: ${names}`, todo }];
  }
  const why = `A majority of ${count === 1n ? "its" : "their"} copies is on nodes that are down or lost their data: ${some(missing)}`;
  const wait = missing.every((id) => up.has(id)) ? "If these nodes have just joined, check again in a minute. " : "";
  const todo = hasLeader(picture)
    ? `${wait}Start these nodes with their data. If the disks are lost for good, ` +
      `run "tailrace cluster recover ${missing.join(" ")}" to see what is lost`
    : "Start these nodes with their data. Streams can be recovered without them once the cluster has a leader";
  return [{ severity: "problem", what: `${what}: ${names}. ${why}`, todo }];
}

function health({ id, health: kind, healthReason: why, stateSince }: Server, nowMs: number): Finding[] {
  switch (kind) {
    case ServerHealth.DEGRADED:
      return [{ severity: "problem", what: `Node ${id} is degraded: ${why}`, todo: "See the log of that node" }];
    case ServerHealth.STARTING: {
      const isLate = stateSince !== undefined && nowMs - toMicros(stateSince, "state_since") / 1000 > startMaxMs;
      const todo = isLate ? "See the log of that node" : "Check again in some seconds";
      return [{ severity: isLate ? "problem" : "warning", what: `Node ${id} is starting: ${why}`, todo }];
    }
    case ServerHealth.STOPPING:
      return [{ severity: "warning", what: `Node ${id} is stopping: ${why}`, todo: "" }];
    default:
      return [];
  }
}

const startAgain = "Start it again. If its disk is lost, start it with an empty data folder";

function dead(picture: Picture, server: Server, nowMs: number): Finding[] {
  const { id, isVoter, stateSince, blockedSerialNumber } = server;
  if (blockedSerialNumber !== "") {
    const what = `Other nodes reject node ${id}, because the access policy blocks its certificate (serial:${blockedSerialNumber})`;
    const todo =
      'Renew it with "tailrace certs renew", and the node joins them again. If the block was a mistake, run ' +
      `"tailrace acl unblock serial:${blockedSerialNumber}". If the node was stolen, run "tailrace cluster remove ${id}"`;
    return [{ severity: "warning", what, todo }];
  }
  if (server.state === ServerState.DEAD && picture.answered.has(id)) {
    const what = `Node ${id} answers here, but other nodes can't reach it`;
    return [{ severity: "warning", what, todo: `Check that they can reach its peer port, ${server.peerAddress}` }];
  }
  // Without a majority the missing voters are named already, and can't be removed.
  if (!isVoter || isUp(picture, server) || !hasMajority(picture)) return [];
  const forMs = stateSince === undefined ? 0 : nowMs - toMicros(stateSince, "state_since") / 1000;
  const what = `Voter ${id} is down: ${standingWords(picture, server, nowMs)}`;
  const todo =
    forMs < deadLongMs
      ? startAgain
      : `Start it again. If it is gone for good, run "tailrace cluster remove ${id}" and add another node`;
  return [{ severity: "warning", what, todo }];
}

/** Voters of which no node has heard since it started. */
function unknownVoters(picture: Picture): Finding[] {
  // Without a majority they are named already.
  if (!hasMajority(picture)) return [];
  const unknown = picture.cluster.voters.filter((id) => !picture.servers.some((server) => server.id === id));
  return unknown.map((id) => ({ severity: "warning", what: `Voter ${id} is down: not heard of`, todo: startAgain }));
}

function lagging(picture: Picture, { id, lag }: Server): Finding[] {
  if (lag === undefined) return [];
  const server = picture.servers.find((found) => found.id === id);
  // Of one that is down or blocked it is said that it is.
  if (server && (!isUp(picture, server) || server.blockedSerialNumber !== "")) return [];
  const { ms = 0n, batches = 0n, bytes, stream, streams, reason } = lag;
  if (lag.batches === undefined && reason === LagReason.UNSPECIFIED) {
    const more = streams > 1n ? `, and is behind in ${counted(streams - 1n, "other stream")}` : "";
    const todo = "Check again in a while. If the copy never begins, see its log: it must reach the leader's peer port";
    return [{ severity: "warning", what: `Node ${id} is getting a copy of ${stream}${more}`, todo }];
  }
  if (ms < lagMaxMs && batches < lagMaxBatches && reason !== LagReason.NOT_FOLLOWING) return [];
  const far = [
    ...(batches > 0n ? [`${counted(batches, "batch", "batches")}`] : []),
    ...(bytes === undefined ? [] : [`about ${formatBytes(Number(bytes))}`]),
    ...(ms > 0n ? [formatDuration(Number(ms))] : []),
  ].join(", ");
  const others = streams > 1n ? `, and less in ${counted(streams - 1n, "other stream")}` : "";
  const behind = `Node ${id} is ${far === "" ? "" : `${far} `}behind in ${stream}${others}`;
  switch (reason) {
    case LagReason.NOT_FOLLOWING:
      return [
        {
          severity: "warning",
          what: `${behind}: it does not follow the leader`,
          todo: "See its log. It and the leader must reach each other's peer ports",
        },
      ];
    case LagReason.SLOW:
      return [
        {
          severity: "warning",
          what: `${behind}: its disk or its network is slower than the appends`,
          todo: "Check that node's disk and network",
        },
      ];
    default:
      return [{ severity: "warning", what: `${behind}: it is catching up`, todo: "Check again in a while" }];
  }
}

function underReplicated({ cluster }: Picture): Finding[] {
  const { underReplicated: count, underReplicatedStreams: names } = cluster;
  if (count === 0n) return [];
  const lack = count === 1n ? "has fewer replicas than it should" : "have fewer replicas than they should";
  return [
    {
      severity: "warning",
      what: `${counted(count, "stream")} ${lack}: ${some(names, Number(count))}`,
      todo: "Replicas are added automatically while the voters are up. Until then, stop no node: a lost disk may lose records",
    },
  ];
}

function voterCount(picture: Picture): Finding[] {
  const { voters, votersWanted } = picture.cluster;
  if (!hasLeader(picture)) return [];
  const spare = picture.servers.filter(
    (server) => server.role === ServerRole.VOTER && !server.isVoter && isUp(picture, server),
  );
  const [next] = spare;
  const add = next ? `Run "tailrace cluster add ${next.id}"` : "Start another node with --seeds that name these";
  if (voters.length % 2 === 0 && voters.length > 0) {
    const what =
      voters.length === 2
        ? "There are two voters: while one of them is down, nothing can be appended"
        : `There are ${voters.length} voters: the cluster survives no more lost nodes than with ${voters.length - 1}`;
    const remove = voters.length === 2 ? "" : ', or remove a voter with "tailrace cluster remove"';
    return [{ severity: "warning", what, todo: `${add}${remove}` }];
  }
  if (next === undefined || voters.length >= votersWanted) return [];
  const what = `The cluster has ${voters.length} of ${votersWanted} voters. Not a voter yet: ${some(spare.map(({ id }) => id))}`;
  return [{ severity: "warning", what, todo: `Wait until it has caught up. If it was removed, ${lowered(add)}` }];
}

/** A voter keeps its vote when it restarts with `--role observer`, as when the voters move to another region. */
function votingObservers(picture: Picture): Finding[] {
  const voting = picture.servers.filter(({ role, isVoter }) => role === ServerRole.OBSERVER && isVoter);
  const [first] = voting;
  if (first === undefined) return [];
  const next = picture.servers.find(
    (server) => server.role === ServerRole.VOTER && !server.isVoter && isUp(picture, server),
  );
  const remove = `"tailrace cluster remove ${first.id}"`;
  return [
    {
      severity: "warning",
      what: `Started as an observer, but still a voter: ${some(voting.map(({ id }) => id))}`,
      todo: next
        ? `Run "tailrace cluster add ${next.id}", then ${remove}`
        : `Start ${first.id} with --role voter, or add another voter and run ${remove}`,
    },
  ];
}

function idle(picture: Picture, server: Server): Finding[] {
  const isIdle = server.isVoter && isUp(picture, server) && server.holds === 0n;
  const enough = BigInt(picture.cluster.voters.length);
  if (!isIdle || picture.cluster.streams < enough || enough === 1n) return [];
  const what = `Node ${server.id} holds no stream, though there are ${picture.cluster.streams}`;
  return [{ severity: "warning", what, todo: "Check again in some seconds: streams are moved there automatically" }];
}

function copied({ servers }: Picture, { id, copyAddress }: Server): Finding[] {
  // With a new disk id the copy has become a node of its own.
  if (copyAddress === "" || servers.some((server) => server.peerAddress === copyAddress && server.id !== id)) return [];
  const what = `The node at ${copyAddress} was started on a copy of the data folder of node ${id}, and stays out of the cluster`;
  return [{ severity: "warning", what, todo: "Its log and its /readyz say how to go on" }];
}

function unreached(picture: Picture): Finding[] {
  return picture.unreached.flatMap(({ id, url, why, isRefused, hint }) => {
    const server = picture.servers.find((found) => found.id === id);
    // A node that is starting, stopping or degraded has a line of its own.
    if (!server || !isUp(picture, server) || isKnownUnwell(server)) return [];
    const isHeard = server.health === ServerHealth.SERVING;
    const what = `Node ${id} ${isHeard ? "is up, but " : ""}does not answer at ${url}: ${why}`;
    const unchecked = "The streams that it leads were not checked";
    if (hint !== undefined) {
      return [{ severity: "warning", what, todo: `${hint}. ${unchecked}` }];
    }
    const advice = `Set its --advertise-api to a URL that works from here. ${unchecked}`;
    // No answer in time can also mean that the node, or this machine, is overloaded.
    const todo = isHeard && isRefused ? advice : `Check again in some seconds. If this stays, ${lowered(advice)}`;
    return [{ severity: "warning", what, todo }];
  });
}

function isKnownUnwell({ health: kind }: Server): boolean {
  return kind === ServerHealth.DEGRADED || kind === ServerHealth.STARTING || kind === ServerHealth.STOPPING;
}

function versions(picture: Picture): Finding[] {
  const up = picture.servers.filter((server) => isUp(picture, server));
  const found = [...new Set(up.map(({ version }) => version))].sort();
  if (found.length < 2) return [];
  return [
    {
      severity: "warning",
      what: `Nodes run versions ${found.join(" and ")}`,
      todo: "Upgrade all nodes to the newer one",
    },
  ];
}

/** Nodes that strangers can use. Most often, all nodes of a cluster are alike. */
function exposed({ servers }: Picture): Finding[] {
  const known = servers.map(({ id, exposures }) => ({ id, exposures: toExposures(exposures) }));
  return [...new Set(known.flatMap(({ exposures }) => exposures))].map((exposure) => {
    const ids = known.filter(({ exposures }) => exposures.includes(exposure)).map(({ id }) => id);
    const { what, todo } = exposureWords[exposure];
    return { severity: "warning", what: `${onNodes(ids)}, ${what}`, todo };
  });
}

/** Other reports of nodes about their security. Nodes with the same report share a finding. */
function noticed({ servers }: Picture): Finding[] {
  const known = servers.flatMap(({ id, notices }) => toNotices(notices).map((notice) => ({ id, notice })));
  const firsts = known.filter(({ notice }, at) => known.findIndex((one) => one.notice.what === notice.what) === at);
  return firsts.map(({ notice: { severity, what, todo } }) => {
    const ids = known.filter(({ notice }) => notice.what === what).map(({ id }) => id);
    return { severity, what: `${onNodes(ids)}, ${what}`, todo };
  });
}

function onNodes(ids: readonly string[]): string {
  return `On ${ids.length === 1 ? "node" : "nodes"} ${some(ids)}`;
}

/** @param count Of all names, if `names` has only the first ones. */
function some(names: readonly string[], count = names.length): string {
  const more = count - Math.min(names.length, namesMax);
  return names.slice(0, namesMax).join(", ") + (more > 0 ? ` and ${formatCount(more)} more` : "");
}

function counted(count: bigint, one: string, many = `${one}s`): string {
  return `${formatCount(Number(count))} ${count === 1n ? one : many}`;
}

function lowered(sentence: string): string {
  return sentence.slice(0, 1).toLowerCase() + sentence.slice(1);
}
