import assert from "node:assert/strict";
import { test } from "node:test";
import { OutputBuffer } from "./output-buffer.ts";

test("ranges of a staged array are added without a view, and right even if the output overtakes them", () => {
  const source = new TextEncoder().encode("..ab..cdef");
  const subarray = source.subarray.bind(source);
  const views: unknown[] = [];
  source.subarray = (start, end) => {
    views.push([start, end]);
    return subarray(start, end);
  };
  const buffer = new OutputBuffer();
  buffer.addByte(0x3e);
  buffer.stage(source);
  buffer.add(source, 2, 4);
  buffer.add(source, 6, 8);
  for (let count = 0; count < 5; count++) buffer.addByte(0x2d);
  buffer.add(source, 8, 10);
  assert.deepEqual([Buffer.concat(buffer.takeAll()).toString(), views], [">abcd-----ef", [[8, 10]]]);
});
