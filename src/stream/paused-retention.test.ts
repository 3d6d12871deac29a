import assert from "node:assert/strict";
import { test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { lostMicrosSince, withSpans } from "../model/uptime.ts";
import { resumeLog } from "../replica/sole-voter.ts";
import { type RetainedLog, StreamRetention } from "./retention.ts";

test("the leader of a recovered stream learns of its pause before retention deletes anything", async () => {
  const folder = await openFolder(temporaryFolder());
  const before = await streamsOf(folder);
  const { stream: created } = await before.create("s", { retentionAgeS: 1 });
  await created.append(payloadOf("kept"));
  before.stop();
  await resumeLog(folder.log(created.id) ?? assert.fail(), { diskId: folder.diskId, generation: 0 }, { losses: 1 });
  const streams = await streamsOf(folder);
  // The branch arrives only when the node catches up.
  streams.caughtUp = async () =>
    void (await streams.meta.append({ kind: "branched", ends: new Map([[created.id, 1]]) }));
  await streams.get("s").retain(Date.now() * 1000 + 60e6);
  assert.equal(streams.get("s").logStart, 0);
  streams.stop();
  await folder.close();
});

const dayMicros = 86_400e6;

/** The days until which a stream on the nodes a, b and c keeps a record of day 0. `_consumers` is on c, d and e. */
function keptDays(retentionDays: number, { down = [] as string[], branchDay = 0 }): number {
  const spans = [{ startMicros: 0, endMicros: 3 * dayMicros, down }];
  const uptime = withSpans(undefined, spans) ?? assert.fail();
  const outages = {
    lostMicrosSince: (since: number, ...on: string[][]) => lostMicrosSince(uptime, since, on),
    unreportedMicros: () => 0,
  };
  const stored = { nodes: ["a", "b", "c"], branches: [{ offset: 0, micros: branchDay * dayMicros }] };
  const log = { stored, context: { outages, consumerNodes: () => ["c", "d", "e"] } };
  return new StreamRetention(log as unknown as RetainedLog).keptUntilMicros(0, retentionDays * 86_400) / dayMicros;
}

test("a record doesn't age while its stream or `_consumers` has no majority", () => {
  const downs = [["c"], ["a", "d"], ["a", "b"], ["d", "e"]];
  assert.deepEqual(
    downs.map((down) => keptDays(2, { down })),
    [2, 2, 5, 5],
  );
});

test("after a repair, a restore or a recovery, old records are kept for a day, or for a shorter retention", () => {
  assert.deepEqual(
    [0.5, 7, 30].map((days) => keptDays(days, { branchDay: 10 })),
    [10.5, 11, 30],
  );
});
