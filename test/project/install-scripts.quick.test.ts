/**
 * npm 12 runs install scripts only of packages that `allowScripts` in package.json allows, and warns of those it
 * doesn't list.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";

const read = (name: string) => JSON.parse(fs.readFileSync(new URL(`../../${name}`, import.meta.url), "utf8"));

test("package.json lists each dependency that has an install script", () => {
  const { packages } = read("package-lock.json") as { packages: Record<string, { hasInstallScript?: boolean }> };
  const withScript = Object.keys(packages).filter((path) => path !== "" && packages[path]?.hasInstallScript);
  const names = withScript.map((path) => path.slice(path.lastIndexOf("node_modules/") + "node_modules/".length));
  assert.deepEqual(Object.keys(read("package.json").allowScripts).sort(), [...new Set(names)].sort());
});
