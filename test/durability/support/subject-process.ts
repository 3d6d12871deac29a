/**
 * Runs the process under test (subject.ts), reads its reports, and kills it.
 * @module
 */
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { runtimeCommand } from "../../support/runtime.ts";
import type { Orders, SubjectReport } from "./said.ts";

const command = runtimeCommand("./subject", import.meta.url);

/** A failing test leaves its process running, so these are killed on exit. */
const running = new Set<ChildProcess>();
process.once("exit", () => {
  for (const child of running) child.kill("SIGKILL");
});

/** How a process ended. */
export interface End {
  /** Exit code, or the signal's name. */
  readonly how: number | string;
  /** Operations that were in progress, and how often each had begun. */
  readonly underWay: ReadonlySet<string>;
  readonly begun: ReadonlyMap<string, number>;
}

/**
 * Runs a process until it exits. `onReport` receives each report in order, and may return a delay in microseconds after
 * which the process is killed.
 */
export async function runSubject(
  orders: Orders,
  onReport: (report: SubjectReport, begun: ReadonlyMap<string, number>) => number | undefined,
): Promise<End> {
  const [runtime, ...args] = command;
  const child = spawn(runtime, [...args, JSON.stringify(orders)], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, UV_THREADPOOL_SIZE: "16" },
  });
  running.add(child);
  const underWay = new Set<string>();
  const begun = new Map<string, number>();
  let killed = false;
  /** The first error from parsing or checking a report. */
  let wrong: unknown;
  let rest: Buffer = Buffer.alloc(0);
  child.stdout.on("data", (chunk: Buffer) => {
    const all = rest.length > 0 ? Buffer.concat([rest, chunk]) : chunk;
    const end = all.lastIndexOf(0x0a) + 1;
    rest = all.subarray(end);
    let killAfterMicros: number | undefined;
    try {
      for (const line of all.toString("utf8", 0, end).split("\n")) {
        if (line === "" || wrong !== undefined) continue;
        const report: SubjectReport = JSON.parse(line);
        note(report, underWay, begun);
        killAfterMicros = onReport(report, begun) ?? killAfterMicros;
      }
    } catch (error) {
      wrong = error;
      killAfterMicros = 0;
    }
    if (killAfterMicros === undefined || killed) return;
    killed = true;
    killLater(child, killAfterMicros);
  });
  const how = await new Promise<number | string>((resolve) => {
    child.once("close", (code, signal) => resolve(code ?? signal ?? "unknown"));
  });
  running.delete(child);
  if (wrong !== undefined) throw wrong;
  return { how, underWay, begun };
}

/** Busy-waits for short delays, because timers are too coarse for them. */
function killLater(child: ChildProcess, micros: number): void {
  const at = performance.now() + micros / 1000;
  if (micros < 2000) {
    while (performance.now() < at);
    child.kill("SIGKILL");
  } else setTimeout(() => child.kill("SIGKILL"), micros / 1000);
}

/** The reports at the start and end of each change. */
const changes = new Map([
  ["making", "made"],
  ["removing", "removed"],
  ["cutting", "cut"],
  ["trimming", "trimmed"],
  ["installing", "installed"],
]);
const endings = new Map([...changes].map(([begins, over]) => [over, begins]));

function note(report: SubjectReport, underWay: Set<string>, begun: Map<string, number>): void {
  assert.notEqual(report[0], "failed", report[0] === "failed" ? report[1] : "");
  const begins =
    report[0] === "begins" ? report[1] : changes.has(report[0]) || report[0] === "opening" ? report[0] : undefined;
  const over = report[0] === "over" ? report[1] : report[0] === "open" ? "opening" : endings.get(report[0]);
  if (begins !== undefined) {
    underWay.add(begins);
    begun.set(begins, (begun.get(begins) ?? 0) + 1);
  }
  if (over !== undefined) underWay.delete(over);
  // The report doesn't say which change was rejected.
  if (report[0] === "unchanged") for (const change of changes.keys()) underWay.delete(change);
}
