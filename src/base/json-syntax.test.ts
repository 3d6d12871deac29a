import assert from "node:assert/strict";
import { isUtf8 } from "node:buffer";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { findJsonSyntaxError, isJson } from "./json-syntax.ts";

test("an error has its line and column", () => {
  const cases = {
    "": [1, 1, "a value"],
    '{\n  "a": [1,\n  ]\n}': [3, 3, "a value"],
    '{\r\n  "a": 1\r\n  "b": 2\r\n}': [3, 3, "a comma or }"],
    "{\r  // why\r}": [2, 3, "a name in double quotes"],
    '{\n"a" 1}': [2, 5, "a colon"],
    '["a\n"]': [1, 4, "a closing quote, or a valid escape"],
    "{}\n}": [2, 1, "the end of the text"],
    ["[".repeat(200_000)]: [1, 200_001, "a value"],
  };
  for (const [text, [line, column, expected]] of Object.entries(cases)) {
    assert.deepEqual(findJsonSyntaxError(text), { line, column, expected });
  }
});

test("exactly the texts that JSON.parse rejects have an error", async () => {
  const inserted = fc.constantFrom("", ...'{}[]",:\\0-.e \n\tu');
  await fc.assert(
    fc.property(fc.json(), fc.nat(), fc.nat(1), inserted, (json, position, removed, character) => {
      const at = position % json.length;
      const text = json.slice(0, at) + character + json.slice(at + removed);
      if (findJsonSyntaxError(text) === undefined) JSON.parse(text);
      else assert.throws(() => JSON.parse(text));
    }),
    { numRuns: 2_000 },
  );
});

test("a value is checked within its bounds, and must be UTF-8", async () => {
  const byte = fc.constantFrom(0x61, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xed, 0xf0, 0xf4, 0xf5);
  await fc.assert(
    fc.property(fc.array(byte, { maxLength: 4 }), (text) => {
      assert.equal(isJson(Uint8Array.of(1, 0x22, ...text, 0x22, 1), 1, text.length + 3), isUtf8(Uint8Array.from(text)));
    }),
    { numRuns: 5_000 },
  );
  for (const text of ["true", '"a"', "[1]", "1.5", "1"])
    assert.equal(isJson(Buffer.from(text), 0, text.length - 1), false);
});
