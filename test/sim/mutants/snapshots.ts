import type { Mutants } from "./runner.ts";

const runs = { seeds: 20, profile: "snapshots", says: /a snapshot is lost/ };

/** Mutants of snapshots. Each breaks one rule. */
export const snapshots: Mutants = {
  simulator: "node",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "a trim to a snapshot removes the record before it",
      rule: "trim-keeps-record-before-snapshot",
      instead: "if (offset <= snapshot.offset) return offset;",
      runs,
    },
    {
      broken: "a trim may pass the snapshot",
      rule: "trim-keeps-record-before-snapshot",
      before: "if (offset > snapshot.offset) return offset;",
      runs,
    },
    {
      broken: "a late batch installs an older snapshot",
      rule: "snapshot-offset-never-decreases",
      instead: "",
      fails: "src/stream/snapshots.test.ts > a batch with an outdated offset",
    },
    {
      broken: "readers and trims rely on an uncommitted snapshot",
      rule: "snapshot-counts-once-committed",
      instead: "const { snapshot } = this.machine.latestFacts;",
      fails: "src/stream/snapshots.test.ts > a snapshot counts only once",
    },
    {
      broken: "a replica that loads a checkpoint forgets the snapshot",
      rule: "checkpoint-restores-snapshot",
      instead: "",
      runs,
    },
  ],
};
