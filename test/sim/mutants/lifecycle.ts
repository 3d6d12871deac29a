import type { Mutants } from "./runner.ts";

const directed = "test/sim/lifecycle.test.ts";
const close = "src/stream/close.test.ts";
const expiry = "src/stream/expiry.test.ts";
const writers = "src/stream/writer-timeouts.test.ts";
const clocks = "src/stream/agreed-clock.test.ts";
const served = "test/protocols/ending-streams.test.ts";
const restored = "src/offline/new-catalogue.test.ts";

/** Mutants of closing, expiry and the bounded catalogue. Each breaks one rule. */
export const lifecycle: Mutants = {
  simulator: "lifecycle",
  calm: "src/raft/scripts.slow.test.ts > only-voter",
  mutants: [
    {
      broken: "writer timeouts: a new leader gives no time to find it",
      rule: "new-term-times-afresh",
      instead: "watch.term = term;",
      fails: `${directed} > a new leader gives the writer time`,
      runs: { seeds: 200, says: /abandoned early/ },
    },
    {
      broken: "writer timeouts: an open stream stays dormant",
      rule: "open-stream-seeks-leader",
      instead: "",
      fails: `${directed} > an open stream is woken`,
    },
    {
      broken: "writer timeouts: a leader without a majority closes",
      rule: "confirm-before-abandoning",
      instead: "",
      fails: `${directed} > time without a majority`,
    },
    {
      broken: "a backlog counts as the writer's silence",
      rule: "backlog-is-no-silence",
      instead: "",
      fails: `${writers} > the time that this node is behind`,
    },
    {
      broken: "writer timeouts: a stall counts as silence",
      rule: "stall-is-no-silence",
      instead: "",
      fails: `${writers} > a stall of the process`,
    },
    {
      broken: "writer timeouts: a pending append counts as silence",
      rule: "pending-append-is-no-silence",
      instead: "void append.catch(() => {}).then(() => watch.pending++);",
      fails: `${writers} > an append that waits`,
    },
    {
      broken: "an open stream is deleted without a batch in its log",
      rule: "open-stream-needs-its-leader",
      instead: "",
      fails: `${directed} > an open stream is not deleted`,
    },
    {
      broken: "an open stream is deleted in one step, like a closed one",
      rule: "only-final-close-skips-deleting",
      instead: "const isFinal = true;",
      fails: `${directed} > an open stream is not deleted`,
    },
    {
      broken: "a close that a recovery may have lost counts as final",
      rule: "only-final-close-skips-deleting",
      instead: "const isFinal = stream.closed;",
      fails: `${directed} > a closed stream is deleted by one change`,
    },
    {
      broken: "a leader ends an open stream without a batch",
      rule: "only-closed-log-needs-no-end",
      instead: "const isFinal = this.status.leadingTerm !== undefined;",
      fails: `${directed} > the leader of a stream that is being deleted`,
    },
    {
      broken: "a starting node creates the log of a stream that it has deleted",
      rule: "create-after-catch-up",
      instead: "",
      fails: `${directed} > a node that restarts with an outdated catalogue`,
    },
    {
      broken: "a made-up batch 0 counts as corruption",
      rule: "placeholder-is-no-conflict",
      instead: "return false;",
      fails: `${directed} > a node with a made-up batch 0`,
    },
    {
      broken: "the last records don't close the stream",
      rule: "close-is-a-flag",
      instead: "const final = 0;",
      fails: `${close} > the last records and the close are one batch`,
    },
    {
      broken: "a close is reported before it is committed",
      rule: "close-counts-once-committed",
      instead: "return true;",
      fails: `${close} > readers learn of a close only`,
    },
    {
      broken: "records are accepted after a close",
      rule: "nothing-follows-close",
      instead: "",
      fails: `${close} > nothing follows a close`,
      runs: { seeds: 30, says: /follow the close/ },
    },
    {
      broken: "a retry is checked like a new append",
      rule: "duplicate-comes-first",
      before: "if (this.closedAt === undefined)",
      fails: `${close} > a retry is a duplicate`,
    },
    {
      broken: "loading misses the flag of the last batch",
      rule: "load-finds-close",
      instead: "",
      fails: `${close} > a close survives a restart`,
    },
    {
      broken: "a checkpoint forgets the close",
      rule: "checkpoint-keeps-close",
      instead: "this.closedAt = undefined;",
      fails: `${close} > a close survives the trim`,
    },
    {
      broken: "a new leader forgets the writer sequence",
      rule: "restore-writer-sequence",
      instead: "",
      fails: `${close} > a writer sequence must increase`,
    },
    {
      broken: "a late retry creates its stream",
      rule: "late-retry-creates-nothing",
      instead: "const denial = undefined;",
      fails: `${served} > a late retry doesn't bring an expired stream back`,
    },
    {
      broken: "an expiry ignores a renewal that was committed first",
      rule: "renewal-voids-expiry",
      instead: "",
      fails: `${expiry} > a renewal that is committed just before`,
    },
    {
      broken: "all streams that are due are under way at once",
      rule: "expiry-bounds-its-work",
      instead: "const room = underWayMax;",
      fails: `${expiry} > of many streams that fall due together`,
    },
    {
      broken: "a stream expires while its renewal waits",
      rule: "waiting-renewal-defers-expiry",
      instead: "const isUsed = false;",
      fails: `${expiry} > a stream is kept while a full disk`,
    },
    {
      broken: "an append is acknowledged before its renewal is committed",
      rule: "append-awaits-renewal",
      instead: "const mustWait = false;",
      fails: `${expiry} > an append waits for a renewal`,
      runs: { seeds: 30, says: /vanished before its time/ },
    },
    {
      broken: "the deadline is the last renewal plus the lifetime",
      rule: "deadline-covers-unrecorded-uses",
      instead: "return keptUntil;",
      fails: `${expiry} > a use that needs no renewal`,
    },
    {
      broken: "a renewal has the time of the leader's own clock",
      rule: "renewal-has-agreed-time",
      instead: "const nowMicros = this.#options.clock.nowMicros();",
      fails: `${expiry} > a renewal has the agreed time`,
    },
    {
      broken: "a leader deletes right after a stall",
      rule: "grace-after-stall",
      instead: "const graceLeftMicros = 0;",
      fails: `${expiry} > a leader that was stalled`,
    },
    {
      broken: "any one clock decides the time",
      rule: "majority-of-clocks",
      instead: "const majority = 1;",
      fails: `${clocks} > one wrong clock of three`,
      runs: { seeds: 30, says: /vanished before/ },
    },
    {
      broken: "a leader stamps batches with its wrong clock",
      rule: "wrong-clock-stamps-nothing",
      instead: "",
      fails: `${clocks} > a node with a wrong clock stamps`,
    },
    {
      broken: "retention uses the leader's own clock",
      rule: "retention-uses-agreed-time",
      instead: "const nowMicros = () => clock.nowMicros();",
      fails: `${clocks} > retention by age follows`,
      runs: { seeds: 30, says: /vanished before their time/ },
    },
    {
      broken: "a backup renews the streams that it copies",
      rule: "backup-renews-nothing",
      before: "stream.use();",
      fails: `${served} > reads renew an idle lifetime`,
    },
    {
      broken: "a restored stream keeps its old renewal",
      rule: "restore-renews",
      instead: "return stream;",
      fails: `${restored} > a restore renews every idle lifetime`,
    },
  ],
};
