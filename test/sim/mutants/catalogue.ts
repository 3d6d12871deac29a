import type { Mutants } from "./runner.ts";

const paged = "test/offline/paged-catalogue.test.ts";
const cameBack = /an append to the deleted stream/;

/** Mutants of the creation and deletion of logs in a cluster. Each breaks one rule. */
export const catalogue: Mutants = {
  simulator: "catalogue",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "a new stream's leader is chosen without regard to its writer",
      rule: "lead-at-writer",
      instead: "const leader = even[0];",
      runs: { seeds: 10, says: /away from its writer/ },
    },
    {
      broken: "a new stream's followers are any nodes",
      rule: "follow-neighbours",
      instead: "const stepCost = 0;",
      runs: { seeds: 20, says: /no neighbour of/ },
    },
    {
      broken: "replicas move to any nodes",
      rule: "move-to-neighbours",
      instead: "this.#distance = () => 0;",
      fails: "src/placement/ring.test.ts > a replica that must move",
    },
    {
      broken: "the nodes of a small region count as too full to lead",
      rule: "compare-within-region",
      instead: "const replicasMax = Math.min(...live.map(replicas)) + extraReplicasMax;",
      fails: "src/placement/ring.test.ts > regions of different sizes",
    },
    {
      broken: "all placements are checked after each deletion",
      rule: "pause-between-checks",
      instead: "return isOld || hasChanged;",
      fails: "src/placement/meta-leader.test.ts > checks the placements of many streams only",
    },
    {
      broken: "all placements are checked after the first poll of each stream",
      rule: "expected-factor-needs-no-check",
      instead: "if (!isExpected || !isKnown) this.version += 1;",
      fails: "src/placement/meta-leader.test.ts > visits no other stream",
    },
    {
      broken: "a starting node creates missing logs from an outdated catalogue",
      rule: "create-after-catch-up",
      instead: "",
      runs: { seeds: 40, says: cameBack },
    },
    {
      broken: "a rebuilt catalogue counts as current once it has caught up with any node",
      rule: "rebuilt-catalogue-awaits-vote",
      instead: "",
      runs: { seeds: 60, says: cameBack },
    },
    {
      broken: "a stream without a placement is deleted without closing its log",
      rule: "close-in-every-cluster",
      instead: "const mustClose = stream.log.stored.nodes.length > 0;",
      runs: { seeds: 60, says: cameBack },
    },
    {
      broken: "a first voter creates no log once the stream is placed elsewhere",
      rule: "first-voter-creates-log",
      instead: "return this.#isPlacedHere(nodes) || (nodes.length === 0 && this.#isFirstVoter(creation));",
      runs: { seeds: 300, says: /accepts no append/ },
    },
    {
      broken: "stream 10,001 is created without asking the other nodes",
      rule: "many-streams-needs-the-gate",
      instead: "",
      fails: "src/stream/many-streams.slow.test.ts > stream 10,001 passes the gate",
    },
    {
      broken: "checkpoints are compact before the gate is set",
      rule: "compact-needs-the-gate",
      instead: "const isCompact = true;",
      fails: "src/catalogue/entries.test.ts > is compact only once",
    },
    {
      broken: "checkpoints have pages before the gate is set",
      rule: "pages-need-the-gate",
      instead: "return true;",
      fails: "src/catalogue/paging.test.ts > a checkpoint has its entries until",
    },
    {
      broken: "pages have the entries as they are now",
      rule: "pages-as-of-checkpoint",
      instead: "",
      fails: "src/catalogue/paging.test.ts > loading a checkpoint's pages",
      runs: { seeds: 10, profile: "pages", says: /catalogues differ/ },
    },
    {
      broken: "pages are written before their checkpoint is committed",
      rule: "pages-await-commit",
      instead: "",
      fails: "src/catalogue/paging.test.ts > a page waits until",
    },
    {
      broken: "a catalogue that lacks pages counts as complete",
      rule: "end-awaits-pages",
      instead: "",
      fails: "src/catalogue/paging.test.ts > a catalogue keeps its end",
      runs: { seeds: 10, profile: "pages", says: /for deleted|catalogues differ/ },
    },
    {
      broken: "_meta rolls between two pages",
      rule: "no-roll-before-last-page",
      instead: "const settings = mayRoll ? this.#machine.settings : undefined;",
      fails: `${paged} > no segment begins`,
    },
    {
      broken: "a start loads a checkpoint that lacks pages",
      rule: "load-complete-checkpoint",
      instead: "return false;",
      fails: `${paged} > a start between two pages`,
    },
    {
      broken: "a start replays a paged catalogue from its base",
      rule: "paged-catalogue-resumes-commit",
      instead: "",
      fails: `${paged} > a cluster node begins`,
    },
    {
      broken: "a standalone node starts without all pages",
      rule: "standalone-needs-all-pages",
      instead: "",
      fails: `${paged} > a standalone node refuses`,
    },
    {
      broken: "a repair takes the streams of missing pages for deleted",
      rule: "tools-need-all-pages",
      instead: "",
      fails: "src/offline/check/streams-seen.test.ts > a checkpoint is incomplete",
    },
    {
      broken: "a rebuilt catalogue replaces the old one before its pages are written",
      rule: "rebuilt-catalogue-has-its-pages",
      instead: "return checkpoint;",
      fails: "src/offline/check/streams-seen.test.ts > a checkpoint is incomplete",
    },
    {
      broken: "a replication factor changes without a mark",
      rule: "mark-before-factor-changes",
      instead: "",
      fails: "src/stream/many-streams.slow.test.ts > reaches the leader of the catalogue",
    },
  ],
};
