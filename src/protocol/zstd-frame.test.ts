import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { zstdFrameBytes } from "./zstd-frame.ts";

/** Frames as the `zstd` command writes them. */
const frames = [
  { name: "one raw block, with its size", hex: "28b52ffd200529000068656c6c6f" },
  { name: "no size, with a checksum", hex: "28b52ffd045829000068656c6c6fa36d9f88" },
  { name: "a byte that is repeated", hex: "28b52ffd2064230300" + "61" },
  { name: "a skippable frame", hex: "502a4d1803000000" + "010203" },
];

describe("zstdFrameBytes()", () => {
  for (const { name, hex } of frames)
    test(name, () => {
      const frame = Buffer.from(hex, "hex");
      assert.equal(zstdFrameBytes(frame), frame.length);
      assert.equal(zstdFrameBytes(Buffer.concat([frame, frame])), frame.length, "others may follow");
      for (let length = 0; length < frame.length; length++) {
        assert.equal(zstdFrameBytes(frame.subarray(0, length)), undefined, `cut to ${length} bytes`);
      }
    });

  test("other bytes are not a frame", () => {
    assert.equal(zstdFrameBytes(Buffer.from("hello, this is no frame")), undefined);
  });
});
