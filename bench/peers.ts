/**
 * `npm run bench -- --peers`: compares tailrace with other systems, on this machine and this disk. Each system
 * acknowledges a write only when it is durable. All servers share the machine's cores with the client, so compare
 * ratios, not absolute figures.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import packageFile from "../package.json" with { type: "json" };
import { compareCommandLine } from "./peers/command-line.ts";
import type { Rounds } from "./peers/compare.ts";
import { etcd } from "./peers/etcd.ts";
import { jetStream } from "./peers/jetstream.ts";
import { machineFacts } from "./peers/machine.ts";
import { type FoundProgram, type FoundPrograms, find, install, installHint, type Program } from "./peers/programs.ts";
import { redis } from "./peers/redis.ts";
import { jsonOf, type Measurement, type Report, tablesOf } from "./peers/report.ts";
import { compareLarge, compareSmall } from "./peers/standalone.ts";
import { compareThreeNodes } from "./peers/three-nodes.ts";

export interface PeersOptions extends Rounds {
  /** Installs peers that are missing. */
  readonly install: boolean;
  /** Compares only large appends, reads and the command line. */
  readonly isBulkOnly: boolean;
  /** File for the figures. */
  readonly json: string | undefined;
}

/** Prints tables, and writes JSON if asked to. */
export async function benchPeers(parent: string, options: PeersOptions): Promise<void> {
  const programs: FoundPrograms = {
    etcd: present(etcd, options),
    redis: present(redis, options),
    jetStream: present(jetStream, options),
  };
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const machine = await machineFacts(folder, options.seconds);
    const measurements: Measurement[] = [];
    const smallParts = options.isBulkOnly ? [] : [compareSmall, compareThreeNodes];
    for (const part of [...smallParts, compareLarge, compareCommandLine]) {
      const own = fs.mkdtempSync(path.join(folder, "part-"));
      measurements.push(...(await part(own, programs, options)));
      fs.rmSync(own, { recursive: true });
    }
    const report: Report = {
      command: `npm run bench -- ${options.isBulkOnly ? "bulk" : "--peers"} --rounds ${options.rounds} --seconds ${options.seconds}`,
      machine,
      systems: [
        tailraceItself(),
        ...Object.values(programs).flatMap((program) =>
          program ? [{ name: program.name, version: program.version, settings: program.settings }] : [],
        ),
      ],
      measurements,
    };
    console.log(tablesOf(report));
    if (options.json !== undefined) fs.writeFileSync(options.json, jsonOf(report));
  } finally {
    fs.rmSync(folder, { recursive: true, maxRetries: 10 });
  }
}

function present(program: Program, options: PeersOptions): FoundProgram | undefined {
  const found = find(program);
  if (found) return found;
  if (!options.install) {
    console.error(`peers: ${program.name} is missing: ${installHint(program)}. --install installs what is missing.`);
    return undefined;
  }
  try {
    install(program);
  } catch (error) {
    console.error(`peers: ${program.name} could not be installed: ${error}`);
  }
  return find(program);
}

function tailraceItself(): Report["systems"][number] {
  const { stdout } = spawnSync("git", ["describe", "--always", "--dirty"], { encoding: "utf8" });
  const commit = stdout?.trim() || "unknown";
  return { name: "tailrace", version: `${packageFile.version}, commit ${commit}`, settings: "defaults" };
}
