/** The findings for a cluster, given the responses of its nodes. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  ClusterSchema,
  Exposure,
  LagReason,
  LagSchema,
  type Notice,
  NoticeSchema,
  type Server,
  ServerHealth,
  ServerRole,
  ServerSchema,
  ServerState,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { findingsOf } from "./findings.ts";
import type { Overview, Unreached } from "./overview.ts";

const nowMs = 1_000_000_000;
const ago = (seconds: number) => fromMicros((nowMs - seconds * 1000) * 1000);
type ServerInit = Partial<Omit<Server, "$typeName" | "$unknown">>;

interface Case {
  readonly name: string;
  readonly voters?: readonly string[];
  readonly cluster?: MessageInitShape<typeof ClusterSchema>;
  /** Overrides for nodes, by id. An unknown id adds a node. */
  readonly nodes?: { readonly [id: string]: ServerInit };
  readonly answered?: readonly string[];
  readonly unreached?: readonly Unreached[];
  readonly expected: readonly string[];
}

const dead = (seconds: number): ServerInit => ({ state: ServerState.DEAD, stateSince: ago(seconds) });
const lag = (reason: LagReason, ms: number, batches: number, streams = 1): ServerInit => ({
  lag: create(LagSchema, {
    stream: "orders",
    batches: BigInt(batches),
    ms: BigInt(ms),
    reason,
    streams: BigInt(streams),
  }),
});

const refusing = (id: string): Unreached => {
  return { id, url: `http://${id}:8400`, why: `http://${id}:8400 refuses connections`, isRefused: true };
};
const timingOut = (id: string): Unreached => ({ id, url: `http://${id}:8400`, why: "timed out", isRefused: false });
const timedOut = (id: string) =>
  `warning: Node ${id} does not answer at http://${id}:8400: timed out | Check again in a few seconds. If this persists, ` +
  "set its --advertise-api to a URL that works from here. The streams that it leads were not checked";
const orRepair =
  'Only if a majority of the disks is permanently lost, stop all nodes, copy their folders, and run "tailrace repair DIR --alone --save-plan plan.json" on the most ' +
  'complete one (still intact: a). The new cluster has only the records of that folder: see "A majority is lost" in docs/reference/cluster-recovery.md, or in kubernetes.md. ' +
  'Streams that start empty may be intact in other folders, even in repaired ones: see "Get streams from another folder" in docs/reference/data-folders.md';
const startOrRepair = (nodes: string) => `Start ${nodes} with the same data, and nothing is lost. ${orRepair}`;
const orRecover = (nodes: string) =>
  `Only if the disks are permanently lost, run "tailrace cluster recover ${nodes}" to see what is lost`;
const earlierDisk = (node: string, named: string) =>
  `If ${node} just joined, check again in a minute. Otherwise, go back to those disks, and keep the current ones too. A repaired journal counts as a lost disk. ` +
  `${orRecover(named)}. Leave ${node} running: it then keeps the copies on the current disks`;
const metaWithout = (...replacedVoters: string[]) => ({
  leader: "",
  leaderless: 1n,
  leaderlessStreams: [{ name: "_meta", voters: ["a", "b", "c"], replacedVoters }],
});

