/** Renewals and expiry on the leader of a catalogue whose commits the test controls. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { Catalogue } from "../catalogue/catalogue.ts";
import type { MetaChange } from "../catalogue/change.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { lifetimeOf } from "../model/lifetime.ts";
import { builtInSettings, type StreamSettings } from "../model/stream-settings.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import { noneChosen } from "../wire/catalogue.ts";
import { Expiry, type ExpiryOptions } from "./expiry.ts";
import { LeaderChecks } from "./leader-checks.ts";
import { Outages } from "./outages.ts";
import { StreamRenewals } from "./renewals.ts";

const startMicros = 1_800_000_000_000_000;
const dayMicros = 86_400e6;
const id = 1;

/** A leader with one stream, which has an idle lifetime of 10 s unless the settings say otherwise. */
class Leader {
  readonly clock = new ManualClock(startMicros);
  readonly catalogue = new Catalogue({ clusterId: new Uint8Array(16), streams: [], chosen: noneChosen }, id);
  readonly renewals: StreamRenewals;
  readonly changes: MetaChange["kind"][] = [];
  /** How far the agreed time is ahead of this node's clock. Undefined: the voters disagree. */
  agreedAheadMicros: number | undefined = 0;
  /** Runs before each change is committed. */
  before: (change: MetaChange) => Promise<void> | void = () => {};
  beforeWake: (id: number) => Promise<void> | void = () => {};
  leads = true;
  readonly down = new Set<string>();
  /** Whether the stream finds a leader when it is asked for one. */
  hasCopies = true;
  /** The voters that the stream's leader names, if they differ from the placement. */
  voters: readonly string[] = [];
  readonly warnings: string[] = [];
  outages!: Outages;
  #expiry!: Expiry;
  readonly #start: () => void;

  constructor(settings: Partial<StreamSettings> = { idleTtlS: 10 }, nodes: readonly string[] = []) {
    const { clock, catalogue } = this;
    const append = async (change: MetaChange) => {
      if (change.kind !== "served") await this.before(change);
      return this.commit(change);
    };
    const leadership = () => ({ kind: this.leads ? "here" : "unknown" });
    const status = Object.defineProperty({}, "leadership", { get: leadership });
    const meta = { catalogue, append, replica: { status, requestLeader() {} } } as ExpiryOptions["meta"];
    const now = () => {
      const micros = clock.nowMicros() + (this.agreedAheadMicros ?? 0);
      return this.agreedAheadMicros === undefined ? undefined : { earliestMicros: micros, latestMicros: micros };
    };
    const failed = (error: unknown) => assert.ok(error instanceof NotLeaderError, String(error));
    const shared = { meta, clock, time: { now }, failed };
    const renewals = new StreamRenewals({ ...shared, renewAtLeader: undefined });
    this.renewals = renewals;
    const isUp = (node: string) => !this.down.has(node);
    const cluster = {
      isUp,
      nodes: () => [...this.voters],
      isOlder: () => false,
      acceptsUptime: () => this.voters.length > 0,
      propose: append,
    };
    const wake = async (woken: number) => {
      await this.beforeWake(woken);
      return this.hasCopies ? this.voters : Promise.reject(new NotLeaderError(id, null));
    };
    const leaderChecks = nodes.length > 0 ? new LeaderChecks({ meta, wake, isClosedHere: () => false }) : undefined;
    this.#start = () => {
      const warn = (text: string) => this.warnings.push(text);
      const outages = new Outages({ ...shared, cluster, warn, lastActiveMicros: 0, isServing: () => this.leads });
      const remove = (id: number) => append({ kind: "deleted", id });
      this.outages = outages;
      this.#expiry = new Expiry({ ...shared, renewals, outages, leaderChecks, remove });
    };
    this.#start();
    const lifetime = lifetimeOf({ ...builtInSettings, ...settings }, startMicros) ?? assert.fail("it expires");
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    this.commit({ kind: "created", creation, nodes, lifetime });
  }

  /** Loses everything but the catalogue, as in a crash. */
  restartAfter(downMs: number): void {
    this.#expiry.stop();
    this.outages.stop();
    this.clock.take(downMs);
    this.#start();
  }

  commit(change: MetaChange): number {
    const index = this.catalogue.end;
    if (change.kind !== "served") this.changes.push(change.kind);
    this.catalogue.add({ change, index, micros: this.clock.nowMicros() });
    for (const event of this.catalogue.commit(index + 1)) this.#expiry.changed(event);
    return index;
  }

  get exists(): boolean {
    return this.catalogue.stream(id)?.isDeleting === false;
  }

  /** Begins an append. The returned list gets its outcome. */
  append(outcomes: string[] = [], name = "proceeded"): string[] {
    this.renewals.admit(id, {
      stream: "s",
      proceed: () => outcomes.push(name),
      fail: ({ reason }) => outcomes.push(reason),
    });
    return outcomes;
  }

  /** Asserts that the stream is kept for `keptMs` from now, and is gone `lateMs` after that. */
  async expiresAfter(keptMs: number, lateMs = 3_000): Promise<void> {
    await this.clock.pass(keptMs);
    assert.equal(this.exists, true, "the stream has expired early");
    await this.clock.pass(lateMs);
    assert.equal(this.catalogue.stream(id), undefined, "the stream has not expired");
  }
}

