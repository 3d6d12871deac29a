import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { decodeName, encodeName } from "./name-segment.ts";

test("names have the documented segments", () => {
  const segments = {
    "Alice-7": "Alice-7",
    "auth0|123": "auth0_7C123",
    user_2a: "user_5F2a",
    "a@b.example": "a_40b_2Eexample",
    "../x": "_2E_2E_2Fx",
    "*": "_2A",
    "": "_",
    "\n": "_0A",
    "é😀": "_C3_A9_F0_9F_98_80",
    "\ud800": "_ED_A0_80",
    "\udfff": "_ED_BF_BF",
    "\ufffd": "_EF_BF_BD",
  };
  assert.deepEqual(Object.keys(segments).map(encodeName), Object.values(segments));
});

test("a segment is valid in a stream name, and determines its name", async () => {
  const check = (name: string) => {
    assert.match(encodeName(name), /^[\w-]+$/);
    assert.equal(decodeName(encodeName(name)), name);
  };
  await fc.assert(
    fc.property(fc.oneof(fc.string({ minLength: 1 }), fc.string({ unit: "binary", minLength: 1 })), check),
  );
});

test("a segment that no name has is not decoded", () => {
  for (const segment of ["", "_41", "_7c", "a_", "_FF", "a.b"]) assert.equal(decodeName(segment), undefined, segment);
});
