/**
 * Events that a large set of runs must cover: role changes, messages, faults, responses to clients, and results of
 * recovery. If one is missing, the runs don't test what they should.
 * @module
 */
import { type RaftEvent, raftEvents } from "../../raft/effects.ts";
import { messageNames } from "./network.ts";
import { faultKinds } from "./plan.ts";

/**
 * Events that random runs need not cover. Each entry names the script in `src/raft/testdata` or the test that covers
 * the event instead, if there is one, and gives the reason.
 */
const leftToScripts: Partial<Readonly<Record<RaftEvent, string>>> = {
  "rejected a vote: below the floor":
    "rules/floor: a replica seldom gets such a vote request between installing a checkpoint and catching up",
  "stepped down: cannot write":
    "rules/cannot-write: only one run in 5,000 has enough disk space to start up, but not to write a leader's frame",
  "skipped corruption in trimmed batches":
    "src/replica/raft-driver.slow.test.ts: the other replicas would have to trim just as the corruption occurs",
  "stopped: the leader lost data": "why/10-leads-on-in-its-term: needs a broken disk or core, and the run would fail",
  "stopped: two valid logs conflict": "rules/corruption-both-valid: needs a broken core",
  "stopped: the catalogue is stopped": "follows another stop, and the run would fail",
  "stopped: two leaders of a term": "impossible while votes are durable, and the run would fail",
  "stopped: asked to truncate committed batches": "impossible in a correct core, and the run would fail",
};

/** Messages that random runs need not cover, and why. */
const messagesLeft: readonly string[] = [
  // These messages need a batch that is corrupted in transit or on the leader. In the simulation, corrupt replicas find
  // their own corruption first.
  "message: bad batch",
  "message: disagree",
];

/** Events so rare that a few thousand runs cover only some of them. Each test lists which of them it expects. */
export const seldom = {
  leader: "stepped down: corrupt log",
  voter: "a voter came back with another disk",
  gone: "message: gone",
} as const;

/** Events so rare that a few hundred runs may miss them. */
export const rare: readonly string[] = [
  "rejected a vote: addressed to another replica",
  "rejected a vote: the term is old",
  "client: append closed",
  "client: append duplicate",
  "retention found a deleted stream",
  ...Object.values(seldom),
];

/** Events that must occur at least once in a set of runs. */
export const mustHappen: readonly string[] = [
  ...raftEvents.filter((event) => !(event in leftToScripts) && event !== seldom.leader),
  ...Object.values(messageNames).filter((name) => !messagesLeft.includes(name) && name !== seldom.gone),
  ...faultKinds.map((kind) => `fault: ${kind}`),
  "fault injected into a leader",
  "process ended during startup",
  "message arrived after its session ended",
  "a disk failed",
  "a disk was lost",
  "an old disk was restored",
  "power cut",
  "power cut that lost sectors",
  "the durable state was audited",
  "a later checkpoint was verified",
  "a bit was flipped",
  "a node stayed down at the end",
  // Dormancy.
  ...["follower", "prospective", "candidate", "leader"].map((role) => `forced to sleep: ${role}`),
  "the queue woke a group",
  "replicas converged without a client",
  // Members and groups.
  "a voter was added",
  "a voter was removed",
  "a replica was removed",
  "transfer rejected",
  "deleted a group",
  "removed a group",
  "truncated a prefix",
  "retention dropped records",
  "retention found a deleted stream",
  // Responses to clients.
  ...["ok", "duplicate", "offset", "closed"].map((answer) => `client: append ${answer}`),
  ...["linearizable", "local", "atLeast"].flatMap((read) => [
    `client: ${read} read answer`,
    `client: ${read} read unavailable`,
  ]),
  "client: linearizable read unknown",
  "client: atLeast read unknown",
  // Results of recovery.
  "start: created",
  "start: clean",
  "start: recovered",
  "start: unflushed batches in the journal",
  "start: bytes above a flushed position kept",
];
