import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { ClosedError, NotLeaderError, OutcomeUnknownError, RejectedError } from "../replica/replica-errors.ts";
import { type RetainedStream, RetentionSchedule } from "./retention-schedule.ts";

/** A stream that is due until it has been checked, and records the times of its checks. */
class CheckedStream implements RetainedStream {
  isLoaded = true;
  isLedElsewhere = false;
  isDue = true;
  checks: number[] = [];
  failure: Error | undefined;
  loadingMs = 0;
  retainMs = 0;
  /** Checks wait until this resolves, as they do for a majority. */
  majority: Promise<void> | undefined;
  readonly #clock: ManualClock;

  constructor(clock: ManualClock) {
    this.#clock = clock;
  }

  async ready(): Promise<void> {
    this.#clock.take(this.loadingMs);
    this.isLoaded = true;
  }

  recount(): void {}

  isRetentionDue(): boolean {
    return this.isDue;
  }

  async retain(): Promise<void> {
    this.checks.push(this.#clock.monotonicMs());
    this.#clock.take(this.retainMs);
    if (this.failure) throw this.failure;
    await this.majority;
    this.isDue = false;
  }
}

function newSchedule(count: number, broken: (error: unknown) => void = assert.ifError) {
  const clock = new ManualClock();
  const streams = Array.from({ length: count }, () => new CheckedStream(clock));
  return {
    clock,
    streams,
    schedule: new RetentionSchedule({ clock, intervalMs: 10_000, streams: () => streams, broken }),
  };
}

describe("RetentionSchedule", () => {
  test("checks all due streams once in each interval", async () => {
    const { clock, streams } = newSchedule(3);
    await clock.pass(9_999);
    assert.deepEqual(
      streams.map(({ checks }) => checks.length),
      [0, 0, 0],
    );
    await clock.pass(1);
    for (const { checks } of streams) assert.deepEqual(checks, [10_000]);
    const [first] = streams;
    assert.ok(first);
    await clock.pass(10_000);
    assert.equal(first.checks.length, 1);
    first.isDue = true;
    await clock.pass(10_000);
    assert.equal(first.checks.length, 2);
    assert.equal(streams[1]?.checks.length, 1);
  });

  test("loads the state of a stream before it decides whether a check is due", async () => {
    const { clock, streams } = newSchedule(1);
    const [only] = streams;
    assert.ok(only);
    only.isLoaded = false;
    await clock.pass(10_000);
    assert.deepEqual([only.isLoaded, only.checks.length], [true, 1]);
  });

  test("spends at most a tenth of the time on loading states", async () => {
    const { clock, streams } = newSchedule(100);
    for (const stream of streams) {
      stream.isLoaded = false;
      stream.loadingMs = 10;
    }
    await clock.pass(10_000);
    const known = () => streams.filter(({ isLoaded }) => isLoaded).length;
    assert.ok(known() > 0 && known() <= 3, `${known()} at once`);
    await clock.pass(5_000);
    assert.ok(known() > 40 && known() <= 55, `${known()} within 5 seconds`);
    await clock.pass(10_000);
    assert.equal(known(), 100);
  });

  test("spends at most half of the time on removals", async () => {
    const { clock, streams } = newSchedule(100);
    for (const stream of streams) stream.retainMs = 10;
    await clock.pass(10_000);
    const after = (ms: number) => streams.filter(({ checks: [at = 1e9] }) => at <= 10_000 + ms).length;
    await clock.pass(10_000);
    assert.equal(after(1e6), 100);
    assert.ok(after(700) <= 60, `${after(700)} of 100 within 700 ms of work`);
  });

  test("continues within a second after the process got no CPU during a check", async () => {
    const { clock, streams } = newSchedule(2);
    const [starved, next] = streams;
    assert.ok(starved && next);
    starved.isLoaded = false;
    starved.loadingMs = 8_000;
    await clock.pass(19_000);
    assert.deepEqual(next.checks, [19_000]);
  });

  test("checks many streams in several ticks with pauses", async () => {
    const { clock, streams } = newSchedule(500);
    await clock.pass(10_000);
    const checked = () => streams.filter(({ checks }) => checks.length === 1).length;
    const afterOneTick = checked();
    assert.ok(afterOneTick > 0 && afterOneTick < 500, `${afterOneTick} in one tick`);
    await clock.pass(200);
    assert.equal(checked(), 500);
  });

  test("checks a stream soon after it has begun a segment, without delaying the round", async () => {
    const { clock, streams, schedule } = newSchedule(2);
    const [filled, other] = streams;
    assert.ok(filled && other);
    for (let second = 0; second < 9; second++) {
      filled.isDue = true;
      schedule.segmentStarted(filled);
      await clock.pass(1000);
      assert.equal(filled.checks.length, second + 1);
    }
    schedule.segmentStarted(filled);
    await clock.pass(1000);
    assert.equal(other.checks.length, 1, "the round is not delayed");
  });

  test("continues after a stream whose disk is full", async () => {
    const { clock, streams } = newSchedule(2);
    const [first, second] = streams;
    assert.ok(first && second);
    first.failure = new NoSpaceError("full");
    await clock.pass(10_000);
    assert.equal(second.checks.length, 1);
    await clock.pass(10_000);
    assert.equal(first.checks.length, 2);
  });

  test("continues after a stream that changed its leader or was closed", async () => {
    const { clock, streams } = newSchedule(2);
    const [first, second] = streams;
    assert.ok(first && second);
    const failures = [
      new NotLeaderError(3, "b/2/0"),
      new OutcomeUnknownError("no leader says"),
      new RejectedError("it was truncated"),
      new ClosedError(3, 9),
    ];
    for (const [round, failure] of failures.entries()) {
      first.failure = failure;
      second.isDue = true;
      await clock.pass(10_000);
      assert.deepEqual([first.checks.length, second.checks.length], [round + 1, round + 1], String(failure));
    }
  });

  test("reports a bug in a check instead of leaving an unhandled rejection", async () => {
    const reported: unknown[] = [];
    const { clock, streams } = newSchedule(1, (error) => reported.push(error));
    const failure = new TypeError("a bug");
    for (const stream of streams) stream.failure = failure;
    await clock.pass(10_000);
    assert.deepEqual(reported, [failure]);
  });

  test("visits 40,000 streams every 20 s", async () => {
    const { clock, streams } = newSchedule(40_000);
    for (const stream of streams) stream.isDue = false;
    const [first] = streams;
    assert.ok(first);
    first.isRetentionDue = () => true;
    await clock.pass(35_000);
    assert.deepEqual(first.checks, [10_000, 30_000]);
  });

  test("leaves streams to their leaders on other nodes", async () => {
    const { clock, streams } = newSchedule(1);
    const [only] = streams;
    assert.ok(only);
    only.isLoaded = false;
    only.isLedElsewhere = true;
    await clock.pass(20_000);
    assert.deepEqual([only.isLoaded, only.checks], [false, []]);
    only.isLedElsewhere = false;
    await clock.pass(10_000);
    assert.equal(only.checks.length, 1);
  });

  test("continues while slow checks run in the background, and never runs two for one stream", async () => {
    const { clock, streams, schedule } = newSchedule(40);
    const [last] = streams;
    assert.ok(last);
    let restore = () => {};
    const majority = new Promise<void>((resolve) => {
      restore = resolve;
    });
    const slow = streams.slice(-10);
    for (const stream of slow) stream.majority = majority;
    await clock.pass(200_000);
    assert.equal(streams.filter(({ isDue }) => !isDue).length, 30, "the others are checked");
    last.isDue = true;
    await clock.pass(20_000);
    assert.equal(last.checks.length, 2, "and again in later rounds");
    for (const stream of slow) schedule.segmentStarted(stream);
    await clock.pass(20_000);
    assert.deepEqual(new Set(slow.map(({ checks }) => checks.length)), new Set([1]));
    restore();
    await clock.pass(20_000);
    assert.equal(streams.filter(({ isDue }) => !isDue).length, 40);
    for (const stream of slow) stream.isDue = true;
    await clock.pass(20_000);
    assert.deepEqual(new Set(slow.map(({ checks }) => checks.length)), new Set([2]));
  });

  test("runs at most 16 checks in the background", async () => {
    const { clock, streams } = newSchedule(40);
    let restore = () => {};
    const majority = new Promise<void>((resolve) => {
      restore = resolve;
    });
    for (const stream of streams) stream.majority = majority;
    await clock.pass(1_000_000);
    const checked = () => streams.filter(({ checks }) => checks.length > 0).length;
    assert.equal(checked(), 17, "the last one is awaited");
    restore();
    await new Promise((resolve) => setImmediate(resolve));
    await clock.pass(20_000);
    assert.equal(checked(), 40);
  });

  test("checks nothing after stop()", async () => {
    const { clock, streams, schedule } = newSchedule(1);
    schedule.stop();
    const [only] = streams;
    assert.ok(only);
    schedule.segmentStarted(only);
    await clock.pass(100_000);
    assert.equal(only.checks.length, 0);
  });
});
