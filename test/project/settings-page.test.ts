/** docs/settings.md names each setting of a stream and of a node, with its default, and no other. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { settingName } from "../../src/base/stream-settings.ts";
import { settings } from "../../src/cli/settings/schema.ts";
import { builtInSettings, settingNames } from "../../src/stream/settings.ts";

const page = fs.readFileSync(new URL("../../docs/settings.md", import.meta.url), "utf8");

/** Names and defaults of the table with this head. */
function table(head: string): [string, number][] {
  const at = page.indexOf(`| ${head} | default | what |`);
  assert.ok(at >= 0, `there is no table of each ${head}`);
  const [, , ...rows] = page.slice(at).split("\n\n", 1)[0]?.split("\n") ?? [];
  return rows.map((row) => {
    const [, name = "", value = ""] = /^\| `(\w+)` \| (\d+) \|/.exec(row) ?? [];
    return [name, Number(value)];
  });
}

test("settings of a stream", () => {
  assert.deepEqual(
    table("setting"),
    settingNames.map((name) => [settingName(name), builtInSettings[name]]),
  );
});

test("settings and limits of a node", () => {
  const rows = [...page.matchAll(/^\| `([\w-]+)` \|[^|]+\| (?:`([^`]+)`)? \|[^|]+\|$/gm)];
  assert.deepEqual(
    rows.map(([, name = "", byDefault]) => [name.replaceAll("_", "-"), byDefault]).sort(),
    settings.map((setting) => [setting.name, setting.default]).sort(),
  );
});
