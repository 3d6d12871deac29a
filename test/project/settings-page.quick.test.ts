/** docs/reference/settings.md names each setting of a stream and of a node, with its default, and no other. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { settings } from "../../src/cli/settings/schema.ts";
import { settingName } from "../../src/model/setting-name.ts";
import { settingRows } from "../../src/model/stream-settings.ts";
import { builtInSettings } from "../../src/stream/settings.ts";

const page = fs.readFileSync(new URL("../../docs/reference/settings.md", import.meta.url), "utf8");

/** Names and defaults of the table whose first column has this heading. */
function table(head: string): [string, unknown][] {
  const at = page.indexOf(`| ${head} | default | what |`);
  assert.ok(at >= 0, `the page has no table with the heading "${head}"`);
  const [, , ...rows] = page.slice(at).split("\n\n", 1)[0]?.split("\n") ?? [];
  return rows.map((row) => {
    const [, name = "", value = ""] = /^\| `(\w+)` \| (\d+|"[^"]*") \|/.exec(row) ?? [];
    return [name, JSON.parse(value)];
  });
}

test("the page lists the settings of a stream with their defaults", () => {
  assert.deepEqual(
    table("setting"),
    settingRows.map(({ name }) => [settingName(name), builtInSettings[name]]),
  );
});

test("the page lists the settings and limits of a node with their defaults", () => {
  const rows = [...page.matchAll(/^\| `([\w-]+)` \|[^|]+\| (?:`([^`]+)`)? \|[^|]+\|$/gm)];
  assert.deepEqual(
    rows.map(([, name = "", byDefault]) => [name.replaceAll("_", "-"), byDefault]).sort(),
    settings.map((setting) => [setting.name, setting.default]).sort(),
  );
});
