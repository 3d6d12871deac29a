import assert from "node:assert/strict";
import { test } from "node:test";
import { freeScratch } from "../../base/scratch-bytes.ts";
import { FrameWriter } from "./frame-writer.ts";
import { FrameType } from "./frames.ts";

/** Writes `count` frames of 1009 bytes and returns how many arrays they are in. */
function turn(writer: FrameWriter, count: number): number {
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

test("what is written in a turn is one array, once there was a turn like it", () => {
  for (const count of [3, 50, 2000]) {
    const writer = new FrameWriter();
    turn(writer, count);
    assert.deepEqual([turn(writer, count), turn(writer, count), turn(writer, count)], [1, 1, 1]);
  }
});

test("what was taken is not written over", () => {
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

test("a sent part of bulk output is freed at once, and a block that serves several writes is not", () => {
  const writer = new FrameWriter();
  const partsOf = (frames: number) => {
    for (let i = 0; i < frames; i++) writer.begin(FrameType.data, 0, 1, 5_000);
    return writer.take();
  };
  const few = [...partsOf(1), ...partsOf(1)];
  for (const part of few) freeScratch(part);
  assert.deepEqual(
    few.map(({ length }) => length),
    [5_009, 5_009],
  );
  partsOf(50);
  const bulk = partsOf(50);
  for (const part of bulk) freeScratch(part);
  assert.deepEqual(
    bulk.map(({ length }) => length),
    [0],
  );
});

test("a large array is not kept", () => {
  const writer = new FrameWriter();
  turn(writer, 1000);
  assert.equal(writer.block.length, 0);
  assert.deepEqual(writer.take(), []);
});
