import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { delaySampleMs, LoopDelay } from "./loop-delay.ts";

test("only a lasting delay of a warm process is a standing delay", async () => {
  const clock = new ManualClock();
  const loop = new LoopDelay(clock);
  const standingAfter = async ({ samples, lateMs }: { samples: number; lateMs: number }) => {
    for (let sample = 0; sample < samples; sample++) {
      clock.take(delaySampleMs + lateMs);
      await clock.pass(0);
    }
    return loop.standingMs;
  };
  assert.equal(await standingAfter({ samples: 30, lateMs: 200 }), 0, "a cold start");
  assert.equal(await standingAfter({ samples: 1, lateMs: 60_000 }), 0, "a long pause");
  assert.equal(await standingAfter({ samples: 12, lateMs: 30 }), 30);
  assert.equal(await standingAfter({ samples: 12, lateMs: 1 }), 1);
  assert.equal(await standingAfter({ samples: 3, lateMs: 400 }), 400, "a surge shows as soon as a mild delay");
});
