import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { SummarizedLog } from "./summarized-log.ts";

test("a long series gets one line a minute, and hides neither other events nor a later series", async () => {
  const [clock, lines] = [new ManualClock(), [] as string[]];
  const log = new SummarizedLog(pino({}, { write: (line) => lines.push(JSON.parse(line).msg) }), clock);
  for (let id = 0; id < 3_000; id++) {
    log.log("moved", "info", { id }, `${id} has moved`);
    if (id === 1_999) await clock.pass(60_000);
  }
  log.log("lost", "warn", {}, "1 is lost");
  await clock.pass(120_000);
  log.log("moved", "info", {}, "7 has moved");
  assert.deepEqual(lines.slice(999), [
    "999 has moved",
    "1000 has moved (and 999 such events in the last minute)",
    "1 is lost",
    "2000 has moved (and 999 such events in the last minute)",
    "7 has moved",
  ]);
});
