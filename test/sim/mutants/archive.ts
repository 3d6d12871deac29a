import type { Mutants } from "./runner.ts";

const directed = "test/sim/archive-directed.test.ts";

/** Mutants of the archive. Each breaks one rule. */
export const archive: Mutants = {
  simulator: "archive",
  calm: `${directed} > a stream without a local retention`,
  mutants: [
    {
      broken: "any list replaces the current one",
      rule: "list-continues-the-current-one",
      instead: "return { ...facts, archive };",
      fails: `${directed} > a list that doesn't continue`,
    },
    {
      broken: "a page is listed without being read back",
      rule: "read-page-back",
      instead: "",
      fails: `${directed} > a page that the store forgets`,
    },
    {
      broken: "segments without records are uploaded",
      rule: "no-records-no-upload",
      instead: "if (isCandidate) return segment.firstIndex;",
      fails: `${directed} > an idle stream stays idle`,
    },
    {
      broken: "segments without records are sealed",
      rule: "no-records-no-seal",
      instead: "",
      fails: `${directed} > an active segment is not sealed`,
    },
    {
      broken: "segments beyond the list are evicted",
      rule: "evict-only-committed-list",
      instead: "const isArchived = true;",
      fails: `${directed} > nothing beyond the committed list`,
    },
    {
      broken: "an eviction trusts the acknowledgements of the store",
      rule: "verify-before-eviction",
      instead: "",
      fails: `${directed} > a piece that the store has lost`,
      runs: { seeds: 10 },
    },
    {
      broken: "a read that an eviction has overtaken starts at the new base",
      rule: "read-again-after-eviction",
      instead: "return batches;",
      fails: `${directed} > a read that an eviction overtakes`,
    },
    {
      broken: "a replica takes its base for the log start",
      rule: "base-may-be-an-eviction",
      instead: "if (!log.machine.facts.archive) return true;",
      fails: `${directed} > a replica that restarts from the base`,
    },
    {
      broken: "a leader starts a new list after a gap",
      rule: "gap-stops-the-archive",
      instead: "",
      fails: `${directed} > a gap between the list and the base`,
    },
    {
      broken: "a missing object is damaged at once",
      rule: "missing-is-not-trimmed",
      instead: "if (bad) throw damaged(stream, object, bad.why);",
      fails: `${directed} > a missing object is not ready`,
      runs: { seeds: 10 },
    },
    {
      broken: "a page is used without a check of its hash",
      rule: "verify-every-object",
      instead: `const verified = object.level > 0
        ? (await import("../../wire/archive-list.ts")).decodePage(bytes)
        : await verifiedPiece(streamId, object, bytes, pause);`,
      fails: `${directed} > a flipped byte in a piece or a page`,
    },
    {
      broken: "retention counts archived segments again if they are local",
      rule: "count-bytes-once",
      instead: "const endBytes = endOf(list).bytes + this.#replica.storedBytes;",
      fails: `${directed} > by size counts a segment once`,
    },
    {
      broken: "the sweep deletes by the current bound alone",
      rule: "sweep-waits-and-checks-again",
      instead: "const isUnneeded = endIndex <= (now ?? 0);",
      fails: `${directed} > deletes trimmed objects after one or two`,
    },
    {
      broken: "the sweep deletes by the noted bound alone",
      rule: "sweep-waits-and-checks-again",
      instead: "const isUnneeded = endIndex <= before;",
      fails: `${directed} > applies a noted bound only`,
    },
    {
      broken: "the sweep deletes objects for their age",
      rule: "sweep-waits-and-checks-again",
      instead: "const isUnneeded = object.modifiedMs * 1000 < (noted?.atMicros ?? 0) && range.startIndex > 10;",
      fails: `${directed} > a failed upload deletes nothing`,
    },
    {
      broken: "the sweep applies the bounds of another cluster",
      rule: "bounds-belong-to-their-cluster",
      instead: "const noted = stored;",
      fails: `${directed} > ignores the bounds that another cluster`,
    },
    {
      broken: "the sweep ignores holds",
      rule: "sweep-spares-holds",
      instead: "if (isUnneeded) unneeded.push(object); else if (now) next.set(streamId, now);",
      fails: `${directed} > spares a deleted stream`,
    },
    {
      broken: "the sweep deletes stranded pieces",
      rule: "sweep-spares-stranded",
      instead: "",
      fails: `${directed} > keeps the pieces of another history`,
    },
    {
      broken: "a survey doesn't note its findings",
      rule: "note-stranded-pieces",
      instead: "",
      fails: `${directed} > keeps the pieces of another history`,
    },
    {
      broken: "a list skips pieces without a note",
      rule: "note-skipped-pieces",
      instead: "",
      fails: `${directed} > keeps the pieces of a lost history if their stream is trimmed`,
    },
    {
      broken: "a deletion covers pieces that its log never had",
      rule: "delete-only-released",
      instead: "const isUnproven = (_: KeyedPiece) => false;",
      fails: `${directed} > keeps the pieces of a lost history if their stream is deleted`,
    },
    {
      broken: "any cluster may write to an archive",
      rule: "only-the-owner-writes",
      instead: "",
      fails: `${directed} > a cluster that doesn't own the archive`,
    },
  ],
};
