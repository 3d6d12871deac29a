import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../../test/support/properties.ts";
import { type SplitFormat, splitterFor } from "./body-splitters.ts";

function split(format: SplitFormat, body: Uint8Array, chunkBytes: number): string[] {
  const values: string[] = [];
  const splitter = splitterFor({ split: format, fields: undefined }, 1 << 20, (bytes, start, end) => {
    values.push(Buffer.from(bytes.subarray(start, end)).toString());
  });
  for (let at = 0; at < body.length;) at = splitter.addStep(body.subarray(0, at + chunkBytes), at);
  splitter.finish();
  return values;
}

const chunkBytes = fc.integer({ min: 1, max: 40 });

test("lines don't depend on chunk boundaries", async () => {
  await fc.assert(
    fc.property(fc.string({ unit: fc.constantFrom("\n", "\r", "é", "\0") }), chunkBytes, (text, size) => {
      const lines = text === "" ? [] : text.replace(/\n$/, "").split("\n");
      assert.deepEqual(split("lines", Buffer.from(text), size), lines);
      const trimmed = lines.map((line) => line.replace(/\r$/, "")).filter((line) => line.trim() !== "");
      assert.deepEqual(split("ndjson", Buffer.from(text), size), trimmed);
    }),
  );
});

test("elements keep their bytes, regardless of chunk boundaries", async () => {
  await fc.assert(
    fc.property(fc.array(fc.jsonValue()), fc.nat(2), chunkBytes, (values, indent, size) => {
      const elements = values.map((value) => JSON.stringify(value, null, indent));
      assert.deepEqual(split("array", Buffer.from(`\ufeff[\n${elements.join(" , ")}\n] `), size), elements);
    }),
  );
});

test("UTF-16 is rejected even if it arrives byte by byte", () => {
  assert.throws(() => split("lines", Buffer.from("\ufeffa\nb\n", "utf16le"), 1), /UTF-16/);
});
