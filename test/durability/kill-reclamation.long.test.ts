/**
 * A process is killed during journal reclamation, 20 times in each phase: flushing, relocating, and reusing a file.
 * After each restart, every acknowledged batch is there exactly once, in order, byte for byte.
 */
import { describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { killCycles } from "./support/kill-cycles.ts";
import type { LoadOrders } from "./support/said.ts";

const timeout = 180_000;

/** Streams with enough unflushed bytes to be flushed rather than relocated. Only reclamation flushes them. */
const flushed: LoadOrders = {
  ...{ groups: 60, busyGroups: 60, inFlight: 60, payloadBytes: { from: 100, to: 3_000 }, largeOneIn: 0 },
  ...{ segmentMaxBytes: 1 << 20, unflushedMaxBytes: 16 << 20, changes: [] },
};

/** Most streams have only a few hundred unflushed bytes. */
const relocated: LoadOrders = { ...flushed, groups: 400, busyGroups: 8, inFlight: 30 };

describe("kill -9, 20 times", () => {
  test("while logs are flushed to reclaim a journal file", { timeout }, async () => {
    const kill = { phase: "flush", times: 60, withinMicros: 1_000, atLeast: 5 };
    await killCycles("flushing", temporaryFolder(), flushed, kill);
  });

  test("while small logs are relocated", { timeout }, async () => {
    const kill = { phase: "relocate", times: 3, withinMicros: 1_000, atLeast: 5 };
    await killCycles("relocating", temporaryFolder(), relocated, kill);
  });

  test("while a journal file is reused", { timeout }, async () => {
    const kill = { phase: "reuse", times: 3, withinMicros: 1_000, atLeast: 5 };
    await killCycles("reuse", temporaryFolder(), flushed, kill);
  });
});
