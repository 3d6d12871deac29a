/** Pages have no leftovers from pasting a benchmark's output. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { pages, read } from "../support/doc-pages.ts";

const emptyTable = /^.*\n *\|(?: *:?-{3,}:? *\|)+ *$(?!\n *\|)/gm;
const progressLine = /^ *measuring: .*/gm;

test("no page has a table without rows, or a benchmark's progress line", () => {
  assert.deepEqual(
    [...pages, "CHANGELOG.md"].flatMap((page) => leftoversIn(read(page)).map((text) => `${page}: ${text}`)),
    [],
  );
});

test("the check finds both, and accepts a table with a row", () => {
  const head = "| load | rate |\n| --- |---:|";
  assert.deepEqual(leftoversIn(`measuring: reads\n${head}\n\nText.\n\n${head}`), [head, head, "measuring: reads"]);
  assert.deepEqual(leftoversIn(`${head}\n| reads | 1 |\n| - | - |\n`), []);
});

function leftoversIn(text: string): string[] {
  return [emptyTable, progressLine].flatMap((pattern) => text.match(pattern) ?? []);
}
