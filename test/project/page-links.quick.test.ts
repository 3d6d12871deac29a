/** Links and paths in the pages, and references to pages in the sources, lead to existing files and headings. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { anchorsOf, pages, proseOf, read, root, spansOf } from "../support/doc-pages.ts";

test("each link in a page leads to a file and a heading", () => {
  const links = [...pages, "CHANGELOG.md"].flatMap((page) =>
    [...proseOf(page).matchAll(/\]\((?!https?:)([^)#]*)(#[^)]*)?\)/g)].map(([, file, anchor = ""]) => ({
      from: page,
      target: `${file ? path.join(path.dirname(page), file) : page}${anchor}`,
    })),
  );
  assertAllExist(links);
});

test("each path of the repository in a page exists", () => {
  const isPath = (span: string) => /^(src|test|docs|bench|deploy|proto|scripts|examples)\/[\w./-]*$/.test(span);
  assertAllExist(
    pages.flatMap((from) =>
      spansOf(from)
        .filter(isPath)
        .map((target) => ({ from, target })),
    ),
  );
});

test("each page that a source or deployment file mentions exists", () => {
  const files = ["fly.toml", ...["src", "deploy", "proto"].flatMap(filesIn)];
  assertAllExist(
    files.flatMap((from) =>
      [...read(from).matchAll(/\bdocs\/[\w/-]+\.md(#[\w-]+)?/g)].map(([target]) => ({ from, target })),
    ),
  );
});

function assertAllExist(references: readonly { from: string; target: string }[]): void {
  assert.ok(references.length > 0);
  assert.deepEqual(
    references.filter(({ target }) => !exists(target)),
    [],
  );
}

/** @param target A path from the root, with an optional `#anchor`. */
function exists(target: string): boolean {
  const [file = "", anchor] = target.split("#");
  return fs.existsSync(path.join(root, file)) && (anchor === undefined || anchorsOf(file).includes(anchor));
}

function filesIn(folder: string): string[] {
  return fs
    .readdirSync(path.join(root, folder), { recursive: true, encoding: "utf8" })
    .map((name) => path.join(folder, name))
    .filter((file) => fs.statSync(path.join(root, file)).isFile());
}
