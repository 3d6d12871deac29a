import type { Mutants } from "./runner.ts";

/** Mutants of what a node reports about a stream that it has no current copy of. Each breaks one rule. */
export const routing: Mutants = {
  simulator: "routing",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "a restarted voter without a leader passes its commit index on to a new replica",
      rule: "only-current-voter-serves",
      instead: "const mayServeObservers = log.voters.includes(g.self);",
      runs: { seeds: 30, says: /ends at 0, before the known end/ },
    },
    {
      broken: "a lagging replica describes a stream for a node that has seen more of it",
      rule: "describe-no-earlier-end",
      instead: "",
      runs: { seeds: 30, says: /a description .* before the known end/ },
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
      broken: "a dormant replica counts as current although it can't hear the next leader",
      rule: "dormant-needs-contact",
      instead: "return false;",
      runs: { seeds: 30, says: /not told that it is stale/ },
    },
    {
      broken: "a node without a replica ignores that its source is stale",
      rule: "stale-source-is-passed-on",
      instead: "",
      runs: { seeds: 30, says: /not told that it is stale/ },
    },
    {
      broken: "a recovery begins a term that the lost replicas have used",
      rule: "recovery-skips-terms",
      instead: "const skipped = 0;",
      runs: { seeds: 30, says: /true end|no append succeeds|doesn't copy/ },
    },
    {
      broken: "an observer serves its longer copy after a recovery",
      rule: "recovery-suspends-observer",
      instead: "",
      runs: { seeds: 30, says: /true end|a close that the stream lacks/ },
    },
    {
      broken: "an observer keeps its longer copy after a recovery",
      rule: "observer-drops-lost-batches",
      instead: "const isLost = false;",
      runs: { seeds: 30, says: /doesn't copy/ },
    },
  ],
};
