import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { assertThrowsWith } from "../../test/support/rejection.ts";
import { CreationRate } from "./creation-rate.ts";

function take(rate: CreationRate, client: string, times: number): void {
  for (let time = 0; time < times; time++) rate.take(client, "s");
}

describe("CreationRate", () => {
  test("allows one second's worth at once, then a steady rate, and rejects with retryAfterMs", async () => {
    const clock = new ManualClock();
    const rate = new CreationRate(4, clock);
    take(rate, "a", 4);
    const rejection = {
      reason: "limit",
      message: /stream_creations_max_per_s is 4/,
      facts: {
        stream: "s",
        limit: { name: "stream_creations_max_per_s", value: 4 },
        retryAfterMs: 250,
        fate: "nothing_written",
      },
    } as const;
    assertThrowsWith(() => rate.take("a", "s"), rejection);
    await clock.pass(100);
    assertThrowsWith(() => rate.take("a", "s"), { ...rejection, facts: { ...rejection.facts, retryAfterMs: 150 } });
    await clock.pass(150);
    take(rate, "a", 1);
    assertThrowsWith(() => rate.take("a", "s"), rejection);
    await clock.pass(10_000);
    take(rate, "a", 4);
    assertThrowsWith(() => rate.take("a", "s"), rejection);
  });

  test("counts each client separately", () => {
    const rate = new CreationRate(2, new ManualClock());
    take(rate, "a", 2);
    take(rate, "b", 2);
    assertThrowsWith(() => rate.take("a", "s"), { reason: "limit" });
  });

  test("has no limit if the rate is 0", () => {
    take(new CreationRate(0, new ManualClock()), "a", 100_000);
  });
});
