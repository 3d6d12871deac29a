/**
 * The pages about clusters agree with the code: the 16 invariants, the steps of fly.toml, and the features that rule
 * out a downgrade.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { noneChosen } from "../../src/wire/catalogue.ts";
import { downgradeOf } from "../../src/wire/downgrade.ts";
import { gatedFeatures } from "../../src/wire/features.ts";

const root = path.resolve(fileURLToPath(new URL("../..", import.meta.url)));
const read = (name: string) => fs.readFileSync(path.join(root, name), "utf8");

test("docs/internals/replication.md has each invariant that a run of the simulator may name", () => {
  const numbered = [...read("docs/internals/replication.md").matchAll(/^(\d+)\. \*\*/gm)].map(([, number]) =>
    Number(number),
  );
  assert.deepEqual(
    numbered,
    Array.from({ length: 16 }, (_, i) => i + 1),
  );
});

test("docs/guide/fly.md has the same steps as fly.toml", () => {
  const steps = [...read("fly.toml").matchAll(/^# {3}(.+)$/gm)].map(([, step = ""]) => `    ${step}\n`);
  assert.ok(steps.length > 5);
  assert.ok(read("docs/guide/fly.md").includes(steps.join("")));
});

test("docs/reference/upgrades.md has each feature that rules out a downgrade", () => {
  const { version, blockedBy } = downgradeOf({
    policy: { version: 1, text: "{}" },
    tokens: new Map(),
    chosen: { ...noneChosen, lostDisks: ["a/00"] },
    features: gatedFeatures,
  });
  const page = read("docs/reference/upgrades.md");
  assert.deepEqual(
    [...page.matchAll(/^\| `(\w+)` \|/gm)].map(([, name]) => name),
    blockedBy,
  );
  assert.ok(page.includes(`downgrade to ${version}: possible`));
});
