import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../../test/support/properties.ts";
import { ConnectionError, ErrorCode } from "./errors.ts";
import { encodeFields, HeaderDecoder, responseHeaders } from "./hpack.ts";
import { roleOf } from "./message-head.ts";

interface Example {
  readonly hex: string;
  readonly fields: readonly string[];
  readonly tableBytes: number;
}

const options = { tableMaxBytes: 4096, headersMaxBytes: 65_536 };

const firstRequest = [":method: GET", ":scheme: http", ":path: /", ":authority: www.example.com"];
const secondRequest = [...firstRequest, "cache-control: no-cache"];
const thirdRequest = [
  ":method: GET",
  ":scheme: https",
  ":path: /index.html",
  ":authority: www.example.com",
  "custom-key: custom-value",
];
const date21 = "date: Mon, 21 Oct 2013 20:13:21 GMT";
const date22 = "date: Mon, 21 Oct 2013 20:13:22 GMT";
const location = "location: https://www.example.com";
const firstResponse = [":status: 302", "cache-control: private", date21, location];
const secondResponse = [":status: 307", "cache-control: private", date21, location];
const thirdResponse = [
  ":status: 200",
  "cache-control: private",
  date22,
  location,
  "content-encoding: gzip",
  "set-cookie: foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
];

/** RFC 7541, appendix C. The examples of one section share a table. */
const sections: readonly { name: string; tableBytes: number; examples: readonly Example[] }[] = [
  {
    name: "C.2.1, a literal with indexing",
    tableBytes: 4096,
    examples: [
      {
        hex: "400a 6375 7374 6f6d 2d6b 6579 0d63 7573 746f 6d2d 6865 6164 6572",
        fields: ["custom-key: custom-header"],
        tableBytes: 55,
      },
    ],
  },
  {
    name: "C.2.2, a literal without indexing",
    tableBytes: 4096,
    examples: [{ hex: "040c 2f73 616d 706c 652f 7061 7468", fields: [":path: /sample/path"], tableBytes: 0 }],
  },
  {
    name: "C.2.3, a literal that is never indexed",
    tableBytes: 4096,
    examples: [{ hex: "1008 7061 7373 776f 7264 0673 6563 7265 74", fields: ["password: secret"], tableBytes: 0 }],
  },
  {
    name: "C.2.4, a field of the static table",
    tableBytes: 4096,
    examples: [{ hex: "82", fields: [":method: GET"], tableBytes: 0 }],
  },
  {
    name: "C.3, requests without Huffman codes",
    tableBytes: 4096,
    examples: [
      { hex: "8286 8441 0f77 7777 2e65 7861 6d70 6c65 2e63 6f6d", fields: firstRequest, tableBytes: 57 },
      { hex: "8286 84be 5808 6e6f 2d63 6163 6865", fields: secondRequest, tableBytes: 110 },
      {
        hex: "8287 85bf 400a 6375 7374 6f6d 2d6b 6579 0c63 7573 746f 6d2d 7661 6c75 65",
        fields: thirdRequest,
        tableBytes: 164,
      },
    ],
  },
  {
    name: "C.4, requests with Huffman codes",
    tableBytes: 4096,
    examples: [
      { hex: "8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff", fields: firstRequest, tableBytes: 57 },
      { hex: "8286 84be 5886 a8eb 1064 9cbf", fields: secondRequest, tableBytes: 110 },
      {
        hex: "8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf",
        fields: thirdRequest,
        tableBytes: 164,
      },
    ],
  },
  {
    name: "C.5, responses without Huffman codes, in a table of 256 bytes",
    tableBytes: 256,
    examples: [
      {
        hex: `4803 3330 3258 0770 7269 7661 7465 611d 4d6f 6e2c 2032 3120 4f63 7420 3230 3133 2032 303a 3133 3a32
          3120 474d 546e 1768 7474 7073 3a2f 2f77 7777 2e65 7861 6d70 6c65 2e63 6f6d`,
        fields: firstResponse,
        tableBytes: 222,
      },
      { hex: "4803 3330 37c1 c0bf", fields: secondResponse, tableBytes: 222 },
      {
        hex: `88c1 611d 4d6f 6e2c 2032 3120 4f63 7420 3230 3133 2032 303a 3133 3a32 3220 474d 54c0 5a04 677a 6970
          7738 666f 6f3d 4153 444a 4b48 514b 425a 584f 5157 454f 5049 5541 5851 5745 4f49 553b 206d 6178 2d61
          6765 3d33 3630 303b 2076 6572 7369 6f6e 3d31`,
        fields: thirdResponse,
        tableBytes: 215,
      },
    ],
  },
  {
    name: "C.6, responses with Huffman codes, in a table of 256 bytes",
    tableBytes: 256,
    examples: [
      {
        hex: `4882 6402 5885 aec3 771a 4b61 96d0 7abe 9410 54d4 44a8 2005 9504 0b81 66e0 82a6 2d1b ff6e 919d 29ad
          1718 63c7 8f0b 97c8 e9ae 82ae 43d3`,
        fields: firstResponse,
        tableBytes: 222,
      },
      { hex: "4883 640e ffc1 c0bf", fields: secondResponse, tableBytes: 222 },
      {
        hex: `88c1 6196 d07a be94 1054 d444 a820 0595 040b 8166 e084 a62d 1bff c05a 839b d9ab 77ad 94e7 821d d7f2
          e6c7 b335 dfdf cd5b 3960 d5af 2708 7f36 72c1 ab27 0fb5 291f 9587 3160 65c0 03ed 4ee5 b106 3d50 07`,
        fields: thirdResponse,
        tableBytes: 215,
      },
    ],
  },
];

