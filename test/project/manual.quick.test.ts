/** The manual keeps its shape: three folders, a short guide, no history, and the paths that releases print. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { anchorsOf, commandLinesOf, pages, read, spansOf } from "../support/doc-pages.ts";

const guidePagesMax = 14;
const guideWordsMax = 12_700;

/** The alerts of release 1e7a800. Each prints `docs/runbook.md#` and its name in lower case. */
const releasedAlerts = [
  ...["CertificateExpires", "ConnectionLimitClose", "Corruption", "DiskAlmostFull", "DiskFull", "Exposed"],
  ...["FollowerLags", "HeartbeatsMissed", "KeySetUnreadable", "LeadersChangeOften", "MemoryLimitClose", "NodeDown"],
  ...["NodeStopped", "NoLeader", "OpenFilesLimitClose", "ScrapeFails", "StorageLimitClose", "StreamLimitClose"],
];
/** The pages that the messages and alerts of released versions name. */
const releasedPages = ["cluster", "cluster-recovery", "deploy-checklist", "kubernetes", "runbook", "security"];

const manual = pages.filter((page) => page.startsWith("docs/"));

test("the guide stays within its size", () => {
  const guide = manual.filter((page) => page.startsWith("docs/guide/"));
  const words = guide.flatMap((page) => read(page).trim().split(/\s+/)).length;
  assert.ok(guide.length > 0 && guide.length <= guidePagesMax, `the guide has ${guide.length} pages`);
  assert.ok(words <= guideWordsMax, `the guide has ${words} words`);
});

test("outside the three folders are only the index, and the paths that releases print", () => {
  assert.deepEqual(
    manual.filter((page) => !/^docs\/(guide|reference|internals)\/[^/]+$/.test(page)).sort(),
    ["README", ...releasedPages].map((name) => `docs/${name}.md`).sort(),
  );
  for (const name of releasedPages) assert.match(read(`docs/${name}.md`), /\]\((guide|reference)\//);
});

test("the link of each released alert leads to its entry", () => {
  for (const anchor of releasedAlerts.map((name) => `tailrace${name.toLowerCase()}`)) {
    assert.ok(anchorsOf("docs/runbook.md").includes(anchor), anchor);
    assert.ok(read("docs/runbook.md").includes(`](reference/runbook.md#${anchor})`), anchor);
  }
});

test("the index links to every page for users, and CONTRIBUTING.md to the internals", () => {
  const isLinked = (page: string) =>
    page.startsWith("docs/internals/")
      ? read("CONTRIBUTING.md").includes(`](${page})`)
      : read("docs/README.md").includes(`](${page.replace("docs/", "")})`);
  assert.deepEqual(
    manual.filter((page) => /^docs\/\w+\//.test(page) && !isLinked(page)),
    [],
  );
});

test("only the pages on upgrades and the format name earlier releases", () => {
  assert.deepEqual(pages.filter((page) => /(?<![\d.])0\.1\.0|version 0\.1\b|1e7a800|675f75e/.test(read(page))).sort(), [
    "docs/internals/format.md",
    "docs/reference/upgrades.md",
  ]);
});

test("no command fetches a package by our name, which is not published", () => {
  const fetches = /\b(npx|bunx|npm (i|install|exec|link)|bun add|npm:)( -\S+)* ?tailrace\b/;
  assert.deepEqual(
    pages.flatMap((page) => [...commandLinesOf(page), ...spansOf(page)].filter((code) => fetches.test(code))),
    [],
  );
});

test("no command links the checkout into a project, which would then load two copies of React", () => {
  const links = /\b(npm|pnpm|bun|yarn) (link|(i|install|add) .*CHECKOUT(\s|$))/;
  assert.deepEqual(
    pages.flatMap((page) => [...commandLinesOf(page), ...spansOf(page)].filter((code) => links.test(code))),
    [],
  );
});
