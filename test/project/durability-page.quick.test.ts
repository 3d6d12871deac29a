/** docs/internals/guarantees.md names an existing test for each guarantee. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { runCli } from "../support/cli.ts";

const pageName = "docs/internals/guarantees.md";

/** The statements of a page, each with the tests that it names. */
function statements(page: string): { words: string; tests: { file: string; name: string }[] }[] {
  const items = page.split(/^- /m).slice(1);
  return items.map((item) => {
    const [text = ""] = item.split(/\n\n|\n(?=#)/);
    const [words = "", shownBy = ""] = text.replace(/\s+/g, " ").split("Shown by ");
    const tests: { file: string; name: string }[] = [];
    let file = "";
    for (const [, path, name] of shownBy.matchAll(/`([^`]+)`|"([^"]+)"/g)) {
      if (path !== undefined) file = path;
      else if (name !== undefined) tests.push({ file, name });
    }
    return { words, tests };
  });
}

describe(pageName, () => {
  const page = fs.readFileSync(new URL(`../../${pageName}`, import.meta.url), "utf8");
  const all = statements(page);

  test("has a list of statements under each heading", () => {
    assert.ok(all.length > 70);
    const [, ...sections] = page.split(/^## .*$/m);
    assert.ok(sections.length >= 4);
    for (const section of sections) assert.match(section.trim(), /^- /);
  });

  for (const { words, tests } of all) {
    test(`names a test for: ${words.slice(0, 80)}`, () => {
      assert.ok(
        tests.some(({ file }) => !file.includes(".long.")),
        `no test of .ci/run is named for: ${words}`,
      );
      for (const { file, name } of tests) {
        const source = fs.readFileSync(new URL(`../../${file}`, import.meta.url), "utf8");
        assert.ok(source.includes(name), `${file} has no test "${name}"`);
        const longNames = source.split(/longTest\(\s*["`]/).slice(1);
        assert.ok(!longNames.some((rest) => rest.startsWith(name)), `only test:long runs "${name}"`);
      }
    });
  }
});

test("no flag or variable weakens an acknowledgement", async () => {
  const { stdout } = await runCli("", ["serve", "--help"]);
  const flags = [...stdout.toString().matchAll(/--([a-z-]+)/g)].map(([, name]) => name ?? "");
  assert.ok(flags.includes("journal-files"));
  assert.deepEqual(
    flags.filter((name) => /ack|sync|flush|durab|unsafe|relax/.test(name)),
    [],
  );
});
