import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "./clock.ts";

test("a timer whose deadline has passed fires without a warning of the runtime", async () => {
  const warnings: Error[] = [];
  const onWarning = (warning: Error) => warnings.push(warning);
  process.on("warning", onWarning);
  const alive = setInterval(() => {}, 1_000);
  await new Promise<void>((resolve) => systemClock.after(-7_773.3, resolve));
  clearInterval(alive);
  process.off("warning", onWarning);
  assert.deepEqual(warnings, []);
});
