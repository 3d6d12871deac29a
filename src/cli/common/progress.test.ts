import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { loggedProgress } from "./progress.ts";

test("a log file gets a line for each interval in which a step has advanced", async () => {
  const [clock, lines] = [new ManualClock(), [] as string[]];
  const progress = loggedProgress(clock, (line) => lines.push(line));
  // Commands without steps, such as `read`, stay silent.
  progress.update(5_000, 1);
  await clock.pass(30_000);
  const countDone = progress.step("copying streams", 2_000);
  countDone(1_000);
  await clock.pass(30_000);
  await clock.pass(30_000);
  countDone();
  await clock.pass(30_000);
  progress.stop();
  countDone();
  await clock.pass(30_000);
  assert.deepEqual(lines, [
    "copying streams: 1,000 of 2,000, 5.0 kB so far",
    "copying streams: 1,001 of 2,000, 5.0 kB so far",
  ]);
});
