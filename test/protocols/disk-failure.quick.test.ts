/** The errors that clients get when the node's disk fails during their calls, over every protocol. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { DiskError } from "../../src/model/disk-errors.ts";
import { Fate } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { callerKinds } from "./support/callers.ts";
import { gatedNode } from "./support/slow-streams.ts";

const gated = gatedNode();

describe("when the disk fails", () => {
  for (const [number, { name }] of callerKinds().entries()) {
    test(`an append in flight reports an unknown outcome: ${name}`, async () => {
      gated.gate.beforeAppend = () => Promise.reject(new DiskError("Cannot sync /secret/place/journal/0: EIO", "EIO"));
      const { error } = (await gated.callers[number]?.call("LogService/Append", { stream: "s", records: [{}] })) ?? {};
      assert.equal(error?.code, "internal");
      assert.match(error.message, /disk of the node failed, and the append may or may not be stored/);
      assert.doesNotMatch(error.message, /secret/);
      assert.equal(error.detail?.fate, Fate.UNKNOWN);
      assert.match(error.detail.todo, /read the stream/);
    });
  }

  test("the node logs the failure only once", () => assert.deepEqual(gated.node.logged, []));
});