const cases: readonly Case[] = [
  { name: "all is well", expected: [] },
  { name: "the queried node is a follower that does not know the leader", cluster: { leader: "" }, expected: [] },
  { name: "a standalone node", voters: ["a"], expected: [] },
  { name: "90 % of streams_max", cluster: { streams: 9000n, streamsMax: 10_000n }, expected: [] },
  {
    name: "close to the highest streams_max",
    cluster: { streams: 1_800_001n, streamsMax: 2_000_000n },
    expected: [
      "warning: The cluster has 1,800,001 streams, and streams_max is 2,000,000: soon no stream can be created | " +
        "Delete streams that you don't need, or use a second cluster: this limit can't be raised",
    ],
  },
  {
    name: "at a lower streams_max",
    cluster: { streams: 20n, streamsMax: 20n },
    expected: [
      "warning: The cluster has 20 streams, and streams_max is 20: no stream can be created | " +
        "Delete streams that you don't need, or raise the limit on all nodes, up to 2000000 if their memory and inodes allow",
    ],
  },
  {
    name: "more streams are under-replicated than the nodes list by name",
    cluster: { underReplicated: 2000n, underReplicatedStreams: ["orders", "users"] },
    expected: [
      "warning: 2,000 streams have fewer replicas than they should: orders, users and 1,998 more | " +
        "Replicas are added automatically while the voters are up. Don't stop any node until that is done: losing a disk may lose records",
    ],
  },
  {
    name: "a majority is missing",
    nodes: { b: dead(700), c: { state: ServerState.UNSPECIFIED } },
    cluster: { leader: "" },
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up, and 2 are needed. Missing: b (dead for 11 min), c (not heard of) | " +
        startOrRepair("b, c"),
    ],
  },
  {
    name: "a majority refuses connections, and gossip has not noticed",
    nodes: { b: { state: ServerState.SUSPECT }, c: {} },
    cluster: {
      leader: "",
      streams: 1n,
      leaderless: 2n,
      leaderlessStreams: ["_meta", "orders"].map((name) => ({ name, voters: ["a", "b", "c"] })),
    },
    unreached: [refusing("b"), refusing("c")],
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up, and 2 are needed. Missing: b (no answer), c (no answer) | " +
        startOrRepair("b, c"),
      "problem: 1 stream has no leader and can't be appended to: orders. A majority of its copies needs nodes that are down: b, c | " +
        "Start these nodes with their data. Streams can't be recovered until the cluster has a leader",
    ],
  },
  {
    name: "one node refuses connections, and gossip has not noticed",
    unreached: [refusing("c")],
    expected: ["warning: Voter c is down: no answer | Start it again, and keep its data: streams may depend on it"],
  },
  {
    name: "a suspect node that answers is up",
    nodes: { c: { state: ServerState.SUSPECT } },
    answered: ["c"],
    expected: [],
  },
  {
    name: "a voter that has been down since the others started",
    voters: ["a", "b", "x"],
    expected: [
      "warning: Voter x is down: no running node has any information about it | Start it again. If its disk is lost, start it with an empty data folder",
    ],
  },
  {
    name: "a node whose certificate is blocked, though clients can reach it",
    nodes: { c: { ...dead(700), ...lag(LagReason.NOT_FOLLOWING, 0, 5), blockedSerialNumber: "1c5e" } },
    answered: ["c"],
    expected: [
      "warning: Other nodes reject node c, because the access policy blocks its certificate (serial:1c5e) | " +
        'Renew the certificate with "tailrace certs renew", and the node will rejoin. If the block was a mistake, run ' +
        '"tailrace acl unblock serial:1c5e". If the node was stolen, run "tailrace cluster remove c"',
    ],
  },
  {
    name: "a node on a copied data folder stays out of the cluster",
    nodes: { b: { copyAddress: "10.0.0.9:8401" } },
    expected: [
      "warning: The node at 10.0.0.9:8401 was started on a copy of the data folder of node b, and stays out of the cluster | " +
        "See its log or its /readyz for what to do",
    ],
  },
  {
    name: "a node on a copied data folder has since joined under its own id",
    nodes: { b: { copyAddress: "10.0.0.9:8401" }, c: { peerAddress: "10.0.0.9:8401" } },
    expected: [],
  },
  {
    name: "a voter that no node has heard of counts as missing",
    voters: ["a", "x", "y"],
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up, and 2 are needed. Missing: x (not heard of), y (not heard of) | " +
        startOrRepair("x, y"),
    ],
  },
  {
    name: "a voter from the time of a standalone node has no id",
    voters: [""],
    cluster: { leader: "" },
    expected: [
      "problem: The cluster has no majority: 0 of 1 voters are up, and 1 is needed. Missing: the node that was standalone (not heard of) | " +
        startOrRepair("the node that was standalone").replace(" (still intact: a)", ""),
    ],
  },
  {
    name: "no leader, though all voters are up",
    cluster: { leader: "", leaderless: 1n, leaderlessStreams: [{ name: "_meta", voters: ["a", "b", "c"] }] },
    expected: [
      "problem: The cluster has no leader, though 3 of 3 voters are up | " +
        "Check again in a few seconds. If this persists, the voters can't reach each other's peer ports",
    ],
  },
  {
    name: "a stream without a leader, while a node that was removed is down",
    nodes: { d: { ...dead(5), role: ServerRole.VOTER, isVoter: false } },
    cluster: { leaderless: 1n, leaderlessStreams: [{ name: "single", voters: ["b"] }] },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: single. The only copy may be on a node that was removed and is " +
        "down: d | Keep that node's data folder, even if the HOLDS column shows 0. If this persists, start the node with its data, and stop it when it holds no " +
        `stream. ${orRecover("d")}`,
    ],
  },
  {
    name: "a removed node comes before the earlier disk that a blank copy names",
    nodes: { d: { ...dead(5), role: ServerRole.VOTER, isVoter: false } },
    cluster: {
      leaderless: 1n,
      leaderlessStreams: [{ name: "s", voters: ["b"], replacedVoters: ["b"], placement: ["b"] }],
    },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: s. The only copy may be on a node that was removed and is down: d. " +
        "A majority of its copies needs earlier disks of b | Keep that node's data folder, even if the HOLDS column shows 0. " +
        `If this persists, start the node with its data, and stop it when it holds no stream. ${earlierDisk("b", "d b")}`,
    ],
  },
  {
    name: "an earlier disk is named once a recovery has taken the vote of the node that is down",
    cluster: { leaderless: 1n, leaderlessStreams: [{ name: "s", voters: ["a", "b", "d"], replacedVoters: ["b"] }] },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: s. A majority of its copies needs nodes that are down: d. " +
        `A majority of its copies needs earlier disks of b | Start d with the same data. ${earlierDisk("b", "d b")}`,
    ],
  },
  {
    name: "streams without a leader, whose voters are down",
    nodes: { c: dead(5) },
    cluster: { leaderless: 2n, leaderlessStreams: ["s1", "s2"].map((name) => ({ name, voters: ["c"] })) },
    expected: [
      "problem: 2 streams have no leader and can't be appended to: s1, s2. A majority of their copies needs nodes that " +
        `are down: c | Start these nodes with their data. ${orRecover("c")}`,
      "warning: Voter c is down: dead for 5.0 s | Start it again, and keep its data: streams depend on it",
    ],
  },
  {
    name: "a stream without a majority is named before those in an election, and only it gets the cause",
    nodes: { c: dead(5) },
    cluster: {
      leaderless: 2n,
      leaderlessStreams: [
        { name: "s1", voters: ["a", "b", "c"] },
        { name: "s2", voters: ["c"] },
      ],
    },
    expected: [
      "problem: 2 streams have no leader and can't be appended to: s2, s1. A majority of the copies of s2 needs nodes that " +
        `are down: c | Start these nodes with their data. ${orRecover("c")}`,
      "warning: Voter c is down: dead for 5.0 s | Start it again, and keep its data: streams depend on it",
    ],
  },
  {
    name: "while a voter is down, an earlier disk is mentioned, but not given up",
    nodes: { c: dead(5) },
    cluster: {
      leaderless: 2n,
      leaderlessStreams: [
        { name: "s1", voters: ["c"] },
        { name: "s2", voters: ["b"], replacedVoters: ["b"] },
      ],
    },
    expected: [
      "problem: 2 streams have no leader and can't be appended to: s1, s2. A majority of their copies needs nodes that " +
        "are down: c. Instead or in addition, s2 may need earlier disks of b | " +
        `Start these nodes with their data. ${orRecover("c")}. Keep the earlier and the current disks of b`,
      "warning: Voter c is down: dead for 5.0 s | Start it again, and keep its data: streams depend on it",
    ],
  },
  {
    name: "many streams without a leader",
    cluster: {
      leaderless: 1234n,
      leaderlessStreams: Array.from({ length: 7 }, (_, at) => ({ name: `s${at}`, voters: ["a", "b", "c"] })),
    },
    expected: [
      "problem: 1,234 streams have no leader and can't be appended to: s0, s1, s2, s3, s4 and 1,229 more | " +
        "Check again in a few seconds. If this persists, the nodes that have these streams lack CPU (see tailrace_event_loop_delay_seconds) " +
        "or can't reach each other, or their copies are corrupt " +
        'or were repaired: "tailrace cluster recover" lists those streams, and changes nothing',
    ],
  },
  {
    name: "a degraded node is listed before a dead one",
    nodes: { a: dead(20), b: { health: ServerHealth.DEGRADED, healthReason: "no room" } },
    expected: [
      "problem: Node b is degraded: no room | See the log of that node",
      "warning: Voter a is down: dead for 20 s | Start it again. If its disk is lost, start it with an empty data folder",
    ],
  },
  {
    name: "a node that is stopping",
    nodes: { c: { health: ServerHealth.STOPPING, healthReason: "it was told to" } },
    expected: ["warning: Node c is stopping: it was told to | "],
  },
  { name: "a dead observer is not reported", nodes: { o: { ...dead(10), role: ServerRole.OBSERVER } }, expected: [] },
  {
    name: "a node that answers, but that its peers can't reach",
    nodes: { c: { ...dead(10), peerAddress: "10.0.0.3:8401" } },
    answered: ["c"],
    expected: [
      "warning: Node c answers this command, but other nodes can't reach it | " +
        "Check that the other nodes can reach its peer port, 10.0.0.3:8401",
    ],
  },
  { name: "a small lag is not reported", nodes: { b: lag(LagReason.UNSPECIFIED, 9999, 999) }, expected: [] },
  {
    name: "a node that has lagged for a long time",
    nodes: { b: lag(LagReason.UNSPECIFIED, 10_000, 1) },
    expected: ["warning: Node b is 1 batch, 10 s behind in orders: it is catching up | Check again in a while"],
  },
  {
    name: "a full node that lags is not said to be catching up",
    nodes: { b: { ...lag(LagReason.UNSPECIFIED, 10_000, 1), health: ServerHealth.DEGRADED, healthReason: "full" } },
    expected: [
      "problem: Node b is degraded: full | See the log of that node",
      "warning: Node b is 1 batch, 10 s behind in orders | First find out why it is degraded",
    ],
  },
  {
    name: "a slow node that is far behind",
    nodes: { b: lag(LagReason.SLOW, 100, 12_000, 4) },
    expected: [
      "warning: Node b is 12,000 batches, 0.1 s behind in orders, and also lags in 3 other streams: its disk or " +
        "network can't keep up | Check that node's disk and network",
    ],
  },
  {
    name: "a live node that does not follow, with an unknown lag",
    nodes: { b: { lag: create(LagSchema, { stream: "orders", reason: LagReason.NOT_FOLLOWING, streams: 1n }) } },
    expected: [
      "warning: Node b is behind in orders: it does not follow the leader | " +
        "This is normal for some seconds after a start. If it persists, see that node's log: it must reach the leader's peer port",
    ],
  },
  {
    name: "a node that is waiting for its replicas, as after a restore",
    nodes: { b: { lag: create(LagSchema, { stream: "orders", streams: 3n }) } },
    expected: [
      "warning: Node b is getting a copy of orders, and is behind in 2 other streams | " +
        "Check again in a while, and meanwhile don't stop another node. If the copy never starts, see that node's log: the node must be able to reach the leader's peer port. " +
        'After a repair, "tailrace cluster recover" shows whether the stream has lost its majority',
    ],
  },
  {
    name: "the lag of a node that is down is not reported",
    nodes: { b: { ...dead(10), ...lag(LagReason.NOT_FOLLOWING, 99_000, 99_000) } },
    expected: [
      "warning: Voter b is down: dead for 10 s | Start it again. If its disk is lost, start it with an empty data folder",
    ],
  },
  {
    name: "two voters",
    voters: ["a", "b"],
    expected: [
      'warning: There are two voters: if either goes down, nothing can be appended | Run "tailrace cluster add c"',
    ],
  },
  {
    name: "four voters",
    voters: ["a", "b", "c", "d"],
    nodes: { d: {} },
    expected: [
      "warning: There are 4 voters: the cluster survives no more failures than with 3 | " +
        'Start another node with these nodes in --seeds, or remove a voter with "tailrace cluster remove"',
    ],
  },
  {
    name: "fewer voters than configured",
    voters: ["a", "b", "c"],
    cluster: { votersWanted: 5 },
    nodes: { d: {}, o: { role: ServerRole.OBSERVER } },
    expected: [
      "warning: The cluster has 3 of 5 voters. Not a voter yet: d | " +
        "Wait until that node has caught up. If this persists, see its log",
    ],
  },
  {
    name: "voters that were restarted as observers, and a node to take their place",
    nodes: { b: { role: ServerRole.OBSERVER }, c: { role: ServerRole.OBSERVER }, d: {} },
    expected: [
      "warning: These nodes were started as observers, but are still voters: b, c | " +
        'Run "tailrace cluster add d", then "tailrace cluster remove b"',
    ],
  },
  {
    name: "a removed node that has died, before gossip has noticed",
    nodes: { d: { isRemoved: true, health: ServerHealth.UNSPECIFIED } },
    unreached: [refusing("d")],
    answered: ["a", "b", "c"],
    expected: [
      "warning: Node d was removed and does not answer, so the streams that it may still hold were not checked | Check again in a few seconds",
    ],
  },
  {
    name: "a voter that was restarted as an observer, after another has taken its place",
    voters: ["a", "b", "c", "d"],
    nodes: { c: { role: ServerRole.OBSERVER }, d: {} },
    expected: [
      "warning: There are 4 voters: the cluster survives no more failures than with 3 | Start another node with these nodes in --seeds, " +
        'or remove a voter with "tailrace cluster remove"',
      'warning: These nodes were started as observers, but are still voters: c | Run "tailrace cluster remove c"',
    ],
  },
  {
    name: "a voter that was restarted as an observer, and no node to take its place",
    nodes: { c: { role: ServerRole.OBSERVER } },
    expected: [
      "warning: These nodes were started as observers, but are still voters: c | " +
        'Start c with --role voter, or add another voter and run "tailrace cluster remove c"',
    ],
  },
  {
    name: "a voter without streams",
    nodes: { a: { holds: 33n }, c: { holds: 0n } },
    cluster: { streams: 33n },
    expected: [
      "warning: Node c holds none of the cluster's 33 streams | " +
        "Check again in a few seconds: streams are moved there automatically",
    ],
  },
  {
    name: "a voter without streams, in a cluster with too few streams to move any",
    nodes: { a: { holds: 32n }, c: { holds: 0n } },
    cluster: { streams: 32n },
    expected: [],
  },
  {
    name: "a node that its peers can reach refuses this command's connection",
    nodes: { b: { health: ServerHealth.SERVING } },
    unreached: [refusing("b")],
    expected: [
      "warning: Node b is up, but does not answer at http://b:8400: http://b:8400 refuses connections | " +
        "Set its --advertise-api to a URL that works from here. The streams that it leads were not checked",
    ],
  },
  {
    name: "a node has a certificate that is not trusted here",
    nodes: { b: { health: ServerHealth.SERVING } },
    unreached: [{ id: "b", url: "https://b", why: "untrusted", isRefused: false, hint: "Name it with --ca" }],
    expected: [
      "warning: Node b is up, but does not answer at https://b: untrusted | " +
        "Name it with --ca. The streams that it leads were not checked",
    ],
  },
  {
    name: "a node times out, but gossip says that it is alive",
    unreached: [{ id: "b", url: "http://10.0.0.2:8400", why: "timed out", isRefused: false }],
    expected: [
      "warning: Node b does not answer at http://10.0.0.2:8400: timed out | Check again in a few seconds. If this persists, " +
        "set its --advertise-api to a URL that works from here. The streams that it leads were not checked",
    ],
  },
  {
    name: "a node that its peers can reach times out",
    nodes: { b: { health: ServerHealth.SERVING } },
    unreached: [{ id: "b", url: "http://10.0.0.2:8400", why: "timed out", isRefused: false }],
    expected: [
      "warning: Node b is up, but does not answer at http://10.0.0.2:8400: timed out | Check again in a few seconds. If this " +
        "persists, set its --advertise-api to a URL that works from here. The streams that it leads were not checked",
    ],
  },
  {
    name: "a starting node can't be queried, and its peers know why",
    nodes: { b: { health: ServerHealth.STARTING, healthReason: "3 of 9 streams are read", stateSince: ago(5) } },
    unreached: [{ id: "b", url: "http://10.0.0.2:8400", why: "the node starts", isRefused: false }],
    expected: ["warning: Node b is starting: 3 of 9 streams are read | Check again in a few seconds"],
  },
  {
    name: "a node that has been starting for too long",
    nodes: { b: { health: ServerHealth.STARTING, healthReason: "waiting for a leader", stateSince: ago(121) } },
    expected: ["problem: Node b is starting: waiting for a leader | See the log of that node"],
  },
  {
    name: "a restored stream whose new replica is still catching up",
    cluster: { leaderless: 1n, leaderlessStreams: [{ name: "s", voters: [""] }] },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: s | Check again in a few seconds. If this persists, the nodes that have " +
        "these streams lack CPU (see tailrace_event_loop_delay_seconds) " +
        "or can't reach each other, or their copies are corrupt " +
        'or were repaired: "tailrace cluster recover" lists those streams, and changes nothing',
    ],
  },
  {
    name: "a restored stream whose new copy still names the disks of the old cluster",
    cluster: { leaderless: 1n, leaderlessStreams: [{ name: "s", voters: ["a", "b"], replacedVoters: ["a", "b"] }] },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: s. A majority of its copies needs earlier disks of a, b | " +
        earlierDisk("a, b", "a b"),
    ],
  },
  {
    name: "only the consumers' stream has lost its majority",
    cluster: { leaderless: 1n, leaderlessStreams: [{ name: "_consumers", voters: ["a", "x", "y"] }] },
    expected: [
      "problem: 1 stream has no leader and can't be appended to: _consumers. A majority of its copies needs nodes that " +
        `are down: x, y | Start these nodes with their data. ${orRecover("x y")}`,
    ],
  },
  {
    name: "a majority runs on new disks",
    cluster: metaWithout("b", "c"),
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up with its data, and 2 are needed. Missing: b (runs on a new disk), " +
        "c (runs on a new disk) | A new disk can't vote until a majority admits it, so waiting doesn't help. " +
        `Start b, c with the earlier data, if that is intact, and nothing is lost. A folder whose journal was corrupt counts as a lost disk, even after its repair. ${orRepair}`,
    ],
  },
  {
    name: "without a majority, no finding advises waiting for the new disks",
    cluster: metaWithout("b", "c"),
    nodes: {
      b: { health: ServerHealth.STARTING, healthReason: "waiting for a leader" },
      c: { holds: 0n, ...lag(LagReason.NOT_FOLLOWING, 100, 2, 1) },
    },
    unreached: [timingOut("c")],
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up with its data, and 2 are needed. Missing: b (runs on a new disk), " +
        "c (runs on a new disk) | A new disk can't vote until a majority admits it, so waiting doesn't help. " +
        `Start b, c with the earlier data, if that is intact, and nothing is lost. A folder whose journal was corrupt counts as a lost disk, even after its repair. ${orRepair}`,
      "warning: Node b is starting: waiting for a leader | The cluster needs a majority first",
    ],
  },
  {
    name: "the only node that answers knows no leader",
    cluster: { leader: "" },
    answered: ["a"],
    unreached: ["b", "c"].map(timingOut),
    expected: [
      "problem: The cluster may have no leader: no node that answered knows one, and b, c did not answer | " +
        "Check again in a few seconds. If this persists, ask another voter with --server",
      ...["b", "c"].map(timedOut),
    ],
  },
  {
    name: "only an observer answers, which need not know the leader",
    cluster: { leader: "" },
    nodes: { d: { role: ServerRole.OBSERVER } },
    answered: ["d"],
    unreached: ["a", "b", "c"].map(timingOut),
    expected: ["a", "b", "c"].map(timedOut),
  },
  {
    name: "one voter runs on a new disk, and another is down",
    cluster: metaWithout("b"),
    nodes: { c: dead(20) },
    expected: [
      "problem: The cluster has no majority: 1 of 3 voters is up with its data, and 2 are needed. Missing: b (runs on a new disk), " +
        `c (dead for 20 s) | ${startOrRepair("c")}`,
    ],
  },
  {
    name: "a removed node is not proposed as a voter",
    cluster: { votersWanted: 5 },
    nodes: { d: { isRemoved: true } },
    expected: [],
  },
  {
    name: "versions differ",
    nodes: { b: { version: "2.0.0" } },
    expected: ["warning: Nodes run versions 1.0.0 and 2.0.0 | Upgrade all nodes to the newest version"],
  },
  {
    name: "nodes that are open to unauthenticated callers",
    nodes: {
      a: { exposures: [Exposure.CLIENTS_TLS_OPTIONAL, Exposure.PEERS_WITHOUT_CERTIFICATES] },
      c: { exposures: [Exposure.PEERS_WITHOUT_CERTIFICATES, 99 as Exposure] },
    },
    expected: [
      "warning: On node a, clients may connect without TLS | Remove --tls-mode optional once all clients and nodes have certificates. " +
        "If this is intended, add --insecure-no-tls",
      "warning: On nodes a, c, anyone who can reach the peer port can act as a node of the cluster | " +
        'Run "tailrace certs init": it prints how to start a node with certificates. ' +
        "If this is intended, add --insecure-no-tls and --insecure-no-authentication",
    ],
  },
  {
    name: "at the limit of a node's room",
    cluster: { streams: 10_662n, streamsMax: 10_354n },
    nodes: { b: { notices: [noticeOf({ kind: "streams_room", what: "inodes are short", todo: "Enlarge it" })] } },
    expected: ["warning: On node b, inodes are short | Enlarge it"],
  },
  {
    name: "nodes that report security notices",
    nodes: {
      a: { notices: [noticeOf({ what: "it expires", todo: "Renew it" })] },
      b: { notices: [noticeOf({ what: "it has expired", todo: "Renew it", isProblem: true })] },
      c: { notices: [noticeOf({ what: "it expires", todo: "Renew it" })] },
    },
    expected: ["problem: On node b, it has expired | Renew it", "warning: On nodes a, c, it expires | Renew it"],
  },
];

