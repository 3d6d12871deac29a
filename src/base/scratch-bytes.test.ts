import assert from "node:assert/strict";
import { test } from "node:test";
import { freeScratch, scratchBytes } from "./scratch-bytes.ts";

const skip = "transfer" in ArrayBuffer.prototype ? false : "this runtime can't free a buffer";

test("all views of a freed buffer are empty, and freeing it again does nothing", { skip }, () => {
  const bytes = scratchBytes(100_000);
  const view = bytes.subarray(10, 20);
  freeScratch(view);
  freeScratch(bytes);
  assert.deepEqual([bytes.length, view.length], [0, 0]);
});

test("other buffers are never freed", () => {
  const bytes = new Uint8Array(100_000);
  freeScratch(bytes);
  assert.equal(bytes.length, 100_000);
});