for (const { name, tableBytes, examples } of sections)
  test(`the examples of RFC 7541, ${name}`, () => {
    const decoder = new HeaderDecoder(options);
    if (tableBytes === 256) decode(decoder, "3fe101");
    for (const { hex, fields, tableBytes } of examples) {
      assert.deepEqual(decode(decoder, hex), fields);
      assert.equal(decoder.tableBytes, tableBytes);
    }
  });

test("the integers of RFC 7541, C.1", () => {
  const decoder = new HeaderDecoder({ ...options, tableMaxBytes: 4096 });
  // The size of the table has a prefix of 5 bits: 10 and 1337 are allowed, and 4097 is one too many.
  assert.deepEqual(decode(decoder, "2a"), []);
  assert.deepEqual(decode(decoder, "3f9a0a"), []);
  assert.deepEqual(decode(decoder, "3fe11f"), []);
  assert.throws(() => decode(decoder, "3fe21f"), isCompressionError);
});

const rejected = [
  { name: "field 0", hex: "80" },
  { name: "a field that is in no table", hex: "be" },
  { name: "a name that is in no table", hex: "7e00" },
  { name: "a number that is cut off", hex: "ff" },
  { name: "a number that never ends", hex: "ffffffffffffffff" },
  { name: "a name that is cut off", hex: "400a 6375" },
  { name: "a value that is missing", hex: "44" },
  { name: "a table size update after a field", hex: "8220" },
  { name: "a value with a bad Huffman code", hex: "0484ffffffff" },
];
for (const { name, hex } of rejected)
  test(`${name} is an error`, () => {
    assert.throws(() => decode(new HeaderDecoder(options), hex), isCompressionError);
  });

test("headers over the limit are dropped, and the next ones can be decoded", () => {
  const decoder = new HeaderDecoder({ ...options, headersMaxBytes: 57 + 42 });
  const authority = "410f 7777 772e 6578 616d 706c 652e 636f 6d";
  assert.deepEqual(decode(decoder, `82 ${authority}`), [":method: GET", ":authority: www.example.com"]);
  assert.equal(decode(decoder, "82 be be"), undefined);
  assert.deepEqual(decode(decoder, "82 be"), [":method: GET", ":authority: www.example.com"]);
});