describe("findingsOf()", () => {
  for (const { name, expected, ...made } of cases) {
    test(name, () =>
      assert.deepEqual(
        findingsOf(overviewOf(made), nowMs).map(({ severity, what, todo }) => `${severity}: ${what} | ${todo}`),
        expected,
      ),
    );
  }
});

function noticeOf(notice: MessageInitShape<typeof NoticeSchema>): Notice {
  return create(NoticeSchema, notice);
}

function overviewOf({
  voters = ["a", "b", "c"],
  cluster,
  nodes = {},
  answered = [],
  unreached = [],
}: Partial<Case>): Overview {
  const ids = [...new Set(["a", "b", "c", ...Object.keys(nodes)])].filter((id) => voters.length > 1 || id === "a");
  const usual = { role: ServerRole.VOTER, state: ServerState.ALIVE, version: "1.0.0", holds: 9n };
  const servers = ids.map((id) => create(ServerSchema, { ...usual, id, isVoter: voters.includes(id), ...nodes[id] }));
  const votersWanted = Math.min(voters.length, 3);
  const common = { leader: "a", term: 4n, voters: [...voters], votersWanted, streams: 9n };
  return { cluster: create(ClusterSchema, { ...common, ...cluster }), servers, answered: new Set(answered), unreached };
}
