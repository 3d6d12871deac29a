/**
 * The CPU time, memory and disk space that a server uses.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import type { ClusterNode } from "../../test/support/cluster-node.ts";

const ticksPerS = Number(execFileSync("getconf", ["CLK_TCK"], { encoding: "utf8" }));

/** The CPU time of a process, in seconds. */
export function cpuS(pid: number | undefined): number {
  const fields = fs.readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]?.split(" ") ?? [];
  return (Number(fields[11]) + Number(fields[12])) / ticksPerS;
}

/** The anonymous memory of a process, which excludes file-backed pages. */
export function residentBytes(pid: number | undefined): number {
  const [, kibibytes = "0"] = /^RssAnon:\s+(\d+) kB/m.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return 1024 * Number(kibibytes);
}

/** Total size of a node's segments, in bytes. */
export function segmentBytes({ data }: ClusterNode): number {
  const groups = path.join(data, "groups");
  if (!fs.existsSync(groups)) return 0;
  const files = fs.readdirSync(groups, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".log"));
  return files.reduce(
    (sum, name) => sum + (fs.statSync(path.join(groups, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}
