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
      fails: "src/server/forward/cluster-stream.test.ts > a recovered stream",
      runs: { seeds: 60, says: /true end|a close that the stream lacks/ },
    },
    {
      broken: "a node keeps the end that it has seen, although the leader confirms an earlier one",
      rule: "leader-voids-seen-end",
      instead: "",
      fails: "src/server/forward/cluster-stream.test.ts > a stream that was shortened offline",
    },
  ],
};
