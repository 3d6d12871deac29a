import type { Mutants } from "./runner.ts";

const file = "src/cluster/recovery/stream-recovery.test.ts";
const observer = "test/sim/recovered-observer.quick.test.ts";

/** The rules of a recovery's survey, plan, exclusion, branches and guards. */
export const recovery: Mutants = {
  simulator: "node",
  calm: `${file} > a preview changes nothing`,
  mutants: [
    {
      broken: "a recovery excludes a removed node that the operator hasn't named",
      rule: "survey-includes-removed-nodes",
      instead: "const nodes = [...new Set([...context.members().map(({ id }) => id), ...needed])].sort();",
      fails: `${file} > needs a removed node`,
    },
    {
      broken: "a survey takes a slow node for lost",
      rule: "survey-awaits-running-nodes",
      instead: "return false;",
      fails: `${file} > waits for a node that is slow`,
    },
    {
      broken: "a recovery excludes a node that the operator hasn't named",
      rule: "every-node-answers-or-is-named",
      instead: "const unnamed = new Set();",
      fails: `${file} > needs each node that is down`,
    },
    {
      broken: "a recovery gives up an earlier disk that the operator hasn't named",
      rule: "earlier-disk-is-named",
      instead: "const replaced = [];",
      fails: "src/cluster/recovery/lost-copies.test.ts > a voter that runs on another disk",
    },
    {
      broken: "a plan that is too small still excludes the disks",
      rule: "plan-is-checked-first",
      instead: "const why = undefined;",
      fails: `${file} > rejects an unlisted stream`,
    },
    {
      broken: "a stream resumes while the lost disks can still return",
      rule: "exclude-before-resuming",
      instead: "",
      fails: `${file} > is in force on all nodes`,
    },
    {
      broken: "a folder from an aborted attempt passes after a later one",
      rule: "attempt-has-own-epoch",
      instead: "const epoch = Math.max(...held);",
      fails: `${file} > covers a folder that took part`,
    },
    {
      broken: "an interrupted recovery excludes nodes that have their data",
      rule: "hold-before-require",
      instead: "",
      fails: `${file} > never excludes a node that takes part`,
    },
    {
      broken: "a recovery decides by a survey from before the exclusion",
      rule: "survey-after-exclusion",
      instead: "const { late, silent, lost, resumed } = first;",
      fails: `${file} > can be repeated`,
    },
    {
      broken: "a node that misses an answer loses its copies",
      rule: "missed-answer-decides-nothing",
      instead: "",
      fails: `${file} > decides nothing while a node`,
    },
    {
      broken: "a recovery loses more than its plan has listed",
      rule: "resume-only-within-plan",
      instead: "const excess = new Set();",
      fails: `${file} > leaves a stream whose copy shrinks`,
    },
    {
      broken: "a node that is too old for plans recovers without one",
      rule: "plan-does-not-accept-loss",
      instead: "return { lostNodeIds: [...lostNodes], acceptLoss: true };",
      fails: "src/cluster/diagnosis/recovery.test.ts > a node that ignores the plan",
    },
    {
      broken: "an excluded folder with an unreadable catalogue rejoins",
      rule: "only-empty-folder-gets-epochs",
      instead: "const epochs = response.epochs;",
      fails: "test/sim/node-directed.test.ts > an excluded folder stays out",
    },
    {
      broken: "a consumer skips records, because a loss in _consumers has undone its rewind",
      rule: "lost-rewinds-are-repeated",
      instead: "",
      fails: "test/sim/node-directed.test.ts > a recovery that shortens _consumers",
    },
    {
      broken: "a node that joins during a recovery must be emptied again",
      rule: "joining-folder-takes-epochs",
      instead: "const isJoining = false;",
      fails: "test/sim/node-directed.test.ts > a node that joins during a recovery",
    },
    {
      broken: "a node that took part in a recovery exits because of an earlier handshake",
      rule: "late-handshake-excludes-nobody",
      instead: "foundLost(handshake);",
      fails: "src/membership/discovery.test.ts > a handshake that a recovery has overtaken",
    },
    {
      broken: "an excluded node leads the nodes that have excluded it",
      rule: "exclusion-is-mutual",
      instead: "if (!excludes(own, peer)) return;",
      fails: "src/peer/peer-service.test.ts > an excluded node rejects",
    },
    {
      broken: "a recovery excludes an observer that gossip has forgotten",
      rule: "survey-includes-known-observers",
      instead: "const needed = new Set([...context.voters(), ...placement.loads.keys(), ...named]);",
      fails: "test/sim/node-directed.test.ts > a recovery asks once for an observer",
    },
    {
      broken: "a repaired only copy resumes without an observer that gossip has forgotten",
      rule: "repair-awaits-known-observers",
      instead: "const observers = seen;",
      fails: "test/sim/node-directed.test.ts > a repaired only copy waits for an observer",
    },
    {
      broken: "a plan is void as soon as anything changes, like a hash",
      rule: "plan-allows-smaller-loss",
      instead: "return allowed.from === from && allowed.term === term;",
      fails: `${file} > allows a smaller loss`,
    },
    {
      broken: "a recovery waits for the version of a dead node",
      rule: "branch-gate-skips-silent-nodes",
      instead: "const older = others.filter((_, at) => answers[at] !== true);",
      fails: `${file} > the gate of a recovery`,
    },
    {
      broken: "a leader whose catalogue lags applies a retention that a loss has brought back",
      rule: "recovered-leader-learns-pause",
      instead: "",
      fails: "src/stream/paused-retention.test.ts > the leader of a recovered stream",
    },
    {
      broken: "a paused stream ends at its expiry time",
      rule: "pause-covers-lifetime",
      instead: "if (lifetime === undefined) return false;",
      fails: "test/sim/node-directed.test.ts > a repair that is killed at any moment",
    },
    {
      broken: "a killed repair shortens a log without a branch",
      rule: "branch-before-truncation",
      instead: "",
      also: [{ rule: "truncated-log-keeps-vote", before: "await recordBranches(host, opened, plan);" }],
      fails: "test/sim/node-directed.test.ts > a repair that is killed at any moment",
    },
    {
      broken: "a replica takes part in Raft before its node's catalogue is current",
      rule: "replica-awaits-catalogue",
      instead: "if (replica.isSoleVoter) replica.gate = this.#confirm(replica);",
      fails: "src/cluster/guards/stream-guard.test.ts > every replica waits for the catalogue",
    },
    {
      broken: "a sole voter on a snapshot leads although its stream has moved on",
      rule: "outdated-sole-voter-follows",
      instead: "",
      fails: "src/cluster/guards/stream-guard.test.ts > one later copy is enough",
    },
    {
      broken: "a copy that a recovery has given up is deleted",
      rule: "given-up-copy-is-quarantined",
      instead: "const quarantines = false;",
      fails: "src/replica/cluster-replicas.test.ts > a copy that a recovery may have given up",
    },
    {
      broken: "no node joins a cluster whose only voter runs as an observer",
      rule: "ask-voting-observers",
      instead: "const candidates = this.#upVoters;",
      fails: "test/sim/node-directed.test.ts > a lost majority is recovered from the folder of an observer",
    },
    {
      broken: "corrupt logs block the journal for all streams",
      rule: "journal-grows-for-corrupt-logs",
      instead: "const made = undefined;",
      fails: "test/sim/executions-relocation.quick.test.ts > other logs accept appends after a full journal",
    },
    {
      broken: "archived records stay lost although their objects are intact",
      rule: "gap-is-listed-again",
      instead: 'const relisted = "they are not listed";',
      fails: "test/sim/archive-directed.quick.test.ts > a list that ends before the base gets",
    },
    {
      broken: "a new leader applies a retention that was lifted",
      rule: "retention-by-latest-settings",
      instead: "",
      fails: "test/sim/node-directed.test.ts > a new leader doesn't apply a retention",
    },
    {
      broken: "a node keeps the end that it saw before a recovery",
      rule: "recovery-voids-seen-end",
      instead: "",
      fails: "src/routing/cluster-stream.test.ts > a recovered stream",
    },
    {
      broken: "a node keeps the end that it has seen, although the leader confirms an earlier one",
      rule: "leader-voids-seen-end",
      instead: "",
      fails: "src/routing/cluster-stream.test.ts > a stream that was shortened offline",
    },
    {
      broken: "a recovery begins a term that the lost replicas have used",
      rule: "recovery-skips-terms",
      instead: "const skipped = 0;",
      fails: `${observer} > an observer replaces its longer copy`,
    },
    {
      broken: "an observer serves its longer copy after a recovery",
      rule: "recovery-suspends-observer",
      instead: "",
      fails: `${observer} > an observer doesn't serve its longer copy`,
    },
    {
      broken: "an observer keeps its longer copy after a recovery",
      rule: "observer-drops-lost-batches",
      instead: "const isLost = false;",
      fails: `${observer} > an observer replaces its longer copy`,
    },
  ],
};
