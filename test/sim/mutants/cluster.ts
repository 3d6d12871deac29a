import type { Mutants } from "./runner.ts";

/** Mutants of replication. Each breaks one rule. */
export const cluster: Mutants = {
  simulator: "cluster",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    // Commits.
    {
      broken: "a leader commits batches of earlier terms by counting replicas",
      rule: "commit-own-term",
      instead: "if (end <= log.commit) return;",
      fails: "src/raft/scripts.slow.test.ts > commit-own-term",
      runs: { seeds: 10, profile: "older terms", says: /invariant 3: / },
    },
    {
      broken: "a follower is counted twice",
      rule: "majority-of-newest-voters",
      instead:
        "majorityValue([...log.voters, ...log.voters.filter((voter) => voter !== g.self).slice(-1)], (voter) => durableEndOf(g, role, voter)),",
      fails: "src/raft/scripts.slow.test.ts > voters-add",
      runs: { seeds: 30, profile: "four voters", says: /invariant 6: / },
    },
    {
      broken: "the majority is computed from the old voters, not the newest ones",
      rule: "majority-of-newest-voters",
      instead: "majorityValue(log.committedVoters, (voter) => durableEndOf(g, role, voter)),",
      fails: "src/raft/scripts.slow.test.ts > 19-observer-votes",
      runs: { seeds: 40, profile: "voters", says: /invariant (6|12): / },
    },
    {
      broken: "a leader counts batches that it has not synced",
      rule: "leader-counts-synced",
      instead: "if (voter === g.self) return g.log.end;",
      also: [
        { rule: "commit-only-synced", instead: "log.end," },
        { rule: "committed-is-synced", instead: "" },
        {
          rule: "commit-reaches-log",
          instead: "replica.log.setCommit(Math.min(effect.index, replica.log.durableEnd.index));",
        },
      ],
      fails: "src/raft/scripts.slow.test.ts > term-after-restart",
      runs: { seeds: 30, profile: "elections", says: /invariant 6: / },
    },
    {
      broken: "a follower acknowledges batches that it has not synced",
      rule: "acknowledge-only-synced",
      instead: "durable: g.log.end,",
      fails: "src/raft/scripts.slow.test.ts > ack-only-synced",
      runs: { seeds: 30, profile: "elections", says: /invariant (6|13): / },
    },
    {
      broken: "a leader counts a follower's batches before it compares the logs",
      rule: "count-after-check",
      before: "updateProgress(g, role, replica, fetch.durable, context);\nadvanceCommit(g, role, context);",
      fails: "src/raft/scripts.slow.test.ts > 03-durable-of-unchecked-position",
      runs: { seeds: 30, profile: "elections", says: /invariant 6: / },
    },
    {
      broken: "a follower commits batches that may not be the leader's",
      rule: "commit-after-answer",
      instead: "updateCommit(g, upstream, commit, context);",
      also: [
        { rule: "commit-only-matched", instead: "const commit = Math.min(upstream.reportedCommit, g.log.durable);" },
        {
          rule: "commits-are-for-followers",
          before: 'sendToFollower(g, context, node, { kind: "commit", group, term, commit: log.commit });',
        },
      ],
      fails: "src/raft/scripts.slow.test.ts > 04-commit-on-unmatched-suffix",
      runs: { seeds: 60, profile: "elections", says: /invariant 3: / },
    },
    {
      broken: "a follower truncates committed batches",
      rule: "truncate-to-common-end",
      instead:
        "const end = Math.max(Math.min(message.end, ownTerm?.end ?? g.log.base.index) - 2, g.log.base.index + 1);",
      also: [
        { rule: "keep-committed", instead: "if (end >= g.log.end) return;" },
        { rule: "keep-newest-digests", instead: "" },
        { rule: "truncate-above-commit", instead: "" },
      ],
      fails: "src/raft/scripts.slow.test.ts > committed-is-not-truncated",
      runs: { seeds: 60, profile: "elections", says: /invariant 15: / },
    },
    {
      broken: "a sync that began before a truncation counts for the batches after it",
      rule: "sync-of-this-generation",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > 07-sync-before-truncation",
    },

    // Elections.
    {
      broken: "a restart forgets the vote",
      rule: "restart-keeps-vote",
      instead: "votedFor: null,",
      also: [{ rule: "one-vote-on-disk", instead: "const isOther = false;" }],
      fails: "src/raft/scripts.slow.test.ts > C063-vote-kept",
      runs: { seeds: 10, profile: "two candidates", says: /invariant 5: / },
    },
    {
      broken: "a vote is sent before it is durable",
      rule: "promises-before-messages",
      instead: "context.send(message);",
      fails: "src/raft/scripts.slow.test.ts > vote-is-synced",
      runs: { seeds: 20, profile: "two candidates", says: /invariant 5: / },
    },
    {
      broken: "a replica votes for two candidates in a term",
      rule: "one-vote-a-term",
      instead: 'if (g.votedFor === g.self) return "rejected a vote: given to another candidate";',
      also: [
        { rule: "vote-once", instead: "if (!rejection && !request.pre) grantVote(g, request.from, context);" },
        { rule: "one-vote-on-disk", instead: "const isOther = false;" },
      ],
      fails: "src/raft/scripts.slow.test.ts > vote-once",
      runs: { seeds: 10, profile: "two candidates", says: /invariant 5: / },
    },
    {
      broken: "a replica votes for a candidate that lacks batches",
      rule: "vote-for-complete-log",
      instead: "",
      also: [{ rule: "ask-before-new-term", instead: "startElection(g, context);" }],
      fails: "src/raft/scripts.slow.test.ts > vote-log-behind-late",
      runs: { seeds: 30, profile: "elections", says: /invariant 3: / },
    },
    {
      broken: "a replica grants a pre-vote to a candidate that lacks batches",
      rule: "pre-vote-for-complete-log",
      instead: 'if (!isAtFloor(g, last)) return "rejected a pre-vote: the log is behind";',
      fails: "src/raft/scripts.slow.test.ts > vote-log-behind",
      runs: { seeds: 30, profile: "elections", says: /grants a pre-vote/ },
    },
    {
      broken: "a replica that discarded batches votes for a candidate that lacks them",
      rule: "discarded-batches-bound-votes",
      instead: "return true;",
      fails: "src/raft/scripts.slow.test.ts > floor: A replica that discarded part of its log",
    },
    {
      broken: "a replica votes in place of its predecessor on the same node",
      rule: "vote-is-for-one-replica",
      instead: "",
      also: [{ rule: "voter-names-itself", instead: "const header = { group, term, from: request.to, to: from };" }],
      fails: "src/raft/scripts.slow.test.ts > 01-forgetful-voter",
      runs: { seeds: 10, profile: "wiped voter", says: /invariant (3|14): / },
    },
    {
      broken: "a voter with a new disk reuses the old replica id",
      rule: "new-disk-new-replica",
      instead: 'const diskId = "00".repeat(16);',
      runs: { seeds: 10, profile: "wiped voter", says: /invariant (5|13): / },
    },
    {
      broken: "a rebuilt replica reuses the id of the lost replica",
      rule: "new-replica-generation",
      instead: "const generation = old.generation;",
      fails: "test/sim/executions-rebuild.quick.test.ts > starts a new generation, and keeps its replica's hard state",
      runs: { seeds: 20, profile: "voters", says: /invariant (5|13): / },
    },
    {
      broken: "a leader continues its term after a restart",
      rule: "new-leader-new-term",
      before: "if (g.votedFor === g.self && g.lastFetchId === 0) return becomeLeader(g, context);",
      also: [
        {
          rule: "restart-as-follower",
          instead:
            'role: { kind: "follower", upstream: undefined, campaignAtMs: hardState.votedFor === self ? campaignAtMs - 140 : campaignAtMs },',
        },
      ],
      runs: { seeds: 20, profile: "restarted leader", says: /wins term 1 .* twice|invariant 2: |the leader lost data/ },
    },
    {
      broken: "an observer's vote counts",
      rule: "majority-of-voters",
      instead: "const isWon = votes !== undefined && 2 * votes.size > g.log.voters.length;",
      also: [
        {
          rule: "majority-of-pre-votes",
          instead: "if (2 * role.granted.size > g.log.voters.length) startElection(g, context);",
        },
        { rule: "only-voters-campaign", instead: "return !repairing;" },
      ],
      fails: "src/raft/scripts.slow.test.ts > 19-observer-votes",
      runs: { seeds: 10, profile: "removed voter", says: /invariant (1|3): / },
    },
    {
      broken: "a replica that is not a voter in its own log does not vote",
      rule: "vote-is-for-one-replica",
      before: "if (!g.log.voters.includes(g.self)) return;",
      fails: "src/raft/scripts.slow.test.ts > 19-observer-votes",
    },
    {
      broken: "a candidate does not learn a higher term from vote responses",
      rule: "learn-term-from-answers",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > 21-longest-log-in-an-old-term",
    },
    {
      broken: "a replica that knows a leader does not vote",
      rule: "vote-for-complete-log",
      before: 'if (knowsLiveLeader(g)) return "rejected a vote: given to another candidate";',
      also: [{ rule: "learn-term-from-candidate", before: "if (!knowsLiveLeader(g))" }],
      fails: "src/raft/scripts.slow.test.ts > transfer-succeeds",
    },
    {
      broken: "a replica that follows a leader grants pre-votes",
      rule: "live-leader-stays",
      instead: "return undefined;",
      fails: "src/raft/scripts.slow.test.ts > pre-vote-live-leader",
    },
    {
      broken: "a hint about a leader delays a campaign",
      rule: "hint-resets-no-timer",
      before:
        'g.role = { kind: "follower", upstream: undefined, campaignAtMs: context.nowMs + electionTimeout(context) };',
      fails: "src/raft/scripts.slow.test.ts > 21-removed-node",
    },

    // Leaders.
    {
      broken: "a new leader does not announce itself to the voters",
      rule: "call-voters",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > 16-winner-announces-itself",
    },
    {
      broken: "a new leader announces itself only once",
      rule: "call-voters-again",
      instead: "role.announceAtMs = Number.POSITIVE_INFINITY;",
      also: [{ rule: "call-lost-voters", instead: "" }],
      fails: "src/raft/scripts.slow.test.ts > lead-is-repeated",
    },
    {
      broken: "a new leader leaves batches of earlier terms uncommitted",
      rule: "begin-term-with-a-batch",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > leader-change-lazy",
    },
    {
      broken: "a leader that steps down does not notify its followers",
      rule: "tell-followers",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > 17-heartbeats-of-a-node",
      runs: { seeds: 10, profile: "leader with a full disk", says: /invariant 12: / },
    },
    {
      broken: "a leader does not step down after a majority has stopped following it",
      rule: "step-down-if-left",
      instead: "checkQuorum(g, role, context);",
      fails: "src/raft/scripts.slow.test.ts > majority-left",
    },
    {
      broken: "a leader does not step down when it has lost its quorum",
      rule: "check-quorum",
      instead: "role.quorumLostAtMs = nowMs;",
      fails: "src/raft/scripts.slow.test.ts > check-quorum",
    },
    {
      broken: "a node takes its own stall for the silence of its peers",
      rule: "own-stall-is-no-timeout",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > own-stall",
      runs: { seeds: 5, profile: "stalled machine", says: /a stall caused an election/ },
    },
    {
      broken: "a node that stalls twice acts on timeouts before it reads its messages",
      rule: "second-stall-extends-grace",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > own-stall",
    },
    {
      broken: "a leader counts the delay of its own heartbeat as the silence of a follower",
      rule: "late-heartbeat-is-no-silence",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > late-heartbeat",
    },
    {
      broken: "a leader with a slow disk steps down in favor of dead voters",
      rule: "needed-disk-keeps-leading",
      instead: "const isReplaceable = isMajority(g.log.voters, (voter) => voter !== g.self);",
      fails: "src/raft/scripts.slow.test.ts > disk-hangs-but-is-needed",
    },
    {
      broken: "a leader with a full disk does not step down",
      rule: "full-disk-ends-leadership",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > cannot-write",
    },
    {
      broken: "a leader accepts appends while it transfers leadership",
      rule: "no-appends-during-transfer",
      instead: 'return role.kind === "leader";',
      fails: "src/raft/scripts.slow.test.ts > C071-transfer-under-load",
    },
    {
      broken: "a leader replaces a batch that it has sent with another batch of the same term",
      rule: "sent-batch-is-final",
      instead: "if (role.sentEnd > end) sendBatchesToAll(g, context);",
      fails: "src/raft/scripts.slow.test.ts > disk-full-leader",
    },
    {
      broken: "a leader that forgot batches of its own term keeps leading",
      rule: "forgetful-leader-stops",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > leader-lost-data",
    },
    {
      broken: "a voter that forgot batches still counts",
      rule: "forgetful-voter-does-not-count",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > replica-lost-data",
    },
    {
      broken: "a voter that forgot batches never counts again",
      rule: "recovered-voter-needs-new-term",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > 14-old-copy-and-a-dead-node",
    },
    {
      broken: "a node does not report that a group was deleted",
      rule: "tell-of-deletion",
      instead: 'this.#queue(session, { kind: "notYet", group });',
      fails: "src/raft/scripts.slow.test.ts > not-yet",
    },

    // New groups.
    {
      broken: "a checkpoint lacks a term that begins in the same frame",
      rule: "checkpoint-lists-new-term",
      instead: "",
      fails: "test/sim/first-record.quick.test.ts > a checkpoint in the frame",
    },
    {
      broken: "a new log's vote isn't saved",
      rule: "first-vote-with-creation",
      instead: "",
      fails: "test/sim/first-record.quick.test.ts > a node saves its vote",
      runs: { seeds: 100, profile: "creations", says: /invariant 5: / },
    },
    {
      broken: "a node votes unasked for a stream that isn't new",
      rule: "only-new-stream-votes",
      instead: "const isNew = true;",
      fails: "test/sim/first-record.quick.test.ts > a node saves its vote",
    },
    {
      broken: "a later leader of a new log loads no producers",
      rule: "only-first-term-loads-nothing",
      instead: "const isFirstTerm = this.#isCreated;",
      fails: "test/sim/first-record.quick.test.ts > the second leader",
    },
    {
      broken: "a first voter stands in term 1 again after a restart",
      rule: "first-election-only-at-creation",
      instead:
        'if (group.term === 1 && group.log.end === 1) beginFirstElection(group, opened.firstVotes ?? "unasked", this);',
      fails: "src/raft/scripts.slow.test.ts > new-first-voter-restarts",
      runs: { seeds: 100, profile: "creations", says: /invariant [125]: / },
    },
    {
      broken: "any replica on the first voter's node stands in term 1",
      rule: "first-voter-by-full-name",
      instead:
        'if (nodeOf(first) === nodeOf(g.self)) standFirst(g, votes, context);\nelse if (votes === "unasked") followFirst(g, first, context);',
      fails: "src/raft/scripts.slow.test.ts > new-first-voter-wiped",
    },
    {
      broken: "a follower keeps sending its vote of term 1",
      rule: "first-vote-is-spent",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > new-first-voter-restored",
      runs: { seeds: 100, profile: "creations", says: /invariant 3: / },
    },
    {
      broken: "a fetch without the flag counts as a vote",
      rule: "only-flags-are-votes",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > new-only-flags-count",
    },
    {
      broken: "a held fetch outlives its unfetch",
      rule: "later-message-drops-held-fetch",
      instead: 'if (message.kind === "fetch") session.held.delete(group);',
      fails: "src/raft/scripts.slow.test.ts > new-fetch-withdrawn",
      runs: { seeds: 400, profile: "creations", says: /invariant 8: / },
    },
    {
      broken: "a held fetch outlives its session",
      rule: "held-fetch-ends-with-session",
      instead: "const held = known?.held ?? new Map();",
      fails: "src/raft/scripts.slow.test.ts > new-fetch-session-ends",
    },
    {
      broken: "an early fetch is rejected",
      rule: "early-fetch-is-held",
      instead: "return false;",
      fails: "src/raft/scripts.slow.test.ts > new-fetch-held",
    },
    {
      broken: "a held fetch expires without a response",
      rule: "held-fetch-is-answered",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > new-fetch-expires",
    },
    {
      broken: "a first voter waits for the fetches of older nodes",
      rule: "ask-older-voters",
      instead: "const quietMs = quietHeartbeats * settings.heartbeatMs;",
      fails: "src/raft/scripts.slow.test.ts > new-beside-older",
    },
    {
      broken: "a first voter never asks for votes",
      rule: "ask-for-missing-votes",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > new-voter-restarts",
    },
    {
      broken: "a vote request for a group that isn't open yet is dropped",
      rule: "early-vote-is-kept",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > new-beside-older",
    },

    // Followers.
    {
      broken: "a follower keeps batches of a term that the leader lacks",
      rule: "truncate-to-common-end",
      instead: "const end = Math.min(message.end, ownTerm?.term === message.atTerm ? ownTerm.end : g.log.end);",
      fails: "src/raft/scripts.slow.test.ts > 18-terms-that-one-lacks",
      runs: { seeds: 10, profile: "lacking term", says: /by itself/ },
    },
    {
      broken: "a lagging follower makes other replicas truncate their logs",
      rule: "only-leader-finds-divergence",
      before:
        'if (next > log.end) {\n  sendToFollower(g, context, node, { kind: "diverged", group: g.group, term: g.term, id, atTerm: before.term, end: log.end });\n  return;\n}',
      fails: "src/raft/scripts.slow.test.ts > 12-observer-at-a-lagging-replica",
      runs: { seeds: 40, profile: "observers", says: /by itself/ },
    },
    {
      broken: "a follower serves an observer that has batches of its own",
      rule: "serve-committed-logs",
      instead: "else if (next > log.end && next < 0) rejectFetch(g, node, context);",
      fails: "src/raft/scripts.slow.test.ts > observer-with-uncommitted",
    },
    {
      broken: "a follower replaces committed batches by the leader's first checkpoint",
      rule: "restart-keeps-committed",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > committed-is-not-truncated",
    },
    {
      broken: "a follower accepts the response to an earlier fetch",
      rule: "follow-newest-fetch",
      instead: "",
      also: [{ rule: "batches-of-newest-fetch", instead: "if (!upstream.isAccepted) return;" }],
      fails: "src/raft/scripts.slow.test.ts > old-answers",
    },
    {
      broken: "a digest mismatch at the same index and term causes a truncation, not a check for corruption",
      rule: "find-contradictions",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > corruption-follower",
    },
    {
      broken: "a batch that is larger than the credit is never sent",
      rule: "one-batch-without-credit",
      instead: "return credit - inFlightBytes >= 300;",
      runs: { seeds: 10, profile: "elections", says: /invariant 12: / },
    },
    {
      broken: "the batches in flight to a node have no shared flow-control window",
      rule: "limit-session-bytes",
      instead: "return true;",
      fails: "src/raft/scripts.slow.test.ts > flow-control:",
    },
    {
      broken: "a group that waited for the flow-control window is never resumed",
      rule: "resume-when-window-opens",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > flow-control:",
    },
    {
      broken: "an older session replaces a newer one",
      rule: "newest-session-counts",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > session-older",
    },

    // Voters.
    {
      broken: "a change of voters stays in force after its batch is truncated",
      rule: "truncation-restores-voters",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > voters-rolled-back",
    },
    {
      broken: "the voters change again before the last change is committed",
      rule: "one-change-at-a-time",
      instead: "",
      also: [
        {
          rule: "one-request-at-a-time",
          before: "if (role.change?.isProposed) role.change = undefined;",
        },
      ],
      fails: "src/raft/scripts.slow.test.ts > voters-rejected",
      runs: { seeds: 10, profile: "two changes", says: /invariant (1|3|6): / },
    },
    {
      broken: "a new leader changes the voters before it has committed a batch",
      rule: "change-voters-after-own-commit",
      instead: 'if (role.leaderChange === "none") return;',
      fails: "src/raft/scripts.slow.test.ts > voters-after-own-commit",
      runs: { seeds: 10, profile: "change before a commit", says: /invariant 3: / },
    },
    {
      broken: "a new voter gets committed batches only",
      rule: "new-voter-gets-all",
      instead: 'const getsAll = g.role.kind === "leader" && g.log.committedVoters.includes(replica);',
      fails: "src/raft/scripts.slow.test.ts > 19-added-voter-gets-all",
    },
    {
      broken: "a leader removes itself",
      rule: "leader-stays-voter",
      instead: "return undefined;",
      fails: "src/raft/scripts.slow.test.ts > voters-remove-leader",
    },
    {
      broken: "the voters change although a majority of the new voters is behind",
      rule: "new-majority-is-ready",
      instead: "return undefined;",
      fails: "src/raft/scripts.slow.test.ts > 22-change-keeps-a-majority",
    },
    {
      broken: "a replica becomes a voter while its node removes it",
      rule: "leaving-replica-is-not-added",
      instead: "const leaving: string[] = [];",
      fails: "src/raft/scripts.slow.test.ts > leaving-is-not-added",
      runs: { seeds: 10, profile: "leaving replica", says: /invariant 12: / },
    },
    {
      broken: "a replica may be deleted while it is becoming a voter",
      rule: "leaving-replica-asks-leader",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > leaving-waits-for-a-change",
    },

    // Reads and answers.
    {
      broken: "a candidate still counts as a follower of the old leader",
      rule: "unfetch-before-new-term",
      before: "if (votedFor !== g.self)",
      fails: "src/raft/scripts.slow.test.ts > 02-unfetch-own-candidacy",
      runs: { seeds: 10, profile: "stale leader", says: /invariant 8: / },
    },
    {
      broken: "a voter still counts as a follower of the old leader",
      rule: "unfetch-before-new-term",
      before: "if (votedFor === g.self)",
      fails: "src/raft/scripts.slow.test.ts > unfetch-order",
      runs: { seeds: 10, profile: "stale leader", says: /invariant 8: / },
    },
    {
      broken: "a new session inherits the fetches of the last one",
      rule: "new-session-registers-anew",
      instead: "",
      also: [
        { rule: "new-session-has-no-fetches", instead: "const groups = known?.groups ?? new Set<number>();" },
        { rule: "ended-session-registers-nothing", instead: "" },
      ],
      fails: "src/raft/scripts.slow.test.ts > 11-session-is-one-object",
      runs: { seeds: 30, profile: "broken sessions", says: /invariant 8: / },
    },
    {
      broken: "a heartbeat response counts for groups that the node does not fetch",
      rule: "heartbeat-response-needs-fetch",
      instead: "",
      also: [
        {
          rule: "heartbeat-response-of-follower",
          instead:
            "const replica = g.log.voters.find((voter) => voter.startsWith(node));\nconst found = replica && { replica };",
        },
      ],
      runs: { seeds: 30, profile: "broken sessions", says: /invariant 8: / },
    },
    {
      broken: "a read counts responses to earlier heartbeats",
      rule: "read-needs-later-heartbeat",
      instead: "role.reads.push({ read, index: undefined, heartbeat: 0 });",
      fails: "src/raft/scripts.slow.test.ts > C061-paused-leader",
      runs: { seeds: 30, profile: "cut-off leader", says: /invariant 8: / },
    },
    {
      broken: "a follower of a later term confirms a read",
      rule: "witness-of-this-term",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > read-for-follower",
    },
    {
      broken: "a follower confirms a read although it is no majority with the leader",
      rule: "witness-makes-majority",
      instead: "return true;",
      fails: "src/raft/scripts.slow.test.ts > read-for-minority",
    },
    {
      broken: "a new leader answers a follower's read before it knows what is committed",
      rule: "witness-awaits-commit",
      instead: "",
      fails: "src/raft/scripts.slow.test.ts > read-for-waits",
    },
    {
      broken: "a new leader answers reads before it knows what is committed",
      rule: "confirm-commit-first",
      instead: "const confirmed = true;",
      fails: "src/raft/scripts.slow.test.ts > read-waits-for-confirmation",
      runs: { seeds: 30, profile: "new leader", says: /invariant 8: / },
    },
    {
      broken: "an append is rejected because of state that may be stale",
      rule: "rejection-is-a-read",
      instead: "",
      runs: { seeds: 10, profile: "rejected by an old leader", says: /invariant 8: / },
    },
    {
      broken: "a retry is answered before its first copy is committed",
      rule: "answer-from-committed-state",
      before: 'if (denial.kind === "rejected")',
      fails: "src/stream/append-records.test.ts > a retry is answered only when the first append is durable",
      runs: { seeds: 20, profile: "uncommitted duplicate", says: /invariant 9: / },
    },
    {
      broken: "a restart forgets which batches a producer has sent",
      rule: "restore-producers",
      instead: "",
      fails:
        "src/stream/append-records.test.ts > duplicates are recognized after a restart, with receipts since the last checkpoint",
      runs: { seeds: 10, profile: "elections", says: /invariant 9: |of producer \d+ was rejected/ },
    },
    {
      broken: "a log is trimmed to a checkpoint that is not committed",
      rule: "trim-only-committed",
      instead:
        "return this.#log.lastCheckpoint().then(async ({ index }) => {\n  await this.#consensus.truncatePrefix(index);\n  return index;\n});",
      also: [
        { rule: "confirm-before-change", instead: "" },
        { rule: "log-starts-below-commit", instead: "" },
        { rule: "base-below-commit", before: "this.commit = Math.max(this.commit, index + 1);" },
      ],
      runs: { seeds: 10, profile: "uncommitted base", says: /invariant (3|6): / },
    },
  ],
};
