import assert from "node:assert/strict";
import { test } from "node:test";
import { silenceMaxMs } from "../common/retry.ts";
import { Health, tickMs, Wait } from "./health.ts";

/** The probes that one call causes at a node that answers nothing. */
function probesUntilSilence(): number {
  const health = new Health();
  const wait = new Wait(false, true, undefined);
  wait.sent();
  let probes = 0;
  for (let nowMs = 0; nowMs < silenceMaxMs; nowMs += tickMs)
    if (health.tick(nowMs, tickMs, [wait], [health]).probe === "self") probes += 1;
  return probes;
}

test("a page probes a silent node less often once its connections are used up, and a backend keeps its pace", (t) => {
  const ofBackend = probesUntilSilence();
  Reflect.set(navigator, "onLine", true);
  t.after(() => Reflect.deleteProperty(navigator, "onLine"));
  assert.deepEqual([ofBackend, probesUntilSilence()], [37, 12]);
});
