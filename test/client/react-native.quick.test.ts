import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { startTestNode } from "../protocols/support/test-node.ts";

test("with React Native's globals, the client works, and names the APIs that it lacks", {
  timeout: 90_000,
}, async () => {
  const app = fileURLToPath(new URL("support/react-native-app.ts", import.meta.url));
  const node = await startTestNode();
  try {
    assert.equal((await promisify(execFile)(process.execPath, [app, node.url], { timeout: 60_000 })).stdout, "done\n");
  } finally {
    await node.close();
  }
});