test("an unused stream expires at most a tenth of its lifetime and 2 s late", async () => {
  await new Leader().expiresAfter(10_000);
});

test("a stream expires at its fixed time, however it is used", async () => {
  const leader = new Leader({ expiresAt: startMicros + 5e6 });
  leader.renewals.hold(id);
  await leader.expiresAfter(4_999, 200);
  assert.deepEqual(leader.changes, ["created", "expired", "deleted"]);
});

test("a use that needs no renewal counts all the same", async () => {
  const leader = new Leader({ idleTtlS: 100 });
  await leader.clock.pass(4_900);
  leader.renewals.use(id);
  await leader.expiresAfter(100_000, 12_000);
  assert.equal(leader.changes.includes("renewed"), false);
});

test("a waiting reader keeps its stream, with about twenty renewals in each lifetime", async () => {
  const leader = new Leader();
  const release = leader.renewals.hold(id);
  await leader.clock.pass(30_000);
  release();
  const renewals = leader.changes.filter((kind) => kind === "renewed").length;
  assert.ok(renewals >= 40 && renewals <= 60, `${renewals} renewals`);
  await leader.expiresAfter(10_000);
});

test("a reader that must retry keeps its stream during the pause", async () => {
  const leader = new Leader({ idleTtlS: 3 });
  leader.renewals.use(id, 10_000);
  await leader.clock.pass(8_000);
  leader.renewals.use(id, 10_000);
  await leader.expiresAfter(12_500, 4_000);
});

test("an append waits for a renewal unless a committed one covers it, and later appends wait behind it", async () => {
  const leader = new Leader();
  await leader.clock.pass(1_000);
  assert.deepEqual(leader.append(), ["proceeded"]);
  await leader.clock.pass(9_000);
  let commit = () => {};
  leader.before = () => new Promise((resolve) => (commit = resolve));
  const outcomes = leader.append(leader.append([], "first"), "second");
  await leader.clock.pass(100);
  assert.deepEqual(outcomes, []);
  leader.before = () => {};
  commit();
  await leader.expiresAfter(10_000);
  assert.deepEqual(outcomes, ["first", "second"]);
});

test("an append whose renewal comes after the expiry is rejected", async () => {
  const leader = new Leader();
  await leader.clock.pass(11_000);
  leader.before = ({ kind }) => {
    if (kind === "renewed") leader.commit({ kind: "expired", streams: [{ id, renewedMicros: startMicros }] });
  };
  const outcomes = leader.append();
  await leader.clock.pass(100);
  assert.deepEqual(outcomes, ["stream_not_found"]);
});

