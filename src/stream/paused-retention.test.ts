import assert from "node:assert/strict";
import { test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { resumeLog } from "../replica/sole-voter.ts";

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
