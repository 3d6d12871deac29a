/**
 * `npm run test:tools [-- --long --dry-run]`: lists what the system tests and the conformance suites lack, then installs
 * it. A tool that can't be had is no failure: its tests are skipped, and say why.
 * @module
 */
import * as fs from "node:fs";
import { releasedCommits } from "../support/released.ts";
import { toolPath } from "../support/tools.ts";
import { installPackages, missingPackages } from "./debian.ts";
import { cacheFolder, type Download } from "./download.ts";
import { aiSdks, collector, dependenciesAt, downloads, javaExample, nextJs } from "./downloads.ts";

interface Step {
  readonly what: string;
  /** What this machine needs before the step can run. */
  readonly lacks: readonly string[];
  readonly install: () => Promise<void>;
}

const flags = process.argv.slice(2);
const unknown = flags.find((flag) => flag !== "--long" && flag !== "--dry-run");
if (unknown !== undefined) {
  console.error(`Unknown argument "${unknown}". --long adds the tools of test:long, and --dry-run installs nothing.`);
  process.exit(2);
}

const system = systemSteps();
const cached = [
  ...Object.values(downloads),
  ...(flags.includes("--long") ? [collector, aiSdks.newest, nextJs, javaExample] : []),
]
  .flatMap(downloadSteps)
  .concat(releasedCommits.flatMap(releaseSteps));
const steps = [...system, ...cached];
const isPossible = ({ lacks }: Step) => lacks.length === 0;

if (steps.length === 0) console.log("All tools are installed.");
print("To install on this system, with apt-get:", system.filter(isPossible));
print(`To download to ${cacheFolder}:`, cached.filter(isPossible));
print(
  "Cannot be installed here, so their tests will be skipped:",
  steps.filter((step) => !isPossible(step)),
);
if (!flags.includes("--dry-run")) {
  // apt-get mostly waits for the disk, so the downloads run beside it.
  await Promise.all(
    [system, cached].map(async (lane) => {
      for (const step of lane.filter(isPossible)) await run(step);
    }),
  );
}

function systemSteps(): Step[] {
  const { programs, services } = missingPackages();
  const lacks = [...missing(["apt-get"]), ...(process.getuid?.() === 0 ? [] : ["root"])];
  const policy = fs.existsSync("/usr/sbin/policy-rc.d") ? [] : ["a policy-rc.d that keeps apt-get from starting them"];
  const stepOf = (names: string[], lacks: string[]): Step[] =>
    names.length === 0 ? [] : [{ what: names.join(" "), lacks, install: () => installPackages(names) }];
  return [...stepOf(programs, lacks), ...stepOf(services, [...lacks, ...policy])];
}

function downloadSteps(download: Download): Step[] {
  const { what, needs } = download.recipe;
  return download.isInstalled ? [] : [{ what, lacks: missing(needs), install: () => download.install() }];
}

function releaseSteps(commit: string): Step[] {
  const download = dependenciesAt(commit);
  if (download !== undefined) return downloadSteps(download);
  return [{ what: `the release ${commit}`, lacks: ["a clone with the whole history"], install: async () => {} }];
}

function missing(commands: readonly string[]): string[] {
  return commands.filter((command) => toolPath(command) === undefined);
}

function print(title: string, list: readonly Step[]): void {
  const lines = list.map(({ what, lacks }) => `  ${what}${lacks.length > 0 ? `: needs ${lacks.join(" and ")}` : ""}\n`);
  if (lines.length > 0) console.log(`${title}\n${lines.join("")}`);
}

async function run({ what, install }: Step): Promise<void> {
  const beginMs = performance.now();
  try {
    await install();
    console.log(`Installed ${what} (${Math.round((performance.now() - beginMs) / 1000)} s)`);
  } catch (error) {
    console.log(`${error instanceof Error ? error.message : error}\nThe tests that need this will be skipped.`);
  }
}