test("a renewal that is committed just before the expiry voids it", async () => {
  const leader = new Leader();
  leader.before = ({ kind }) => {
    if (kind !== "expired") return;
    leader.before = () => {};
    leader.commit({ kind: "renewed", ids: [id], nowMicros: leader.clock.nowMicros() });
  };
  await leader.expiresAfter(22_000);
});

test("a stream is kept while a full disk rejects its renewal", async () => {
  const leader = new Leader();
  await leader.clock.pass(5_000);
  leader.before = ({ kind }) => {
    if (kind === "renewed") throw new NoSpaceError("no space left", "ENOSPC");
  };
  await assert.rejects(leader.renewals.renewHere([id]), { reason: "disk_full" });
  const outcomes = leader.append();
  await leader.clock.pass(20_000);
  assert.deepEqual([leader.exists, outcomes], [true, ["disk_full"]]);
  leader.before = () => {};
  await leader.expiresAfter(10_000);
});

test("a renewal has the agreed time, not that of a leader whose clock is a day ahead", async () => {
  const leader = new Leader();
  await leader.clock.pass(200);
  leader.clock.take(dayMicros / 1000);
  leader.agreedAheadMicros = -dayMicros;
  await leader.renewals.renewHere([id]);
  assert.equal(leader.catalogue.stream(id)?.lifetime?.renewedMicros, startMicros + 200_000);
});

test("nothing expires while the voters disagree, and appends go on", async () => {
  const leader = new Leader();
  leader.agreedAheadMicros = undefined;
  const outcomes = leader.append();
  await leader.clock.pass(20_000);
  assert.deepEqual([leader.exists, outcomes], [true, ["proceeded"]]);
  leader.agreedAheadMicros = 0;
  await leader.expiresAfter(10_000);
});

test("a leader that was stalled waits for the reports of readers before it deletes", async () => {
  const leader = new Leader();
  await leader.clock.pass(11_000);
  leader.clock.take(1_500);
  await leader.expiresAfter(9_000);
});

test("a leader that stalls again and again still expires a stream", async () => {
  const leader = new Leader();
  for (let stalls = 0; stalls < 4; stalls++) {
    await leader.clock.pass(4_900);
    leader.clock.take(1_100);
  }
  await leader.clock.pass(1_000);
  assert.equal(leader.exists, false);
});

test("a stream that was renewed in its grace gets a whole grace after the next stall", async () => {
  const leader = new Leader();
  await leader.clock.pass(200);
  leader.clock.take(60_000);
  await leader.clock.pass(9_000);
  await leader.renewals.renewHere([id]);
  leader.clock.take(60_000);
  await leader.expiresAfter(9_900);
});

test("a renewal from a time when the clocks were a day ahead doesn't keep its stream for a day", async () => {
  const leader = new Leader();
  await leader.clock.pass(200);
  leader.commit({ kind: "renewed", ids: [id], nowMicros: startMicros + dayMicros });
  leader.agreedAheadMicros = -100e6;
  await leader.expiresAfter(10_000);
});

test("a stream with an open tail is not visited until its renewal is due", async () => {
  const { catalogue, clock, renewals, changes } = new Leader({ idleTtlS: 1_000 });
  renewals.hold(id);
  await clock.pass(1_000);
  let visits = 0;
  const find = catalogue.stream.bind(catalogue);
  catalogue.stream = (id) => {
    visits += 1;
    return find(id);
  };
  await clock.pass(48_000);
  assert.equal(visits, 0);
  await clock.pass(2_000);
  assert.deepEqual(changes, ["created", "renewed"]);
});

test("an open tail keeps its stream after the clocks are set back", async () => {
  const leader = new Leader();
  leader.renewals.hold(id);
  await leader.clock.pass(1_000);
  leader.agreedAheadMicros = -dayMicros;
  leader.commit({ kind: "renewed", ids: [id], nowMicros: 0 });
  await leader.clock.pass(2_000);
  leader.changes.length = 0;
  await leader.clock.pass(1_000);
  assert.ok(leader.changes.includes("renewed"));
});

