import assert from "node:assert/strict";
import { test } from "node:test";
import { RecentLines } from "./recent-lines.ts";

test("the newest MiB is kept, in order, and a huge line displaces nothing", () => {
  const recent = new RecentLines();
  const lines = Array.from({ length: 5000 }, (_, at) => String(at).padEnd(1024));
  for (const line of lines) recent.add(line);
  recent.add("x".repeat(1 << 20));
  assert.deepEqual(recent.read(), { lines: lines.slice(-1024), omitted: 5001 - 1024 });
});
