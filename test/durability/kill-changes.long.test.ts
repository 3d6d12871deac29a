/**
 * A process is killed while logs are changed, 20 times for each kind of change. Each change must be atomic: after a
 * restart, no truncated, deleted or replaced batch reappears, and every acknowledged batch is there.
 */
import { describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { killCycles } from "./support/kill-cycles.ts";
import type { LoadOrders } from "./support/said.ts";

const timeout = 180_000;

/**
 * Segments are small and flushes frequent, so that changes hit both segments and unflushed batches while the journal
 * wraps around.
 */
const busy: Omit<LoadOrders, "changes"> = {
  ...{ groups: 20, busyGroups: 20, inFlight: 30, payloadBytes: { from: 20, to: 2_000 }, largeOneIn: 100 },
  ...{ segmentMaxBytes: 60_000, unflushedMaxBytes: 20_000 },
};

describe("kill -9, 20 times", () => {
  test("while segments are truncated", { timeout }, async () => {
    const kill = { phase: "cut files", times: 20, withinMicros: 2_000, atLeast: 5 };
    await killCycles("truncating segments", temporaryFolder(), { ...busy, changes: ["cut", "cut", "cut"] }, kill);
  });

  test("while unflushed batches are truncated", { timeout }, async () => {
    const kill = { phase: "cutting", times: 60, withinMicros: 800, atLeast: 5 };
    const load: LoadOrders = { ...busy, unflushedMaxBytes: 1 << 20, changes: ["cut", "cut", "cut"] };
    await killCycles("truncating unflushed batches", temporaryFolder(), load, kill);
  });

  test("while logs are deleted", { timeout }, async () => {
    const kill = { phase: "removing", times: 20, withinMicros: 2_000, atLeast: 5 };
    await killCycles("deleting", temporaryFolder(), { ...busy, changes: ["remove", "remove"] }, kill);
  });

  test("while checkpoints are installed", { timeout }, async () => {
    const kill = { phase: "installing", times: 20, withinMicros: 4_000, atLeast: 5 };
    await killCycles("installing checkpoints", temporaryFolder(), { ...busy, changes: ["install", "install"] }, kill);
  });

  test("while logs are trimmed", { timeout }, async () => {
    const kill = { phase: "trimming", times: 20, withinMicros: 2_000, atLeast: 5 };
    await killCycles("trimming", temporaryFolder(), { ...busy, changes: ["trim", "trim"] }, kill);
  });
});