const weekendMs = 3 * 86_400_000;

test("after a weekend without the node, a stream has the idle time left that it had before", async () => {
  const leader = new Leader({ idleTtlS: 500 });
  await leader.clock.pass(300_000);
  leader.restartAfter(weekendMs);
  // The crash has lost up to a minute of uptime.
  await leader.expiresAfter(250_000, 62_000);
});

test("a frozen process, a missing majority and a jump of the clock are no idle time", async () => {
  const leader = new Leader({ idleTtlS: 200 });
  await leader.clock.pass(40_000);
  leader.clock.take(weekendMs);
  await leader.clock.pass(40_000);
  leader.leads = false;
  await leader.clock.pass(300_000);
  leader.leads = true;
  await leader.clock.pass(40_000);
  leader.agreedAheadMicros = 365 * dayMicros;
  await leader.expiresAfter(100_000);
});

test("a stream expires although the clocks were a year ahead for a while", async () => {
  const leader = new Leader({ idleTtlS: 100 });
  await leader.clock.pass(20_000);
  leader.agreedAheadMicros = 365 * dayMicros;
  await leader.clock.pass(10_000);
  leader.agreedAheadMicros = 0;
  await leader.expiresAfter(80_000, 20_000);
});

test("a fixed time stays fixed across an outage, also beside an idle lifetime", async () => {
  const fixed = new Leader({ expiresAt: startMicros + 100e6 });
  fixed.restartAfter(weekendMs);
  await fixed.expiresAfter(0, 200);
  const both = new Leader({ idleTtlS: 100, expiresAt: startMicros + 250e6 });
  await both.clock.pass(1_000);
  both.restartAfter(199_000);
  await both.expiresAfter(49_900, 300);
});

test("a node that crashes every two seconds counts most of its uptime, and no downtime", async () => {
  const leader = new Leader({ idleTtlS: 200 });
  let upMs = 0;
  for (; leader.exists && upMs < 500_000; upMs += 2_000) {
    await leader.clock.pass(2_000);
    leader.restartAfter(60_000);
  }
  assert.ok(upMs > 220_000 && upMs < 500_000, `the stream lived for ${upMs} ms of uptime`);
});

test("elections every five seconds don't keep a stream", async () => {
  const leader = new Leader({ idleTtlS: 100 });
  for (let terms = 0; terms < 40; terms++) {
    leader.leads = true;
    await leader.clock.pass(5_000);
    assert.ok(leader.exists || terms >= 22);
    leader.leads = false;
    await leader.clock.pass(1_000);
  }
  assert.equal(leader.exists, false);
});

test("only the time without the stream's own majority is added to its lifetime, also after it moves", async () => {
  const leader = new Leader({ idleTtlS: 100 }, ["a", "b", "c"]);
  leader.down.add("a");
  await leader.clock.pass(60_000);
  leader.down.add("b");
  await leader.clock.pass(200_000);
  leader.down.clear();
  await leader.clock.pass(1_000);
  leader.commit({ kind: "placed", placements: [{ id, nodes: ["c", "d", "e"] }] });
  await leader.expiresAfter(49_000);
});

test("a stream whose move an outage has stopped is kept until its leader has reported that outage", async () => {
  const leader = new Leader({ idleTtlS: 100 }, ["b", "c"]);
  leader.voters = ["a", "c"];
  await leader.clock.pass(10_000);
  leader.down.add("a");
  await leader.clock.pass(90_000);
  leader.down.clear();
  await leader.clock.pass(20_000);
  assert.equal(leader.exists, true, "the stream has expired before the report");
  await leader.outages.report({ voters: leader.voters, placement: ["b", "c"] });
  await leader.expiresAfter(75_000, 10_000);
});

