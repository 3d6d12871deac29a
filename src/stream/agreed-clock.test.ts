import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { dueHeader } from "../model/records.ts";
import { encodeHeader, RecordsWriter } from "../model/records-writer.ts";
import { AgreedClock } from "./agreed-clock.ts";

const trueMicros = 1_800_000_000_000_000;
const yearS = 365 * 86_400;

/**
 * The clock of a node among voters whose clocks are wrong by these seconds, its own first.
 * @param others Undefined for a node that is down, and "old" for one that doesn't report its clock.
 */
async function among(ownS: number, ...others: (number | "old" | undefined)[]) {
  const clock = new ManualClock(trueMicros + ownS * 1e6);
  const warnings: string[] = [];
  const time = new AgreedClock({ clock, isStandalone: false, warn: (text) => warnings.push(text) });
  const errorOf = (micros: number) => (micros - trueMicros - clock.monotonicMs() * 1000) / 1e6;
  time.follow({
    self: "self",
    voters: () => ["self", ...others.keys()].map(String),
    ask: async (node) => {
      const errorS = others[Number(node)];
      return errorS === "old" ? 0 : errorS === undefined ? undefined : clock.nowMicros() + (errorS - ownS) * 1e6;
    },
  });
  await clock.pass(5_000);
  const bounds = () => {
    const now = time.now();
    return now && [errorOf(now.earliestMicros), errorOf(now.latestMicros)];
  };
  return { clock, time, others, warnings, bounds, stampError: () => errorOf(time.correctedMicros()) };
}

test("one wrong clock of three changes nothing, whichever node has it", async () => {
  for (const errorS of [yearS, -yearS, 30, -30]) {
    assert.deepEqual((await among(0, errorS, 0)).bounds(), [0, 0]);
    assert.deepEqual((await among(errorS, 0, 0)).bounds(), [0, 0]);
  }
});

test("with a voter down, data is deleted by the slower clock and stamped by the faster one", async () => {
  assert.deepEqual((await among(30, 0, undefined)).bounds(), [0, 30]);
  const slow = await among(-50, 0, undefined);
  assert.deepEqual([slow.bounds(), slow.stampError()], [[-50, 0], 0]);
});

test("without a majority that agrees, the time is unknown, and the operator is told once", async () => {
  const { bounds, warnings, others, clock } = await among(0, yearS, undefined);
  assert.deepEqual([bounds(), warnings.length], [undefined, 1]);
  assert.match(warnings[0] ?? "", /no majority agrees. Expiry and retention by age are paused/);
  others[1] = 0;
  await clock.pass(2_000);
  assert.deepEqual(bounds(), [0, 0]);
  assert.equal((await among(0, undefined, undefined)).bounds(), undefined);
});

test("a node with a wrong clock stamps its batches with the agreed time, and says so", async () => {
  const { stampError, warnings } = await among(-yearS, 0, 0);
  assert.equal(stampError(), 0);
  assert.match(warnings.at(-1) ?? "", /clock is 31536000 s behind the majority/);
});

test("a wrong clock is a notice of its own node, until it agrees with the majority", async () => {
  const noticed = ({ time }: { time: AgreedClock }) => time.notices().map(({ what }) => what);
  const wrong = await among(300, 0, 0);
  assert.deepEqual(noticed(wrong), ["the clock is 300 s ahead of the majority of the voters"]);
  wrong.others.fill(300);
  await wrong.clock.pass(2_000);
  for (const right of [wrong, await among(0, 300, 0), await among(300, "old", "old")])
    assert.deepEqual(noticed(right), []);
  assert.match(noticed(await among(0, 300, undefined)).join(), /no majority of the voters' clocks agrees/);
});

test("nodes that don't report their clocks count as agreeing", async () => {
  assert.deepEqual((await among(7, "old", "old")).bounds(), [7, 7]);
});

test("retention by age follows the agreed time, and waits while that is unknown", async () => {
  const { clock, time, others } = await among(yearS, 0, 0);
  const folder = new MemoryFolder();
  folder.nowMicros = trueMicros;
  const streams = await streamsOf(folder, { clock, time, retentionIntervalMs: 10_000 });
  const { stream } = await streams.create("s", { retentionAgeS: 60 });
  await stream.append(payloadOf("a"));
  await clock.pass(20_000);
  others[1] = undefined;
  await clock.pass(120_000);
  assert.equal(stream.logStart, 0);
  others[1] = 0;
  await clock.pass(20_000);
  assert.equal(stream.logStart, 1);
});

test("a record from the future keeps its full age if it was first seen while the time was uncertain", async () => {
  const { clock, time, others } = await among(0, -50, undefined);
  const folder = new MemoryFolder();
  folder.nowMicros = trueMicros + 600e6;
  const streams = await streamsOf(folder, { clock, time, retentionIntervalMs: 1_000 });
  const { stream } = await streams.create("s", { retentionAgeS: 60 });
  await stream.append(payloadOf("a"));
  await clock.pass(5_000);
  others[1] = 0;
  await clock.pass(50_000);
  assert.equal(stream.logStart, 0);
  await clock.pass(10_000);
  assert.equal(stream.logStart, 1);
});

test("a record that retention would delete before it is due is rejected while the time is unknown, too", async () => {
  const { clock, time } = await among(0, undefined, undefined);
  const streams = await streamsOf(new MemoryFolder(), { clock, time });
  const { stream } = await streams.create("s", { retentionAgeS: 60 });
  const appendDelayed = (delayS: number) => {
    const due = new Date(clock.nowMicros() / 1000 + delayS * 1000).toISOString();
    return stream.append(RecordsWriter.payloadOf(Buffer.from("a"), 0, 1, encodeHeader(dueHeader, Buffer.from(due))));
  };
  assert.equal(time.now(), undefined);
  await assert.rejects(appendDelayed(61), /keeps records for only 60 s/);
  assert.equal((await appendDelayed(59)).startOffset, 0);
});
