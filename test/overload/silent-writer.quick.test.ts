/** A node tells its writer timeouts when it is behind. `src/stream/writer-timeouts.test.ts` has their rules. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { type TestContext, test } from "node:test";
import { pino } from "pino";
import { connect } from "../../src/client/index.ts";
import { systemClock } from "../../src/host/clock.ts";
import { LoopDelay } from "../../src/host/loop-delay.ts";
import { Turns } from "../../src/http/turns.ts";
import { createNode } from "../../src/node.ts";
import { behindMinMs } from "../../src/stream/writer-timeouts.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { ManualClock } from "../support/manual-clock.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const folder = temporaryFolder();

test("a silent writer's stream stays open while calls wait for their turn or the thread", { timeout }, async (t) => {
  const clock = fastForwardClock(t);
  await using node = await createNode({
    dataFolder: path.join(folder, "data"),
    logger: pino({ level: "silent" }),
    listen: { host: "127.0.0.1", port: 0 },
    limits: { overloadDelayMs: 0 },
  });
  await using client = connect(node.url ?? assert.fail());
  const create = (stream: string) => client.stream(stream, { writerTimeoutMs: 1_000 }).create();
  const isOpenAfterSilence = async (stream: string) => {
    await clock.pass(2_000);
    return client.services.log.append({ stream, records: [{}] }).then(
      () => true,
      (error) => (/closed/.test(String(error)) ? false : Promise.reject(error)),
    );
  };
  for (const [prototype, name] of [
    [Turns.prototype, "backlogMs"],
    [LoopDelay.prototype, "standingMs"],
  ] as const) {
    const original = Object.getOwnPropertyDescriptor(prototype, name) ?? assert.fail();
    Object.defineProperty(prototype, name, { get: () => behindMinMs });
    using _ = { [Symbol.dispose]: () => void Object.defineProperty(prototype, name, original) };
    await create(name);
    assert.ok(await isOpenAfterSilence(name), name);
  }
  // Without a backlog, the same silence ends a stream. A real stall may excuse an attempt.
  let attempts = 0;
  await until(async () => {
    const stream = `control/${attempts++}`;
    await create(stream);
    return !(await isOpenAfterSilence(stream));
  });
});

/** The system's clock runs as usual, and also by the time that the returned clock passes. */
function fastForwardClock(t: TestContext): ManualClock {
  const clock = new ManualClock();
  const { after, monotonicMs } = systemClock;
  t.mock.method(systemClock, "monotonicMs", () => monotonicMs() + clock.monotonicMs());
  t.mock.method(systemClock, "after", (delayMs: number, wake: () => void) => {
    const fire = () => {
      cancel();
      wake();
    };
    const timers = [after(delayMs, fire), clock.after(delayMs, fire)];
    const cancel = () => {
      for (const timer of timers) timer.cancel();
    };
    return { cancel };
  });
  return clock;
}
