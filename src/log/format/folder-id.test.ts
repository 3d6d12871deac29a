import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { systemHash } from "../../host/hash.ts";
import { systemRandom } from "../../host/random.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { checkNode, makeId, readId, writeId } from "./folder-id.ts";

describe("the id file", () => {
  test("has the layout of docs/internals/format.md", () => {
    const id = { nodeId: "abc", diskId: Uint8Array.from({ length: 16 }, (_, at) => at), crcKey: 0x01020304 };
    const file = Buffer.from(writeId(id, systemHash));
    assert.equal(file.length, 128);
    assert.equal(file.toString("latin1", 4, 8), "TRID");
    assert.equal(
      file.toString("hex", 8, 36),
      "01000000 04030201 000102030405060708090a0b0c0d0e0f 03616263".replaceAll(" ", ""),
    );
    assert.ok(file.subarray(36).every((byte) => byte === 0));
    assert.equal(file.readUInt32LE(0), systemHash.crc32(file.subarray(4)));
  });

  test("can be read back, and is different for each folder", () => {
    const [one, other] = [makeId(systemRandom), makeId(systemRandom)];
    assert.deepEqual(readId(writeId(one, systemHash), "/data/id", systemHash), one);
    assert.notDeepEqual(one, other);
  });

  test("has the id of its node, and rejects other nodes", () => {
    const id = makeId(systemRandom, "node-1");
    assert.equal(id.nodeId, "node-1");
    checkNode(id, "node-1", "/data");
    assert.throws(() => checkNode(id, "node-2", "/data"), {
      message: 'The data folder /data belongs to node "node-1", not to "node-2"',
      todo:
        'Start the node as "node-1" or without a node id, or choose another folder for "node-2". If the folder is a restored ' +
        'snapshot or a copy, and the node must be "node-2", run "tailrace repair /data --new-disk-id --node-id node-2"',
    });
  });

  test("is rejected with any flipped bit or missing byte, by an error that names the remedy", () => {
    const file = writeId(makeId(systemRandom), systemHash);
    const isCorruption = (error: unknown) =>
      error instanceof DataFolderError && /^\/data\/id is corrupt/.test(error.message) && /a copy/.test(error.todo);
    for (let at = 0; at < file.length; at++) {
      const flipped = file.slice();
      flipped[at] = (flipped[at] ?? 0) ^ 1;
      assert.throws(() => readId(flipped, "/data/id", systemHash), isCorruption, `byte ${at}`);
      assert.throws(() => readId(file.subarray(0, at), "/data/id", systemHash), isCorruption, `${at} bytes`);
    }
  });

  test("of a newer version is rejected as such", () => {
    const file = writeId(makeId(systemRandom), systemHash);
    file[8] = 2;
    new DataView(file.buffer).setUint32(0, systemHash.crc32(file.subarray(4)), true);
    assert.throws(() => readId(file, "/data/id", systemHash), /written by a newer version/);
  });
});
