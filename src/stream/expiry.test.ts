/** Renewals and expiry on the leader of a catalogue whose commits the test controls. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { Catalogue } from "../catalogue/catalogue.ts";
import type { MetaChange } from "../catalogue/change.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { lifetimeOf } from "../model/lifetime.ts";
import { builtInSettings, type StreamSettings } from "../model/stream-settings.ts";
import { noneChosen } from "../wire/catalogue.ts";
import { Expiry, type ExpiryOptions } from "./expiry.ts";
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
  readonly #expiry: Expiry;

  constructor(settings: Partial<StreamSettings> = { idleTtlS: 10 }) {
    const { clock, catalogue } = this;
    const append = async (change: MetaChange) => {
      await this.before(change);
      return this.commit(change);
    };
    const meta = { catalogue, append, replica: { status: { leadership: { kind: "here" } } } } as ExpiryOptions["meta"];
    const now = () => {
      const micros = clock.nowMicros() + (this.agreedAheadMicros ?? 0);
      return this.agreedAheadMicros === undefined ? undefined : { earliestMicros: micros, latestMicros: micros };
    };
    const shared = { meta, clock, time: { now }, failed: (error: unknown) => assert.fail(String(error)) };
    this.renewals = new StreamRenewals({ ...shared, renewAtLeader: undefined });
    this.#expiry = new Expiry({ ...shared, renewals: this.renewals, remove: () => append({ kind: "deleted", id }) });
    const lifetime = lifetimeOf({ ...builtInSettings, ...settings }, startMicros) ?? assert.fail("it expires");
    const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
    this.commit({ kind: "created", creation, nodes: [], lifetime });
  }

  commit(change: MetaChange): number {
    const index = this.catalogue.end;
    this.changes.push(change.kind);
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
  await leader.clock.pass(200);
  leader.clock.take(60_000);
  await leader.expiresAfter(9_900);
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
