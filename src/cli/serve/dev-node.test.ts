import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { runDevNode } from "./dev-node.ts";

test("the largest test cluster causes no warning of a leak", async (t) => {
  const warnings: Error[] = [];
  const [limit, listeners] = [process.getMaxListeners(), process.listeners("exit")];
  const onWarning = (warning: Error) => warnings.push(warning);
  process.on("warning", onWarning);
  t.after(() => {
    for (const added of process.listeners("exit")) if (!listeners.includes(added)) process.off("exit", added);
    process.off("warning", onWarning).setMaxListeners(limit);
  });
  const stop = AbortSignal.abort();
  for (let nodes = 0; nodes < 25; nodes++) await runDevNode({ stop });
  await setImmediate();
  assert.deepEqual(warnings, []);
});
