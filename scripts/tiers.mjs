/**
 * The path of a test file decides when and how it runs. A *tag* is a word between dots: `name.TAG.test.ts`.
 * test/README.md explains the tags, and bunfig.toml repeats the rule for the quick tier.
 * @module
 */
import { readdir, stat } from "node:fs/promises";
import { basename, join, relative, resolve, sep } from "node:path";
import { root } from "./run.mjs";

const jobFilesMax = 24;

/** Whether a tier has a file. The long tier repeats some files of the others, with more or new random inputs. */
export const tiers = {
  quick: (file) => file.startsWith("src/") || hasTag(file, "quick"),
  system: (file) => !tiers.quick(file) && !hasTag(file, "long"),
  long: (file) => hasTag(file, "long") || hasTag(file, "scaled") || isDeterministic(file),
};

/** Whether a file may run again after a timeout. In the tests of durability, a reader that hangs may lack a record. */
export function mayRunAgain(file) {
  return !isDeterministic(file) && !file.startsWith("test/durability/");
}

/** Unit tests and simulations. */
export function isDeterministic(file) {
  return /^(src|test\/sim)\//.test(file);
}

/** Whether a file loads the machine, or has nodes that wait for each other. */
export function isHeavy(file) {
  return /^test\/(browser|cluster|console|durability|sim)\//.test(file);
}

/** Whether a file checks how much memory a process takes. */
export function measuresMemory(file) {
  return /\/memory\.|cluster-streams\.slow|^test\/(overload\/|durability\/many-readers|deploy\/image|push\/greedy|transport\/http2)/.test(
    file,
  );
}

/**
 * Divides files among processes. The quick files of a top-level folder share one, because loading and compiling the
 * sources would take most of their time. The short jobs come last, so that all lanes end together.
 */
export function jobsOf(files) {
  const jobs = [];
  const open = new Map();
  for (const file of files) {
    const key = tiers.quick(file) && !measuresMemory(file) ? file.split("/", 2).join("/") : file;
    if (!open.has(key) || open.get(key).length === jobFilesMax) {
      open.set(key, []);
      jobs.push(open.get(key));
    }
    open.get(key).push(file);
  }
  const rank = (job) => (!job[0].startsWith("src/") ? 0 : job.some((file) => hasTag(file, "slow")) ? 1 : 2);
  return jobs.sort((a, b) => rank(a) - rank(b) || b.length - a.length);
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
