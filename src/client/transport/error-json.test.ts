import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { parseEnd, parseError } from "./error-json.ts";

const bytes = (text: string) => new TextEncoder().encode(text);

test("an error keeps its code, its message and its unpadded details", () => {
  const frame = bytes('{"error":{"code":"not_found","message":"no","details":[{"type":"t","value":"/w"}]}}');
  const details = [{ type: "t", value: Uint8Array.of(255) }];
  assert.throws(() => parseEnd(frame), { code: Code.NotFound, rawMessage: "no", details });
  assert.equal(parseEnd(bytes('{"metadata":{"a":["1","2"]}}')).get("a"), "1, 2");
});

test("malformed JSON is neither a node's error nor a clean end", () => {
  const fallback = new ConnectError("fallback");
  for (const text of ["", "<p>", "null", "1", "[]", '{"message":1,"metadata":{"a":1}}']) {
    assert.equal(parseError(bytes(text), fallback), fallback);
    assert.throws(() => parseEnd(bytes(text)), /invalid end stream/);
  }
});
