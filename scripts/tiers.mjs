/**
 * The path of a test file decides when and how it runs. A *tag* is a word between dots: `name.TAG.test.ts`.
 * test/README.md explains the tags, and bunfig.toml repeats the rule for the quick tier.
 * @module
 */
import { readdir, stat } from "node:fs/promises";
import { basename, join, relative, resolve, sep } from "node:path";
import { root } from "./run.mjs";

/** Whether a tier has a file. The long tier repeats some files of the others, with more or new random inputs. */
export const tiers = {
  quick: (file) => file.startsWith("src/") || hasTag(file, "quick"),
  system: (file) => !tiers.quick(file) && !hasTag(file, "long"),
  long: (file) => hasTag(file, "long") || hasTag(file, "scaled") || isDeterministic(file),
};

/** Such a file is never rerun: a failure is a bug, even if another random input doesn't reproduce it. */
export function isDeterministic(file) {
  return /^(src|test\/sim)\//.test(file);
}

/** Whether a file loads the machine, or has nodes that wait for each other. */
export function isHeavy(file) {
  return /^test\/(browser|cluster|console|durability|sim)\//.test(file);
}

export function hasTag(file, tag) {
  return basename(file).includes(`.${tag}.`);
}

/** Finds the test files at these paths, which may be outside the checkout. Returns paths relative to the checkout. */
export async function filesAt(paths) {
  const found = [];
  for (const path of paths) {
    const start = resolve(root, path);
    const names = (await stat(start)).isDirectory() ? await readdir(start, { recursive: true }) : [""];
    found.push(...names.map((name) => relative(root, join(start, name)).split(sep).join("/")));
  }
  return [...new Set(found)].filter((name) => name.endsWith(".test.ts")).sort();
}
