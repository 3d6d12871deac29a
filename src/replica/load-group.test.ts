import assert from "node:assert/strict";
import { test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { watchCalls } from "../../test/support/method-calls.ts";
import { idleMachine } from "../../test/support/replica-node.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { present } from "../base/assert.ts";
import { Semaphore } from "../base/semaphore.ts";
import { systemHash } from "../host/hash.ts";
import { loadGroup } from "./load-group.ts";
import { MachineLoader } from "./machine-loader.ts";

test("a replica wakes without reading its old snapshots", { timeout: 60_000 }, async () => {
  const folder = await openFolder(temporaryFolder());
  const { stream } = await (await streamsOf(folder)).create("a", {});
  const value = new Uint8Array(1 << 20);
  for (let offset = 1; offset <= 4; offset++) {
    await stream.append(payloadOf("a"));
    await stream.setSnapshot({ offset, contentType: "", value });
  }
  const log = present(folder.log(stream.id), "the log exists");
  let checkedValues = 0;
  const stop = watchCalls(systemHash, "crc32", ([bytes]) => {
    if (bytes instanceof Uint8Array && bytes.length >= value.length) checkedValues++;
  });
  try {
    await loadGroup(log, "a/00/0", log.commit.index);
    assert.equal(checkedValues, 0);
    // After a restart, the newest checkpoint may not be known to be committed.
    const { index, baseOffset: offset } = await log.lastCheckpoint();
    Object.defineProperty(log, "commit", { value: { index, offset } });
    await new MachineLoader(log, idleMachine, new Semaphore(1)).load();
    assert.equal(checkedValues, 2);
  } finally {
    stop();
    await folder.close();
  }
});
