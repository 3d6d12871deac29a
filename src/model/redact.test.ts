import assert from "node:assert/strict";
import { test } from "node:test";
import { redactedJson } from "./redact.ts";

test("secrets are removed at any depth, and the rest stays valid JSON", () => {
  const line = {
    url: "https://ana:secret@example.com/keys?key=secret",
    err: { stack: ["a -----BEGIN EC PRIVATE KEY-----\nsecret\n-----END EC PRIVATE KEY----- b"] },
    msg: "tailrace_0123456789abcdef_secret and eyJa.eyJb.secret",
    count: 1,
  };
  assert.deepEqual(JSON.parse(redactedJson(line)), {
    url: "https://***@example.com/keys?***",
    err: { stack: ["a *** b"] },
    msg: "tailrace_0123456789abcdef_… and eyJa.eyJb.…",
    count: 1,
  });
});