test("a field that is larger than the table empties it", () => {
  const decoder = new HeaderDecoder(options);
  decode(decoder, "3f20 410f 7777 772e 6578 616d 706c 652e 636f 6d");
  assert.equal(decoder.tableBytes, 57);
  assert.deepEqual(decode(decoder, `4024 ${"61".repeat(36)} 00`), [`${"a".repeat(36)}: `]);
  assert.equal(decoder.tableBytes, 0);
});

test("a table that shrinks evicts its oldest fields", () => {
  const decoder = new HeaderDecoder(options);
  decode(decoder, "4001 6101 31 4001 6201 32");
  assert.deepEqual(decode(decoder, "3f03 be"), ["b: 2"]);
  assert.throws(() => decode(decoder, "bf"), isCompressionError);
});

test("the blanks around a value count toward the table's size, although they are trimmed", () => {
  const decoder = new HeaderDecoder(options);
  const [field] = decoder.decode(Uint8Array.of(0x40, 1, 0x61, 3, 0x20, 0x31, 0x20), 0, 7) ?? [];
  assert.ok(field);
  roleOf(field);
  assert.equal(field.value, "1");
  decode(decoder, "20");
  assert.equal(decoder.tableBytes, 0);
});

test("a path that is repeatedly sent as a literal is decoded each time", () => {
  const decoder = new HeaderDecoder(options);
  const first = decode(decoder, "0402 2f61 82");
  assert.deepEqual(first, [":path: /a", ":method: GET"]);
  assert.deepEqual(decode(decoder, "0402 2f61 82"), first);
  assert.deepEqual(decode(decoder, "0402 2f62 82"), [":path: /b", ":method: GET"]);
  assert.deepEqual(decode(decoder, "0403 2f61 62"), [":path: /ab"]);
  assert.throws(() => decode(decoder, "0403 2f61"), isCompressionError);
});

const anyText = fc.string({ unit: fc.constantFrom("a", "-", "Z", " ", "~", "\x80", "\xff"), maxLength: 300 });

test("encoded response headers can be decoded", async () => {
  await fc.assert(
    fc.property(
      fc.constantFrom(200, 404, 503),
      fc.array(fc.tuple(fc.oneof(anyText, fc.constantFrom("content-type", "date")), anyText)),
      (status, fields) => {
        const decoder = new HeaderDecoder({ ...options, headersMaxBytes: Number.POSITIVE_INFINITY });
        const expected = fields.map(([name, value]) => `${name}: ${value}`);
        assert.deepEqual(decodeBytes(decoder, responseHeaders(status, fields)), [`:status: ${status}`, ...expected]);
        assert.deepEqual(decodeBytes(decoder, encodeFields(fields)), expected);
        assert.equal(decoder.tableBytes, 0);
      },
    ),
  );
});

test("a response header with a line break is rejected", () => {
  assert.throws(() => responseHeaders(200, [["x", "a\r\nb: c"]]), /a header has a character/);
});

test("any bytes are decoded or are an error", async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 40 })), (blocks) => {
      const decoder = new HeaderDecoder(options);
      try {
        for (const block of blocks) {
          decodeBytes(decoder, block);
          assert.ok(decoder.tableBytes <= options.tableMaxBytes);
        }
      } catch (error) {
        if (!isCompressionError(error)) throw error;
      }
    }),
  );
});

function decode(decoder: HeaderDecoder, hex: string): string[] | undefined {
  const bytes = hex.match(/[0-9a-f]{2}/g) ?? [];
  return decodeBytes(
    decoder,
    Uint8Array.from(bytes, (byte) => Number.parseInt(byte, 16)),
  );
}

/** The block lies in the middle of other bytes, as in a frame. */
function decodeBytes(decoder: HeaderDecoder, bytes: Uint8Array): string[] | undefined {
  const fields = decoder.decode(Uint8Array.of(0x82, ...bytes, 0x82, 0x82), 1, 1 + bytes.length);
  return fields?.map(({ name, value }) => `${name}: ${value}`);
}

function isCompressionError(error: unknown): boolean {
  return error instanceof ConnectionError && error.code === ErrorCode.compressionError;
}
