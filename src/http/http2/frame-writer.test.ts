import assert from "node:assert/strict";
import { test } from "node:test";
import { recycle } from "../../base/buffer-pool.ts";
import { FrameWriter } from "./frame-writer.ts";
import { FrameType } from "./frames.ts";

/** Writes `count` frames of 1009 bytes and returns how many arrays they are in. */
function writeFrames(writer: FrameWriter, count: number): number {
  for (let i = 0; i < count; i++) {
    const at = writer.begin(FrameType.data, 0, 1, 1000);
    writer.block.fill(i, at, at + 1000);
  }
  const taken = writer.take();
  assert.equal(
    taken.reduce((sum, { length }) => sum + length, 0),
    count * 1009,
  );
  return taken.length;
}

test("take() returns a single array if the previous output had a similar size", () => {
  // 260 frames fill `outputMaxBytes`, the most that a connection collects for one write.
  for (const count of [3, 50, 260]) {
    const writer = new FrameWriter();
    writeFrames(writer, count);
    assert.deepEqual([writeFrames(writer, count), writeFrames(writer, count), writeFrames(writer, count)], [1, 1, 1]);
  }
});

test("output that was taken is not overwritten", () => {
  const writer = new FrameWriter();
  writer.ping(0, new Uint8Array(8).fill(1));
  const [first] = writer.take();
  const before = first?.slice();
  for (let i = 0; i < 1000; i++) {
    writer.ping(0, new Uint8Array(8).fill(2));
    writer.take();
  }
  assert.deepEqual(first, before);
});

test("bulk output reuses a block once its socket has sent it, and not before", () => {
  const writer = new FrameWriter();
  const bulk = () => {
    for (let i = 0; i < 16; i++) writer.begin(FrameType.data, 0, 1, 16_384);
    const [only, ...more] = writer.take();
    assert.deepEqual(more, [], "one write is enough");
    return only ?? assert.fail();
  };
  const [first, second] = [bulk(), bulk()];
  assert.notEqual(second.buffer, first.buffer);
  recycle(first);
  assert.equal(bulk().buffer, first.buffer);
  assert.notEqual(bulk().buffer, first.buffer);
});

test("a large array is not kept", () => {
  const writer = new FrameWriter();
  writeFrames(writer, 1000);
  assert.equal(writer.block.length, 0);
  assert.deepEqual(writer.take(), []);
});
