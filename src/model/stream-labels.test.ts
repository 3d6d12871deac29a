import assert from "node:assert/strict";
import { test } from "node:test";
import { streamLabels } from "./stream-labels.ts";

test("streams share a label if a quota or rule divides their prefix by a variable", () => {
  const quotas = ["users/{sub}/", "logs/"].map((prefix) => ({ prefix }));
  const policy = { version: 1, text: JSON.stringify({ rules: [{ streams: ["a/b/{claim.org}/*"] }] }) };
  const labels = ["users/al/s", "a/b/acme/s", "a/c", "logs/x"].map(streamLabels({ quotas, policy }));
  assert.deepEqual(labels, ["users/*", "a/b/*", "a/c", "logs/x"]);
});
