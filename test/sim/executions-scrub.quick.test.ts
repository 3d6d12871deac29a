/** The background scrub on a simulated disk and clock. */
import assert from "node:assert/strict";
import { Scrubber } from "../../src/log/scrubber.ts";
import { append, appendAll, execution, kibibyte, large, type OpenProcess, segmentPath } from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";

function scrubber({ folder, clock }: OpenProcess, bytesPerS: number): Scrubber {
  const fail = (what: unknown) => assert.fail(String(what));
  return new Scrubber({ folder, clock, bytesPerS, startAt: 0.5, corruptJournal: fail, unreadable: fail });
}

const labels = Array.from({ length: 200 }, (_, i) => `${i}`);

execution("the scrub reads everything, no faster than its rate, and repeats", async (machine) => {
  machine.segmentMaxBytes = 300 * kibibyte;
  const opened = await machine.open();
  await appendAll(opened.log, labels, large);
  const bytesPerS = 100 * kibibyte;
  const scrub = scrubber(opened, bytesPerS);
  for (let seconds = -5; scrub.metrics.passes === 0; seconds++) {
    assert.ok(scrub.metrics.bytes <= Math.max(seconds, 0) * bytesPerS + 256 * kibibyte, `too fast after ${seconds} s`);
    assert.ok(seconds < 30, "the pass does not end");
    await machine.pass(1000);
  }
  assert.ok(scrub.metrics.bytes >= opened.log.storedBytes);
  await flip(machine, segmentPath(0), 3 * large);
  await machine.pass(300_000);
  assert.match(opened.log.corruption ?? "", /is corrupt at byte/);
  assert.equal(scrub.metrics.corruptions, 1);
  scrub.stop();
});

execution("the scrub finds nothing in a log that is truncated and trimmed meanwhile", async (machine) => {
  machine.segmentMaxBytes = 600 * kibibyte;
  const opened = await machine.open();
  const { log } = opened;
  await appendAll(log, labels, large);
  const scrub = scrubber(opened, 2000 * kibibyte);
  for (let round = 0; scrub.metrics.passes < 8; round++) {
    // Keeps the log busy while a pass is running.
    const { bytes } = scrub.metrics;
    while (scrub.metrics.bytes === bytes) await machine.pass(50);
    await log.truncateSuffix(log.durableEnd.index - 70);
    for (const label of labels.slice(0, 100)) await append(log, `${round} ${label}`, large);
    if (round % 3 !== 2) continue;
    log.setCommit(log.durableEnd.index - 100);
    await log.truncatePrefix(await log.segmentBelow(log.durableEnd.offset - 150));
  }
  assert.ok(log.base.index > 0);
  assert.deepEqual([scrub.metrics.corruptions, log.corruption], [0, undefined]);
  scrub.stop();
});

execution("the scrub finds nothing if a trim begins during its last read", async (machine) => {
  machine.segmentMaxBytes = 100 * kibibyte;
  const { log, disk } = await machine.open();
  await appendAll(log, labels.slice(0, 50), large);
  log.setCommit(log.durableEnd.index);
  const [before = 0, newest = 0] = log
    .segmentSizes()
    .slice(-2)
    .map(({ firstIndex }) => firstIndex);
  const { held, release } = disk.hold(calls("read", segmentPath(newest)));
  const reading = log.scrub(newest).next();
  await machine.until("the scrub reads", () => held.length > 0);
  await log.truncatePrefix(before);
  release();
  await reading;
  assert.deepEqual([log.base.index, log.corruption], [before, undefined]);
});
