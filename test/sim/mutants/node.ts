import type { Mutants } from "./runner.ts";

const runs = { seeds: 2_000 };

/** Faults that repair and recovery once had. Only random plans look for them, so they need many seeds. */
export const node: Mutants = {
  simulator: "node",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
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
      before: "if (!state && !driver.group(id)?.isDormant) continue;",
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
  ],
};
