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
import { type AnswersOptions, compareAnswers } from "./answers.ts";
import { compareCommandLine } from "./peers/command-line.ts";
import { etcd } from "./peers/etcd.ts";
import { jetStream } from "./peers/jetstream.ts";
import { machineFacts } from "./peers/machine.ts";
import {
  type FoundProgram,
  type FoundPrograms,
  find,
  install,
  installHint,
  type Program,
  type ProgramKey,
} from "./peers/programs.ts";
import { redis } from "./peers/redis.ts";
import { jsonOf, type Measurement, type Report, type Reports, tablesOf } from "./peers/report.ts";
import { compareLarge, compareSmall } from "./peers/standalone.ts";
import { compareThreeNodes } from "./peers/three-nodes.ts";
import { compareWeb } from "./peers/web.ts";
import { electric, ursula } from "./peers/web-servers.ts";
import { compareWorkers } from "./peers/workers.ts";

export interface PeersOptions extends AnswersOptions {
  /** Installs peers that are missing. */
  readonly install: boolean;
  /** File for the figures. It keeps those of groups that don't run. */
  readonly json: string | undefined;
}

interface Group {
  readonly programs: Readonly<Partial<Record<ProgramKey, Program>>>;
  readonly parts: readonly ((
    folder: string,
    programs: FoundPrograms,
    options: PeersOptions,
  ) => Promise<Measurement[]>)[];
}

/** The groups of work. Each can be run and recorded by itself. */
export const peerGroups: Readonly<Record<string, Group>> = {
  answers: { programs: { electric, ursula }, parts: [compareAnswers] },
  small: { programs: { etcd, redis, jetStream }, parts: [compareSmall] },
  "three-nodes": { programs: { jetStream, etcd }, parts: [compareThreeNodes] },
  bulk: { programs: { redis, jetStream }, parts: [compareLarge, compareCommandLine] },
  web: { programs: { electric, ursula }, parts: [compareWeb] },
  workers: { programs: { jetStream }, parts: [compareWorkers] },
};

/** Prints the tables of a group, and writes JSON if asked to. */
export async function benchPeers(parent: string, name: string, group: Group, options: PeersOptions): Promise<void> {
  const found = Object.entries(group.programs).map(([key, program]) => [key, present(program, options)] as const);
  const programs: FoundPrograms = Object.fromEntries(found);
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const machine = await machineFacts(folder, options.seconds);
    const measurements: Measurement[] = [];
    for (const part of group.parts) {
      const own = fs.mkdtempSync(path.join(folder, "part-"));
      measurements.push(...(await part(own, programs, options)));
      fs.rmSync(own, { recursive: true });
    }
    const choices = (["loads", "servers", "commit"] as const)
      .map((flag) => (options[flag] ? ` --${flag} ${options[flag]}` : ""))
      .join("");
    const report: Report = {
      command: `npm run bench -- --peers ${name} --rounds ${options.rounds} --seconds ${options.seconds}${choices}`,
      machine,
      systems: [
        ourSystem(),
        ...Object.values(programs).flatMap((program) =>
          program ? [{ name: program.name, version: program.version, settings: program.settings }] : [],
        ),
      ],
      measurements,
    };
    console.log(`${tablesOf(report)}\n`);
    if (options.json !== undefined) record(options.json, name, report);
  } finally {
    fs.rmSync(folder, { recursive: true, maxRetries: 10 });
  }
}

export function record(file: string, group: string, report: Report): void {
  const earlier: Reports = fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, "utf8")) : {};
  fs.writeFileSync(file, jsonOf({ ...earlier, [group]: report }));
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

export function ourSystem(): Report["systems"][number] {
  const git = (...args: string[]) => spawnSync("git", args, { encoding: "utf8" }).stdout?.trim();
  // Only the sources count, because an earlier group of the same run has changed the figures.
  const commit = (git("describe", "--always") || "unknown") + (git("status", "--porcelain", "src") ? "-dirty" : "");
  return { name: "tailrace", version: `${packageFile.version}, commit ${commit}`, settings: "defaults" };
}
