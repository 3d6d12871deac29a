/** Decompression chunk by chunk. Runtimes differ here, so run it on each of them after a change. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import * as zlib from "node:zlib";
import { stalledCall } from "../../test/support/stalled-call.ts";
import { systemClock } from "../host/clock.ts";
import { BodyMemory } from "./body-memory.ts";
import { decompressChunks } from "./compression.ts";

const maxBytes = 1 << 20;
const text = Array.from({ length: 30_000 }, (_, at) => `${at * at}\n`).join("");

async function* chunksOf(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}

async function unpacked(packed: Uint8Array, names: readonly string[], size: number): Promise<string> {
  const memory = new BodyMemory(64 << 20, systemClock).of(stalledCall());
  const output: Uint8Array[] = [];
  try {
    for await (const chunk of decompressChunks(chunksOf(packed, size), names, { maxBytes, memory })) output.push(chunk);
    return Buffer.concat(output).toString();
  } finally {
    assert.equal(memory.bytes, 0);
  }
}

const packers: [string, string, (text: string) => Buffer][] = [
  ["gzip", "gzip", zlib.gzipSync],
  ["deflate", "deflate", zlib.deflateSync],
  ["deflate without a header", "deflate", zlib.deflateRawSync],
  ["br", "br", (text) => zlib.brotliCompressSync(text, { params: { [zlib.constants.BROTLI_PARAM_QUALITY]: 1 } })],
  ["zstd", "zstd", zlib.zstdCompressSync],
];

for (const [title, name, pack] of packers) {
  describe(title, () => {
    const small = pack("one\ntwo\n".repeat(9));

    test("doesn't depend on chunk boundaries", async () => {
      for (const size of [1000, maxBytes]) assert.equal(await unpacked(pack(text), [name], size), text);
      assert.equal(await unpacked(small, [name], 1), "one\ntwo\n".repeat(9));
    });

    test("rejects a body that is truncated anywhere, or has trailing bytes", async () => {
      const bodies = Array.from(small, (_, end) => small.subarray(0, end));
      for (const body of [...bodies, pack(text).subarray(0, -20), Buffer.concat([small, Buffer.from("more bytes")])]) {
        await assert.rejects(unpacked(body, [name], 5000), /it is not valid/, `${body.length} bytes`);
      }
    });

    if (name !== "gzip" && name !== "zstd") return;
    test("joins concatenated bodies", async () => {
      const parts = [pack("a"), pack("b"), pack("c")];
      for (const size of [1, parts[0]?.length ?? 0, 1000])
        assert.equal(await unpacked(Buffer.concat(parts), [name], size), "abc");
    });
  });
}

test("applies several encodings in reverse order", async () => {
  assert.equal(await unpacked(zlib.gzipSync(zlib.deflateSync(text)), ["deflate", "gzip"], 1000), text);
});

test("decompresses no faster than the output is consumed", async () => {
  const bomb = zlib.gzipSync(Buffer.alloc(32 << 20));
  const chunks = decompressChunks(chunksOf(bomb, bomb.length), ["gzip"], {
    maxBytes,
    memory: new BodyMemory(maxBytes, systemClock).of(stalledCall()),
  });
  await chunks.next();
  await pause(200);
  const { value } = await chunks.next();
  await chunks.return?.();
  assert.ok(value.length <= maxBytes, `${value.length} bytes were waiting`);
});
