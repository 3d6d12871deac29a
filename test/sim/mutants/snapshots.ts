import type { Mutants } from "./runner.ts";

/** Mutants of snapshots. Each breaks one rule. */
export const snapshots: Mutants = {
  simulator: "snapshots",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "a trim to a snapshot removes the record before it",
      rule: "trim-keeps-record-before-snapshot",
      instead: "if (offset <= snapshot.offset) return offset;",
      runs: { seeds: 10, says: /is lost/ },
    },
    {
      broken: "a trim may pass the snapshot",
      rule: "trim-keeps-record-before-snapshot",
      before: "if (offset > snapshot.offset) return offset;",
      runs: { seeds: 10, says: /is lost/ },
    },
    {
      broken: "a late batch installs an older snapshot",
      rule: "snapshot-offset-never-decreases",
      instead: "",
      runs: { seeds: 10, says: /was replaced by|is lost/ },
    },
    {
      broken: "readers and trims rely on an uncommitted snapshot",
      rule: "snapshot-counts-once-committed",
      instead: "const { snapshot } = this.machine.latestFacts;",
      runs: { seeds: 10, says: /lost|was replaced by|is empty/ },
    },
    {
      broken: "a replica that loads a checkpoint forgets the snapshot",
      rule: "checkpoint-restores-snapshot",
      instead: "",
      runs: { seeds: 20, says: /is lost|was replaced by/ },
    },
  ],
};
