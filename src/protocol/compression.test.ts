import assert from "node:assert/strict";
import { test } from "node:test";
import { promisify } from "node:util";
import * as zlib from "node:zlib";
import { compressions } from "./compression.ts";

test("responses are compressed at a fast level", async () => {
  const bytes = Buffer.from(Array.from({ length: 500 }, (_, n) => `{"value":"${(n * n).toString(36)}"}`).join());
  const fast: Record<string, () => Promise<Uint8Array>> = {
    gzip: () => promisify(zlib.gzip)(bytes, { level: 2 }),
    deflate: () => promisify(zlib.deflate)(bytes, { level: 2 }),
    br: () => promisify(zlib.brotliCompress)(bytes, { params: { [zlib.constants.BROTLI_PARAM_QUALITY]: 1 } }),
  };
  for (const { name, compress } of compressions) {
    const expected = await fast[name]?.();
    if (expected !== undefined) assert.equal((await compress(bytes)).length, expected.length, name);
  }
});
