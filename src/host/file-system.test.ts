import assert from "node:assert/strict";
import * as os from "node:os";
import { test } from "node:test";
import { costlyFileSystem } from "./file-system.ts";

test("costlyFileSystem() reports nothing for /proc, and works for any folder", () => {
  assert.equal(process.platform === "linux" ? costlyFileSystem("/proc") : undefined, undefined);
  assert.doesNotThrow(() => costlyFileSystem(os.tmpdir()));
});
