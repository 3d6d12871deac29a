import assert from "node:assert/strict";
import { test } from "node:test";
import { PlainBody } from "./message-body.ts";

test("a body keeps no more chunks once it has exceeded its limit", () => {
  const body = new PlainBody(4, undefined);
  body.add(new Uint8Array(3));
  for (const bytes of [2, 1, 100]) assert.throws(() => body.add(new Uint8Array(bytes)), /Cannot accept the request/);
  assert.equal(body.finish().length, 3);
});
