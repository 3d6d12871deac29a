import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import fc from "../../test/support/properties.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, type StreamsTestOptions, streamsOf } from "../../test/support/streams.ts";
import type { LocalStreams } from "./local-streams.ts";

/** Size of all logs in the folder. */
function stored(folder: MemoryFolder): number {
  return [...folder.groups()].reduce((sum, group) => sum + (folder.log(group)?.storedBytes ?? 0), 0);
}

/** Streams that begin a segment every three batches. `recount` advances the clock until their sizes are counted. */
async function open(folder: MemoryFolder, options: StreamsTestOptions = {}) {
  folder.rollAfterBatches = 3;
  const clock = new ManualClock();
  const streams = await streamsOf(folder, { clock, retentionIntervalMs: 1000, ...options });
  return { streams, recount: () => clock.pass(2000) };
}

const payload = payloadOf("x".repeat(1000));
const full = {
  reason: "limit",
  message: /stored_max_bytes is \d+$/,
  facts: { fate: "nothing_written", stream: "a" },
} as const;

describe("the size of all streams", () => {
  test("matches the logs after any sequence of appends, trims, deletions and restarts", async () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant("append" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({ kind: fc.constant("many" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({ kind: fc.constant("trim" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({ kind: fc.constant("delete" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({ kind: fc.constant("refuse" as const), name: fc.constantFrom("a", "b", "c") }),
      fc.record({ kind: fc.constant("start" as const) }),
    );
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 20 }), async (steps) => {
        let folder = new MemoryFolder();
        let { streams, recount } = await open(folder);
        const append = async (name: string) => (await streams.getForAppend(name)).append(payload);
        for (const step of steps) {
          switch (step.kind) {
            case "append":
              await append(step.name);
              break;
            case "many":
              await Promise.all([append(step.name), append(step.name), append(step.name)]);
              break;
            case "trim": {
              const stream = await streams.getForAppend(step.name);
              await stream.trim(stream.highWatermark);
              break;
            }
            case "delete":
              await streams.delete(step.name).catch(() => {});
              break;
            case "refuse":
              folder.refuse = 1;
              await append(step.name).catch(() => {});
              folder.refuse = 0;
              break;
            case "start":
              streams.stop();
              folder = folder.reopen();
              ({ streams, recount } = await open(folder));
              break;
          }
        }
        await recount();
        assert.equal(streams.storedBytes, stored(folder));
        streams.stop();
      }),
      { numRuns: 100 },
    );
  });

  test("includes appends in flight", async () => {
    const folder = new MemoryFolder();
    const { streams } = await open(folder, { limits: { storedMaxBytes: 5000 } });
    const { stream } = await streams.create("a", {});
    const sent = await Promise.allSettled(Array.from({ length: 20 }, () => stream.append(payload)));
    const taken = sent.filter(({ status }) => status === "fulfilled").length;
    // Control batches, such as the checkpoint of a segment, count too: they are few and small.
    assert.ok(taken >= 2 && taken <= 4, `${taken} of 20`);
    assert.ok(stored(folder) < 6000, `${stored(folder)} bytes`);
    streams.stop();
  });
});

describe("stored_max_bytes", () => {
  async function filled(options: StreamsTestOptions = {}): Promise<{ folder: MemoryFolder; streams: LocalStreams }> {
    const folder = new MemoryFolder();
    const { streams } = await open(folder, { limits: { storedMaxBytes: 10_000 }, ...options });
    const { stream } = await streams.create("a", {});
    while (streams.storedBytes + payload.length + 128 <= 10_000) await stream.append(payload);
    return { folder, streams };
  }

  test("rejects appends, but not trims and settings", async () => {
    const { streams } = await filled();
    const stream = streams.get("a");
    const before = stream.highWatermark;
    await assertRejectsWith(stream.append(payload), full);
    assert.equal(stream.highWatermark, before);
    assert.equal((await stream.read({ startOffset: 0, maxBytes: 1, controlBatches: false })).nextOffset, 1);
    await stream.append(payloadOf("small"));
    await stream.update({ retentionAgeS: 60 });
    await stream.trim(before);
    await stream.append(payload);
    streams.stop();
  });

  test("rejects the creation of streams, even by an append", async () => {
    const { streams } = await filled();
    const stream = streams.get("a");
    while (streams.storedBytes + 140 <= 10_000) await stream.append(payloadOf("x"));
    await assertRejectsWith(streams.create("b", {}), { ...full, facts: { stream: "b" } });
    await assertRejectsWith(streams.getForAppend("b"), { ...full, facts: { stream: "b" } });
    await streams.delete("a");
    await streams.create("b", {});
    streams.stop();
  });

  test("is in force after a restart", async () => {
    const { folder, streams } = await filled();
    streams.stop();
    const again = await streamsOf(folder.reopen(), { limits: { storedMaxBytes: 10_000 } });
    await assertRejectsWith(again.get("a").append(payload), full);
    again.stop();
  });

  test("warns once at 80%, and again after usage has dropped", async () => {
    const warned: [number, number][] = [];
    const nearLimit = (used: number, max: number) => void warned.push([used, max]);
    const { streams } = await filled({ nearLimit });
    assert.equal(warned.length, 1);
    const [used, max] = warned[0] ?? [0, 0];
    assert.ok(used >= 8000 && used < 9500 && max === 10_000, `${used} of ${max}`);
    const stream = streams.get("a");
    await stream.trim(stream.highWatermark);
    assert.ok(streams.storedBytes < 7500);
    while (streams.storedBytes < 8000) await stream.append(payload);
    assert.equal(warned.length, 2);
    streams.stop();
  });
});
