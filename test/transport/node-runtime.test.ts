/** Responses are written past the runtime's own framing, which differs between Bun and Node. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { root } from "../support/doc-pages.ts";

test("the unit tests of streamed responses over HTTP/1.1 pass on Node", { timeout: 300_000 }, async () => {
  const args = ["--test", "--test-reporter=tap", "src/http/node-exchange.test.ts"];
  const { stdout } = await promisify(execFile)("node", args, { cwd: root }).catch((failed) => failed);
  assert.match(stdout, /^# pass [1-9]\d*\n# fail 0\n# cancelled 0$/m);
});
