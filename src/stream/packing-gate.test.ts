import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";

/** Restarts a node that has three streams, and returns the features that it asks for. The gate rejects the first try. */
async function featuresAskedFor(limits: { streamsMax: number; formerStreamsMax: number }): Promise<string[]> {
  const folder = new MemoryFolder();
  const older = await streamsOf(folder);
  for (const name of ["a", "b", "c"]) await older.create(name, {});
  older.stop();

  const clock = new ManualClock();
  const asked: string[] = [];
  const streams = await streamsOf(folder.reopen(), {
    clock,
    limits: { streamsMax: limits.streamsMax },
    thresholds: { formerStreamsMax: limits.formerStreamsMax },
    useFeature: async (feature) => {
      if (asked.push(feature) === 1) throw new NotLeaderError(0, null);
      await streams.meta.append({ kind: "featureUsed", feature });
    },
  });
  await clock.pass(30_000);
  streams.stop();
  return asked;
}

test("a node that inherits more streams than its journal is sized for uses packed_streams without a creation", async () => {
  const asked = await featuresAskedFor({ streamsMax: 1_000_000, formerStreamsMax: 2 });
  assert.deepEqual(asked, ["many_streams", "many_streams", "packed_streams"]);
});

test("a downgrade stays possible at the former limit, and under a limit that was lowered", async () => {
  assert.deepEqual(await featuresAskedFor({ streamsMax: 1_000_000, formerStreamsMax: 3 }), []);
  assert.deepEqual(await featuresAskedFor({ streamsMax: 2, formerStreamsMax: 2 }), []);
});