test("a stream whose nodes are up without their copies starts its lifetime again when it is back", async () => {
  for (const isRestarted of [false, true]) {
    const leader = new Leader({ idleTtlS: 100 }, ["a", "b", "c"]);
    leader.hasCopies = false;
    await leader.clock.pass(300_000);
    if (isRestarted) leader.restartAfter(0);
    leader.hasCopies = true;
    await leader.expiresAfter(110_000, 8_000);
  }
});

test("the log names a long outage once, and the status for as long as it has lasted", async () => {
  const leader = new Leader({ idleTtlS: 1_000 });
  await leader.clock.pass(1_000);
  leader.clock.take(5_000);
  await leader.clock.pass(1_000);
  assert.deepEqual([leader.warnings, leader.outages.notices()], [[], []]);
  leader.clock.take(130_000);
  await leader.clock.pass(129_000);
  assert.match(
    leader.outages.notices()[0]?.what ?? "",
    /^streams were unavailable for up to 2 min until .* grace period/,
  );
  await leader.clock.pass(2_000);
  assert.deepEqual([leader.warnings.length, leader.outages.notices()], [1, []]);
});

/** A leader that has just started, with further streams that have this lifetime. */
function leaderOfMany(count: number, settings: Partial<StreamSettings>, renewedMicros = startMicros): Leader {
  const leader = new Leader();
  const lifetime = lifetimeOf({ ...builtInSettings, ...settings }, renewedMicros) ?? assert.fail("it expires");
  const { catalogue } = leader;
  for (let at = 0; at < count; at++) {
    const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
    catalogue.add({ index: catalogue.end, micros: 0, change: { kind: "created", creation, nodes: [], lifetime } });
    catalogue.commit(catalogue.end + 1);
  }
  leader.restartAfter(0);
  return leader;
}

test("of many streams that fall due together, a limited number is under way, and all expire in the end", async () => {
  const leader = leaderOfMany(12_500, { expiresAt: startMicros + 1 });
  const sizes: number[] = [];
  let release = () => {};
  const stalled = new Promise<void>((resolve) => {
    release = resolve;
  });
  leader.before = (change) => {
    if (change.kind === "expired") sizes.push(change.streams.length);
    return stalled;
  };
  await leader.clock.pass(2_000);
  assert.deepEqual(sizes, Array(5).fill(2_000));
  release();
  await leader.clock.pass(2_000);
  assert.equal(leader.catalogue.size, 1);
});

test("the overdue streams of a node that is down don't delay those of another node, and expire when it returns", async () => {
  const leader = new Leader({ expiresAt: startMicros + 3e6 }, ["up"]);
  const lifetime = lifetimeOf({ ...builtInSettings, expiresAt: startMicros + 1 }, startMicros);
  for (let at = 0; at < 10_500; at++) {
    const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
    leader.commit({ kind: "created", creation, nodes: ["down"], ...(lifetime && { lifetime }) });
  }
  const returned = Promise.withResolvers<void>();
  leader.beforeWake = (woken) => (woken === id ? undefined : returned.promise);
  await leader.clock.pass(4_500);
  assert.deepEqual([leader.exists, leader.catalogue.size], [false, 10_500]);
  returned.resolve();
  await leader.clock.pass(10_000);
  assert.equal(leader.catalogue.size, 0);
});

test("renewals of many streams are recorded in parts, also when the clocks were ahead", async () => {
  const leader = leaderOfMany(4_500, { idleTtlS: 100 }, startMicros + dayMicros);
  const sizes = { reset: [] as number[], renewed: [] as number[] };
  leader.before = (change) => {
    if (change.kind === "renewed") sizes[change.nowMicros === 0 ? "reset" : "renewed"].push(change.ids.length);
  };
  await leader.clock.pass(1_000);
  assert.deepEqual(sizes.reset, [2_000, 2_000, 500]);
  assert.deepEqual([Math.max(...sizes.renewed), sizes.renewed.reduce((a, b) => a + b)], [2_000, 4_500]);
});
