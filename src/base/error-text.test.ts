import assert from "node:assert/strict";
import { test } from "node:test";
import { errorTextOf } from "./error-text.ts";

test("the text has the message of anything thrown, and its cause once", () => {
  const cause = new Error("refused");
  const thrown = [
    "a\nb",
    { message: "plain" },
    new TypeError("fetch failed", { cause }),
    new Error("was refused", { cause }),
    undefined,
  ];
  assert.deepEqual(thrown.map(errorTextOf), ["a b", "plain", "fetch failed: refused", "was refused", ""]);
});
