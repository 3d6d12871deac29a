/** The map in test/README.md shows the folders of test/. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { read, root } from "../support/doc-pages.ts";

const section = read("test/README.md")
  .split(/^## /m)
  .find((text) => text.startsWith("Folders\n"));
const mapped = [...(section ?? "").matchAll(/^\| `test\/([\w/-]+)\/` \|/gm)].map(([, folder = ""]) => folder);

// Folders are derived from their sources, because a checkout may keep the empty folders and caches of another commit.
const sources = fs
  .readdirSync(path.join(root, "test"), { recursive: true, encoding: "utf8" })
  .map((file) => file.split(path.sep).join("/"))
  .filter((file) => file.includes("/") && file.endsWith(".ts"));

test("the map has each top-level folder, and each subfolder with tests", () => {
  const topLevel = sources.map((file) => file.slice(0, file.indexOf("/")));
  const withTests = sources.filter((file) => file.endsWith(".test.ts")).map((file) => path.posix.dirname(file));
  const expected = new Set([...topLevel, ...withTests.filter((folder) => !folder.endsWith("/support"))]);
  assert.ok(expected.size > 0);
  assert.deepEqual(
    [...expected].filter((folder) => !mapped.includes(folder)),
    [],
  );
});

test("the map names no folder that is gone", () => {
  assert.deepEqual(
    mapped.filter((folder) => !sources.some((file) => file.startsWith(`${folder}/`))),
    [],
  );
});
