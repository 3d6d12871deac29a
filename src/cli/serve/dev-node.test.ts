import assert from "node:assert/strict";
import { test } from "node:test";
import { runDevNode } from "./dev-node.ts";

// Only Node prints the warning, so this checks its condition.
test("the largest test cluster has no more exit listeners than the process allows", async (t) => {
  const [limit, listeners] = [process.getMaxListeners(), process.listeners("exit")];
  t.after(() => {
    for (const added of process.listeners("exit")) if (!listeners.includes(added)) process.off("exit", added);
    process.setMaxListeners(limit);
  });
  const options = { url: "", serveArgs: [], pidFile: "", log() {}, onReady() {}, stop: AbortSignal.abort() };
  for (let nodes = 0; nodes < 25; nodes++) await runDevNode(options);
  assert.ok(process.listenerCount("exit") <= (process.getMaxListeners() || Number.POSITIVE_INFINITY));
});
