import type { Mutant, Mutants } from "./runner.ts";

const directed = "test/sim/node-directed.test.ts";
const soon = (says: RegExp) => ({ seeds: 150, says });
const inProfile = (profile: string, says: RegExp) => ({ ...soon(says), profile });
const runs = { seeds: 2_000 };

/** Random plans find these within their first seeds, or a directed run does. */
export const frequent: readonly Mutant[] = [
  {
    broken: "an outage counts as idle time",
    rule: "outage-is-not-idle",
    instead: "const leftMicros = (deadlineOf(lifetime) ?? 0) - nowMicros;",
    runs: soon(/a stream expires early/),
  },
  {
    broken: "the wait for a stream's majority counts as idle time",
    rule: "idle-expiry-needs-leader",
    instead: "if (stream.nodes.length > 1) return false;",
    also: [{ rule: "lost-majority-is-an-outage", instead: "" }],
    runs: soon(/a stream expires early/),
  },
  {
    broken: "after an outage, retention deletes a lagging consumer's records",
    rule: "outage-adds-no-age",
    instead: "return sinceMicros + ageMicros;",
    runs: soon(/lost without notice\n {2}in "backlog/),
  },
  {
    broken: "retention by age runs on while a stream has no majority",
    rule: "lost-majority-is-an-outage",
    instead: "",
    runs: soon(/retention deletes a record early/),
  },
  {
    broken: "a late trim deletes records of a new stream",
    rule: "trim-names-its-stream",
    instead: "await whenAnswered(() => streams.trimStream(request, inTime));",
    also: [{ rule: "repeated-trim-needs-id", instead: "TrimStream: [race]," }],
    runs: soon(/a late trim/),
  },
  {
    broken: "a late close ends a new stream",
    rule: "repeated-close-needs-guard",
    instead: "return [];",
    runs: soon(/a late close/),
  },
  {
    broken: "an operator's late change of a quota undoes a later one",
    rule: "quota-is-sent-once",
    instead: "SetQuota: [repeat],",
    runs: soon(/undoes a later quota/),
  },
  {
    broken: "a node accepts a change that a later one has overtaken",
    rule: "late-stamp-is-rejected",
    instead: "return;",
    runs: soon(/a late /),
  },
  {
    broken: "a node with a corrupt journal advises an empty folder",
    rule: "corrupt-journal-names-repair",
    instead: `return new DataFolderError("The journal is corrupt", ${JSON.stringify(
      'In a cluster with enough healthy nodes, start the node with an empty folder. Otherwise run "tailrace repair"',
    )});`,
    runs: soon(/could be kept\n.* a repair of/),
  },
  {
    broken: "the repair of an only voter makes its observer drop an intact copy",
    rule: "repair-asks-observers",
    instead: "if (meta && isOwnLog(meta, [folder.diskId])) return await appendBranches(meta, ends);",
    runs: soon(/could be kept\n.* the intact copy/),
  },
  {
    broken: "a forwarded append skips the quota of bytes",
    rule: "forwarded-append-is-like-any-other",
    instead: 'const options = { ...command.options, isForwarded: call.routing === "forwarded" };',
    also: [{ rule: "every-append-meets-its-quotas", before: "if (options.isForwarded) return append();" }],
    fails: "test/protocols/forwarded-quotas.quick.test.ts > a forwarded Append that",
    runs: soon(/a quota of bytes is exceeded/),
  },
  {
    broken: "each heartbeat scans all groups of a slow peer",
    rule: "only-reporting-groups-are-scanned",
    instead: "const isReporting = found !== undefined;",
    fails: "test/sim/starvation.test.ts > starved nodes",
  },
  {
    broken: "each stall of a slow node deposes all its leaders",
    rule: "pauses-extend-timeouts",
    instead: "return 0;",
    fails: "test/sim/starvation.test.ts > nodes that stall again and again",
  },
  {
    broken: "an uncommitted close outlives its truncation",
    rule: "truncation-undoes-close",
    instead: "",
    fails: "src/stream/close.test.ts > a close that is truncated",
    runs: soon(/an open stream as closed|\(closed\)/),
  },
  {
    broken: "a restarted voter without a leader passes its commit index on to a new replica",
    rule: "only-current-voter-serves",
    instead: "const mayServeObservers = log.voters.includes(g.self);",
    fails: `${directed} > a new replica doesn't take`,
  },
  {
    broken: "a lagging replica describes a stream for a node that has seen more of it",
    rule: "describe-no-earlier-end",
    instead: "",
    fails: `${directed} > a node that has seen an end`,
    runs: inProfile("reads", /a description ends too early/),
  },
  {
    broken: "a dormant replica counts as current although it can't hear the next leader",
    rule: "dormant-needs-contact",
    instead: "return false;",
    runs: inProfile("staleness", /not told that its node is stale/),
  },
  {
    broken: "a node with broken links trusts its suspicion of a holder",
    rule: "broken-link-voids-suspicion",
    instead: "const unreached = silent;",
    fails: `${directed} > a node with a broken link`,
  },
  {
    broken: "a node without a replica ignores that its upstream is stale",
    rule: "stale-source-is-passed-on",
    instead: "",
    fails: `${directed} > a node that reaches only a stale replica`,
  },
  {
    broken: "a lagging node returns the cursor of a deleted stream for its successor",
    rule: "position-is-of-current-stream",
    instead: "",
    fails: `${directed} > a lagging node doesn't give a reused name`,
  },
  {
    broken: "a stream expires before the outage that has stopped its move is reported",
    rule: "expiry-awaits-late-outage",
    instead: "",
    fails: "src/stream/expiry.test.ts > a stream whose move an outage has stopped",
  },
  {
    broken: "a group's row drops its open records",
    rule: "idle-group-has-no-records",
    instead: "else if (tag !== ownerTag) reader.bytes();",
    fails: "src/consumer/idle-groups.test.ts > a group with records gets no row",
  },
  {
    broken: "a group becomes a row before the catalogue has its stream's name",
    rule: "idle-group-keeps-its-stream",
    instead: "",
    fails: "src/consumer/idle-groups.test.ts > a group gets no row before",
  },
  {
    broken: "a trim of _consumers removes the groups that are rows",
    rule: "trim-keeps-rows",
    instead: "const [oldest] = this.#entries.values();",
    fails: "src/consumer/idle-groups.test.ts > rows outlast compaction",
  },
  {
    broken: "a stream with open or delayed records loses its worker",
    rule: "resting-stream-has-no-records",
    instead: "",
    fails: "src/push/resting.test.ts > a stream keeps its worker",
  },
  {
    broken: "the close of a stream that is caught up is not delivered",
    rule: "resting-stream-wakes-for-its-close",
    instead: "if (endOffset <= (rest?.group?.nextOffset ?? 0)) return;",
    fails: "src/push/resting.test.ts > a stream that is caught up has no worker",
  },
  {
    broken: "busy streams keep their places from those that wait",
    rule: "waiting-streams-get-their-turn",
    instead: "",
    fails: "src/push/resting.test.ts > a stream with a long backlog",
  },
  {
    broken: "a record that crashes its worker shares a lease of a pattern",
    rule: "pulled-suspect-is-alone",
    instead: "const isAlone = pull ? () => false : needsOwnRequest;",
    runs: inProfile("pulls", /a dead letter without a failure of its own/),
  },
  {
    broken: "an ordered stream gets a second lease beside a live one",
    rule: "ordered-lease-waits",
    instead: "return 0;",
    runs: inProfile("pulls", /two live leases/),
  },
  {
    broken: "a late acknowledgement overtakes a later lease of an ordered stream",
    rule: "ordered-lease-ends-earlier-ones",
    instead: "",
    fails: "test/protocols/pull.test.ts > in order, a late acknowledgement",
    runs: inProfile("pulls", /is repeated after a later one|two live leases/),
  },
  {
    broken: "a worker needs only to view its pattern",
    rule: "worker-needs-read",
    instead: 'const working = { ...reading, operation: "view", checkName: checkStreamOrPattern } as const;',
    runs: inProfile("pulls", /without read on the pattern/),
  },
];

/** Faults that repair and recovery once had. They need many seeds. */
const rare: readonly Mutant[] = [
  {
    broken: "a repair drops the vote of an only copy that had moved away and back",
    rule: "kept-voter-has-same-generation",
    instead: "if (!isOnlyVoter(kept.note, [voter.diskId])) await resumeLog(log, voter);",
    runs,
  },
  {
    broken: "after a recovery, only the leader knows where a trimmed stream begins",
    rule: "sole-voter-repeats-lost-trim",
    instead: "return false;",
    runs,
  },
  {
    broken: "the repair of a lost journal splits a node from its cluster",
    rule: "lost-journal-keeps-peers",
    instead: "const [members, hadPeers] = [undefined, false];",
    runs: { ...runs, says: /splits a node/ },
  },
  {
    broken: "two repaired replicas elect a leader that lacks committed records",
    rule: "shortened-replica-is-new",
    instead: "",
    runs,
  },
  {
    broken: "a recovery never finishes if its chosen copy was rebuilt",
    rule: "rebuilt-choice-is-void",
    instead:
      'return reported.find(({ replica, voters }) => diskOf(replica) === diskOf(soleVoter?.replica ?? "") && !voters.every((voter) => voter === replica));',
    runs,
  },
  {
    broken: "a starting node hides its unloaded logs from a recovery",
    rule: "report-unloaded-logs",
    before: "if (!state && !driver.peek(id)?.isDormant) continue;",
    runs,
  },
  {
    broken: "a retention that a loss has brought back deletes the records that are left",
    rule: "branch-pauses-retention",
    instead: "return { ...stream, branches };",
    runs: { ...runs, says: /lost without notice/ },
  },
  {
    broken: "a former sole voter that starts on an old disk serves its streams",
    rule: "sole-voter-asks-peers",
    instead: "return undefined;",
    runs,
  },
];

export const node: Mutants = {
  simulator: "node",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [...frequent, ...rare],
};
