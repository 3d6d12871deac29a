import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../../test/support/properties.ts";
import { ConnectionError, ErrorCode } from "./errors.ts";
import { decodedMaxBytes, decodeHuffman } from "./huffman.ts";

/** The bytes 0 to 255, as another implementation encodes them (golang.org/x/net/http2/hpack). */
const allBytes = `
  ffc7fffd8fffffe2fffffe3fffffe4fffffe5fffffe6fffffe7fffffe8ffffeafffffff3fffffa7fffffabffffffdfffffeb
  fffffecfffffedfffffeefffffefffffff0ffffff1ffffff2fffffffbfffffcffffffd3fffffd7fffffdbfffffdffffffe3f
  ffffe7fffffebfffffed4fe3f9ffaffcabf1febfafefe7fdfd2cbb00089969b71d79fb9f7fff20ffbff3ff50ddbd7f061c58
  f265cd9f469d5af66dddbf871e5f9cff7ff7fffc3ff9ffe45fff4719242cb34e6e9d68a6a3d7dac426defe3cfaf7fffbfe7f
  fbffdffffffcfffe6ffff4bfff9ffffa3fffd3ffff53fffd5ffffb3fffeb7fffdaffffb7ffff73fffeeffffdeffffebffffb
  fffffd9ffffdbfffebffffe0ffffeeffffc3ffff8bffff1ffffe4fffee7fffb1ffff97fffd9ffffcdffff9fffffbffffdaff
  feeffff4ffffb7fffee7fffe8ffffd3fffdeffffd5fffeeffffbdffffe1fffdfffff7fffff5ffffecffff07fff87fffe0fff
  f17fffedffff87ffff77fffeffffeaffff8bfffe3ffff93ffff87fffcbffff37ffff1fffff83ffffe1fffebfffe3ffff3fff
  ff2ffffa3ffffd9fffff17ffffc7fffff27ffffdefffffbffffff2fffff8fffffb7fff97fff8fffffe6fffffc1fffff87fff
  fe7fffffc5ffffe5fffe4ffff2fffffd1fffff4ffffffefffffe3fffffc9fffff97fffb3ffffcffffb7fffcdffff4ffff9ff
  ffd1ffffcffffeaffffafffffddffffeffffff4fffff5fffffabffffa7ffffd7fffff9bffffecfffffb7fffff3fffffe8fff
  ffd3fffffabfffff5fffffff7ffffecfffffdbfffffbbfffff7ffffff0fffffbbf`;

test("each byte has its code", () => {
  assert.deepEqual(
    decode(bytesOf(allBytes)),
    new Uint8Array(256).map((_, byte) => byte),
  );
});

const rejected = [
  { name: "the EOS symbol", hex: "ffffffff" },
  { name: "the EOS symbol after a character", hex: "1fffffffff" },
  { name: "a padding of 8 ones", hex: "07ff" },
  { name: "a padding that has a zero", hex: "06" },
  { name: "a code that is cut off", hex: "fffffe" },
];
for (const { name, hex } of rejected)
  test(`${name} is an error`, () => {
    assert.throws(() => decode(bytesOf(hex)), isCompressionError);
  });

test("any bytes are decoded within decodedMaxBytes, or are an error", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 50 }), (bytes) => {
      try {
        assert.ok(decode(bytes).length <= decodedMaxBytes(bytes.length));
      } catch (error) {
        if (!isCompressionError(error)) throw error;
      }
    }),
  );
});

function decode(bytes: Uint8Array): Uint8Array {
  const into = new Uint8Array(1000);
  // The code lies between other bytes, which must not count.
  const around = Uint8Array.of(0x55, ...bytes, 0x55);
  return into.slice(0, decodeHuffman(around, 1, 1 + bytes.length, into));
}

function bytesOf(hex: string): Uint8Array {
  return Uint8Array.from(hex.match(/[0-9a-f]{2}/g) ?? [], (byte) => Number.parseInt(byte, 16));
}

function isCompressionError(error: unknown): boolean {
  return error instanceof ConnectionError && error.code === ErrorCode.compressionError;
}
