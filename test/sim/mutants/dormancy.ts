import type { Mutants } from "./runner.ts";

const scenes = "test/sim/dormancy.quick.test.ts";
const replica = "src/replica/dormancy.test.ts";
const sweep = "src/placement/sweep.test.ts";
const campaigns = "src/raft/campaign-limit.slow.test.ts";
const idleLogs = "src/routing/idle-logs.test.ts";
const streams = "src/stream/dormant-streams.test.ts";
const residents = "src/stream/resident-streams.test.ts";
const views = "src/routing/remote-view.test.ts";
const idle = "src/replica/idle-replicas.test.ts";

/** Mutants of dormant groups. Each breaks one rule. */
export const dormancy: Mutants = {
  simulator: "cluster",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "groups are dormant before the gate is set",
      rule: "dormancy-follows-the-gate",
      instead: "logs.allowDormancy?.();",
      fails: `${streams} > streams are dormant only`,
    },
    {
      broken: "retention wakes a stream that has nothing to remove",
      rule: "retention-wakes-when-due",
      instead: "",
      fails: `${streams} > retention wakes`,
    },

    // Streams without objects.
    {
      broken: "a dropped replica forgets that it has changed",
      rule: "idle-replica-keeps-last-change",
      instead: "lastChange: 0,",
      fails: `${idle} > a comparison covers`,
    },
    {
      broken: "a dropped sole voter forgets that its disk is outdated",
      rule: "idle-replica-keeps-later-voters",
      instead: "laterVoters: undefined,",
      fails: `${idle} > an outdated sole voter`,
    },
    {
      broken: "a replica that was idle at the start skips the guard",
      rule: "idle-replica-meets-guard",
      instead: "",
      fails: `${idle} > the guard holds`,
    },
    {
      broken: "a recovery doesn't suspend an idle observer",
      rule: "recovery-suspends-idle-observer",
      instead: "",
      fails: `${idle} > a recovery suspends`,
    },
    {
      broken: "a suspended observer is served again after a drop",
      rule: "idle-observer-stays-suspended",
      instead: "",
      fails: `${idle} > a recovery suspends`,
    },
    {
      broken: "a dropped stream forgets the end that its readers have seen",
      rule: "seen-offsets-outlive-objects",
      instead: "",
      fails: `${residents} > the end that readers have seen`,
    },
    {
      broken: "a recovery keeps the end that an idle stream's readers have seen",
      rule: "idle-recovery-voids-seen-end",
      instead: "",
      fails: `${residents} > the end that readers have seen`,
    },
    {
      broken: "a caller's dropped stream gets objects of its own",
      rule: "dropped-stream-has-one-successor",
      instead:
        "const resident = new LocalStream(new (this.#log.constructor as typeof StreamLog)(this.#log.stored, undefined, this.#log.context)); resident.log.open();",
      fails: `${residents} > a caller may keep`,
    },
    {
      broken: "an idle stream's retention never comes due",
      rule: "idle-retention-comes-due",
      instead: "if (isCounted) return false;",
      fails: `${residents} > retention opens`,
    },
    {
      broken: "the writer of a stream that is idle at the start is never timed",
      rule: "idle-writer-is-timed",
      instead: "",
      fails: `${residents} > an open stream is abandoned`,
    },
    {
      broken: "a stream with a writer is dropped",
      rule: "open-stream-stays-resident",
      instead: "",
      fails: `${residents} > an open stream is abandoned`,
    },
    {
      broken: "hints are saved for a log with uncommitted batches",
      rule: "hints-need-a-committed-log",
      instead: "",
      fails: `${idle} > a log with uncommitted`,
    },
    {
      broken: "a stream is dropped during a read at another node",
      rule: "remote-read-pins-stream",
      instead: "const response = await responding;",
      fails: `${views} > a read at another node`,
    },
    {
      broken: "a large prefix's count includes streams that the caller may not view",
      rule: "count-only-viewable-prefix",
      instead: "",
      fails: "test/protocols/stream-tree.test.ts > counts a large prefix",
    },

    // Sleep.
    {
      broken: "a replica that wakes uses its fetch ids again",
      rule: "numbers-outlive-sleep",
      instead: "",
      fails: `${replica} > a late response`,
    },
    {
      broken: "a replica sleeps before its vote is saved",
      rule: "sleep-when-saved",
      instead: "",
      fails: `${replica} > while its vote is being saved`,
    },
    {
      broken: "a replica sleeps during a truncation",
      rule: "sleep-when-log-is-at-rest",
      instead: "const isChanging = false;",
      fails: `${replica} > while its log is being truncated`,
    },
    {
      broken: "a replica sleeps after it has stopped",
      rule: "faulty-replica-stays-awake",
      instead: "",
      fails: `${replica} > after it has stopped`,
    },
    {
      broken: "a leader sleeps while a follower has lost data",
      rule: "forgetful-follower-keeps-leader-awake",
      instead: "",
      fails: `${replica} > while a follower lacks`,
    },
    {
      broken: "a leader stays awake while a voter is down",
      rule: "sleep-although-voter-is-down",
      before: "if (g.pendingFetches.size < g.log.voters.length - 1) return true;",
      fails: `${scenes} > a group sleeps although`,
    },

    // Wakes.
    {
      broken: "a fetch wakes a replica",
      rule: "fetch-wakes-nothing",
      before: 'for (const one of messages) if (one.kind === "fetch") this.#groups.get(one.group)?.wake();',
      fails: `${replica} > a fetch wakes nothing`,
    },
    {
      broken: "a replica with uncommitted batches needs no leader",
      rule: "uncommitted-is-a-need",
      instead: "",
      fails: `${scenes} > followers commit`,
    },
    {
      broken: "a replica that rejects a shorter log does not campaign",
      rule: "shorter-log-is-a-need",
      instead: "",
      fails: `${scenes} > a replica that is behind gets a leader`,
    },
    {
      broken: "a replica gives up a fetch whose response is late",
      rule: "await-the-response",
      instead: "",
      fails: `${replica} > a replica waits for the response`,
    },
    {
      broken: "a leader does not wake observers",
      rule: "call-observers",
      instead: "return [];",
      fails: `${scenes} > a dormant observer`,
    },

    // Local reads.
    {
      broken: "an open stream is current after a start",
      rule: "only-closed-is-current-at-start",
      instead: "if (this.isOnDemand) return false;",
      fails: `${replica} > after a start only a closed stream`,
    },
    {
      broken: "a replica is current once one other voter has the same log",
      rule: "all-voters-confirm-the-end",
      instead: "const learned = { wasCurrent: true, sameEnds: same };",
      fails: `${scenes} > after a start a replica is current`,
    },
    {
      broken: "a replica is no longer current once it sleeps",
      rule: "current-through-sleep",
      instead: "return undefined;",
      fails: `${replica} > a current replica stays current`,
    },

    {
      broken: "the reconciler doesn't notice that an idle group was moved",
      rule: "visit-after-move",
      instead: "",
      fails: "src/placement/reconciler.test.ts > rounds skip an idle group",
    },

    // The comparison and the queue.
    {
      broken: "nodes do not compare their logs",
      rule: "compare-logs",
      instead: "",
      fails: `${scenes} > a node that was down catches up`,
    },
    {
      broken: "a node's death causes no comparison",
      rule: "compare-when-node-goes",
      instead: "",
      fails: `${sweep} > when a node goes`,
    },
    {
      broken: "a comparison wakes replicas that are not behind",
      rule: "wake-only-if-behind",
      instead: "theirs.end += 1;",
      fails: `${scenes} > a short outage wakes`,
    },
    {
      broken: "a dormant replica with uncommitted batches is not queued",
      rule: "queue-uncommitted",
      instead: "",
      fails: `${scenes} > batches that no replica knows`,
    },
    {
      broken: "a new replica of an empty stream is not queued",
      rule: "queue-new-replica",
      instead: "",
      fails: `${sweep} > a replica on a new disk`,
    },
    {
      broken: "the queue wakes groups however many are awake",
      rule: "queue-bounds-awake-groups",
      instead: "",
      fails: `${sweep} > while many groups are awake`,
    },
    {
      broken: "the queue wakes groups without a majority",
      rule: "skip-without-majority",
      instead: "return true;",
      fails: `${sweep} > a group is woken only`,
    },
    {
      broken: "a replica compares itself with one that was removed",
      rule: "ignore-removed-replicas",
      instead: "return true;",
      fails: `${sweep} > only a node of the placement`,
    },
    {
      broken: "a node is ready before it has compared its logs",
      rule: "ready-after-sweep",
      instead: "",
      fails: "src/cluster/status/readiness.test.ts > a node with dormant streams",
    },

    // Idle groups that are awake.
    {
      broken: "a request waits for the elections of idle streams",
      rule: "needed-groups-campaign-first",
      instead: "const isNeeded = false;",
      fails: `${campaigns} > streams with a request`,
    },

    // Backups.
    {
      broken: "a backup takes the end of one voter for that of all",
      rule: "backup-asks-all-voters",
      instead: "",
      fails: `${idleLogs} > a voter that is down, ahead`,
    },
    {
      broken: "a backup ignores the voters outside the placement",
      rule: "backup-counts-voters",
      instead: "",
      fails: `${idleLogs} > the nodes of the placement`,
    },
    {
      broken: "a backup takes a new replica for the voter that it replaces",
      rule: "idle-log-is-a-voters",
      instead: "",
      fails: `${idleLogs} > a new replica`,
    },
    {
      broken: "a backup takes uncommitted batches for the end",
      rule: "idle-log-is-committed",
      instead: "",
      fails: `${idleLogs} > uncommitted batches are no end`,
    },
    {
      broken: "any dormant replica tells a backup where its log ends",
      rule: "idle-end-is-the-same",
      instead: "",
      fails: "test/sim/backup-directed.test.ts > ReadLog asks the leader",
    },
    {
      broken: "a manifest is read without its damaged parts",
      rule: "manifest-needs-all-parts",
      instead: "if (bytes === undefined) continue;",
      fails: "src/archive/manifest.test.ts > a corrupt or missing part",
    },
    {
      broken: "all waiting campaigns try again several times a second",
      rule: "idle-groups-are-staggered",
      instead: "",
      fails: `${campaigns} > the work for waiting campaigns`,
    },
    {
      broken: "a stall makes a leader report the lag of each idle group",
      rule: "majority-needs-no-lag-report",
      instead: "",
      fails: `${campaigns} > fewer groups campaign`,
    },
    {
      broken: "slow nodes start campaigns faster than they answer them",
      rule: "late-votes-slow-campaigns",
      instead: "const share = idleShare;",
      fails: `${campaigns} > fewer groups campaign`,
    },
    {
      broken: "no follower among five voters learns of its leader's lag",
      rule: "minority-gets-lag-reports",
      instead: "return true;",
      fails: "src/raft/lag.test.ts > a leader reports its lag",
    },
    {
      broken: "the catalogue waits for the elections of streams",
      rule: "catalogue-campaigns-at-once",
      before: "if (g.group !== metaGroup || context.campaignCount < campaigningMaxGroups)",
      fails: `${campaigns} > the catalogue doesn't wait`,
    },
    {
      broken: "a group with a request keeps its slot among the idle ones",
      rule: "request-ends-the-wait",
      instead: "",
      fails: `${campaigns} > streams with a request`,
    },
  ],
};
