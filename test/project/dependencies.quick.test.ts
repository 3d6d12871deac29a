/** The dependencies in package.json are exactly the packages that the published code imports. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { isBuiltin } from "node:module";
import { test } from "node:test";

const root = new URL("../../", import.meta.url);
const read = (file: URL | string) => fs.readFileSync(new URL(file, root), "utf8");
const manifest: {
  dependencies: Record<string, string>;
  peerDependencies: Record<string, string>;
  exports: Record<string, { default: string }>;
} = JSON.parse(read("package.json"));

test("each dependency is imported by published code, which imports no other package", () => {
  const exported = Object.values(manifest.exports).map((entry) => entry.default.replace(/dist(.*)\.js$/, "src$1.ts"));
  assert.deepEqual(
    packagesLoadedBy([...exported, "src/cli/main.ts"]),
    Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies }).sort(),
  );
});

/** Follows the imports from these files. An import of types loads nothing, so it doesn't count. */
function packagesLoadedBy(entries: readonly string[]): string[] {
  const imports = /^(?:import|export) (?!type )(?:[\w*\s{},$]*?\sfrom )?"([^"]+)"|\bimport\("([^"]+)"\)/gm;
  const files = new Set(entries.map((entry) => new URL(entry, root).href));
  const packages = new Set<string>();
  for (const file of files) {
    for (const [, atTop, onDemand] of read(file).matchAll(imports)) {
      const from = atTop ?? onDemand ?? "";
      if (from.startsWith(".")) files.add(new URL(from, file).href);
      else if (!isBuiltin(from)) packages.add(from.split("/", from.startsWith("@") ? 2 : 1).join("/"));
    }
  }
  return [...packages].sort();
}
