import assert from "node:assert/strict";
import { test } from "node:test";
import { cutBytes } from "../../../test/support/cut-bytes.ts";
import fc from "../../../test/support/properties.ts";
import { ConnectionError, ErrorCode } from "./errors.ts";
import { FrameReader, frameMinMaxBytes, max31Bits, writeFrameHeader } from "./frames.ts";

interface Frame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  readonly payload: Uint8Array;
}

const anyFrame: fc.Arbitrary<Frame> = fc.record(
  {
    type: fc.nat({ max: 255 }),
    flags: fc.nat({ max: 255 }),
    streamId: fc.nat({ max: max31Bits }),
    payload: fc.uint8Array({ maxLength: 60 }),
  },
  { noNullPrototype: true },
);

test("frames are read as they were written, however the bytes are chunked", async () => {
  await fc.assert(
    fc.property(
      fc.array(anyFrame, { maxLength: 8 }),
      fc.array(fc.nat({ max: 70 }), { maxLength: 20 }),
      (frames, cuts) => {
        const reader = new FrameReader(frameMinMaxBytes);
        const found: Frame[] = [];
        for (const piece of cutBytes(join(frames.map(encode)), cuts)) {
          reader.push(piece);
          while (reader.next()) {
            const { type, flags, streamId, bytes, start, end } = reader;
            found.push({ type, flags, streamId, payload: bytes.subarray(start, end) });
          }
        }
        assert.deepEqual(found, frames);
      },
    ),
  );
});

test("a payload that came in one piece is not copied", () => {
  const reader = new FrameReader(frameMinMaxBytes);
  const bytes = encode({ type: 0, flags: 1, streamId: 3, payload: Uint8Array.of(1, 2, 3) });
  reader.push(bytes);
  assert.ok(reader.next());
  assert.equal(reader.bytes, bytes);
});

test("the reserved bit of the stream id is ignored", () => {
  const reader = new FrameReader(frameMinMaxBytes);
  reader.push(Uint8Array.of(0, 0, 0, 4, 0, 0x80, 0, 0, 5));
  assert.ok(reader.next());
  assert.equal(reader.streamId, 5);
});

test("a frame that is too large is an error as soon as its header has arrived", () => {
  for (const cut of [9, 4]) {
    const reader = new FrameReader(frameMinMaxBytes);
    const header = new Uint8Array(9);
    writeFrameHeader(header, 0, frameMinMaxBytes + 1, 0, 0, 1);
    assert.throws(
      () => {
        for (const piece of [header.subarray(0, cut), header.subarray(cut)]) {
          reader.push(piece);
          reader.next();
        }
      },
      (error) => error instanceof ConnectionError && error.code === ErrorCode.frameSizeError,
    );
  }
});

function encode({ type, flags, streamId, payload }: Frame): Uint8Array {
  const bytes = new Uint8Array(9 + payload.length);
  bytes.set(payload, writeFrameHeader(bytes, 0, payload.length, type, flags, streamId));
  return bytes;
}

function join(parts: readonly Uint8Array[]): Uint8Array {
  return Uint8Array.from(parts.flatMap((part) => [...part]));
}
