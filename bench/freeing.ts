/**
 * Compares the latency of appends during journal reclamation and outside it, under the same load. The journal has 64
 * KiB for each stream. An append is attributed to reclamation if a flush ran while it was in flight.
 * @module
 */
import fs from "node:fs";
import path from "node:path";
import { systemClock } from "../src/host/clock.ts";
import type { Disk } from "../src/host/disk.ts";
import { systemHash } from "../src/host/hash.ts";
import { nodeDisk } from "../src/host/node-disk.ts";
import { systemRandom } from "../src/host/random.ts";
import { openDataFolder } from "../src/log/data-folder.ts";
import type { DataFolder, GroupLog } from "../src/log/state/types.ts";
import { BatchKind } from "../src/model/batch.ts";

const streams = 500;
const ring = { journalFiles: 4, journalFileBytes: 8 << 20 };
const payloadBytes = 500;
/**
 * Number of passes over the journal. The first pass creates the streams' folders and files. That happens once per
 * stream, so it is reported separately.
 */
const laps = 4;

interface Case {
  readonly name: string;
  readonly inFlight: number;
  /** Total appends per second. If absent, the rate is unlimited. */
  readonly perSecond?: number;
}

const cases: readonly Case[] = [
  { name: "4,000 appends/s", inFlight: 64, perSecond: 4_000 },
  { name: "16 in flight", inFlight: 16 },
  { name: "64 in flight", inFlight: 64 },
];

/** Whether a flush is running, and how often one has started or ended. */
class Flushes {
  underWay = 0;
  changes = 0;

  /** The real disk, instrumented to report flushes. */
  disk(): Disk {
    const disk = nodeDisk();
    return {
      ...disk,
      open: async (file, options) => {
        const opened = await disk.open(file, options);
        if (!opened || !file.endsWith(".log")) return opened;
        const { write, sync } = { write: opened.write.bind(opened), sync: opened.sync.bind(opened) };
        opened.write = async (parts, at) => {
          this.#count(1);
          await write(parts, at);
        };
        opened.sync = async () => {
          await sync();
          this.#count(-1);
        };
        return opened;
      },
    };
  }

  #count(by: number): void {
    this.underWay += by;
    this.changes += 1;
  }
}

/** Prints a line for each case, and for its first lap. */
export async function benchReclamation(parent: string): Promise<void> {
  for (const one of cases) await run(one, parent);
}

async function run({ name, inFlight, perSecond }: Case, parent: string): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  const flushes = new Flushes();
  const data = await openDataFolder({
    ...{ path: `${folder}/data`, disk: flushes.disk(), clock: systemClock, hash: systemHash, random: systemRandom },
    settings: ring,
  });
  const logs = await Promise.all(Array.from({ length: streams }, (_, at) => make(data, at + 1)));
  const lapBytes = ring.journalFiles * ring.journalFileBytes;
  for (let lap = 1; lap <= laps; lap++) {
    // The laps after the first are one measurement.
    const until = (lap === 1 ? 1 : laps) * lapBytes;
    const waitsBefore = data.metrics.ringWaits;
    const { rest, reclaiming } = await measure({
      logs,
      inFlight,
      perSecond,
      flushes,
      isOver: () => isOver(data, until),
    });
    const waits = data.metrics.ringWaits - waitsBefore;
    const ratio = percentile(reclaiming, 0.99) / percentile(rest, 0.99);
    const part = lap === 1 ? "first pass over the journal" : `${laps - 1} more passes`;
    console.log(
      [
        `journal reclamation, ${name}, ${part}`.padEnd(68),
        `p50 and p99 without it ${shown(rest)}`.padEnd(42),
        `during it ${shown(reclaiming)}`.padEnd(30),
        `p99 ${ratio.toFixed(2)} times as long`.padEnd(26),
        `longest ${Math.max(rest.at(-1) ?? 0, reclaiming.at(-1) ?? 0).toFixed(0)} ms`.padEnd(18),
        `${waits} appends waited for journal space`,
      ].join(""),
    );
    if (lap > 1) break;
  }
  await data.close();
  fs.rmSync(folder, { recursive: true });
}

function isOver(data: DataFolder, frameBytes: number): boolean {
  return data.metrics.frameBytes >= frameBytes;
}

interface Load {
  readonly logs: readonly GroupLog[];
  readonly inFlight: number;
  readonly perSecond: number | undefined;
  readonly flushes: Flushes;
  readonly isOver: () => boolean;
}

/** Milliseconds that appends took, in ascending order. */
async function measure({ logs, inFlight, perSecond, flushes, isOver }: Load) {
  const [rest, reclaiming]: [number[], number[]] = [[], []];
  const payload = new Uint8Array(payloadBytes).fill(7);
  const start = performance.now();
  let next = 0;
  let over = false;
  const appendOn = async () => {
    while (!over) {
      const number = next++;
      if (number % 200 === 0) over ||= isOver();
      const dueMs = perSecond === undefined ? 0 : start + (number * 1000) / perSecond - performance.now();
      if (dueMs > 0) await new Promise((resolve) => setTimeout(resolve, dueMs));
      const begin = performance.now();
      const [underWay, changes] = [flushes.underWay, flushes.changes];
      await logs[(number * 7919) % logs.length]?.append({ kind: BatchKind.records, payload, recordCount: 1 });
      const met = underWay > 0 || flushes.changes !== changes;
      (met ? reclaiming : rest).push(performance.now() - begin);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, appendOn));
  for (const times of [rest, reclaiming]) times.sort((a, b) => a - b);
  return { rest, reclaiming };
}

function percentile(sorted: readonly number[], part: number): number {
  return sorted[Math.floor(sorted.length * part)] ?? Number.NaN;
}

function shown(sorted: readonly number[]): string {
  return `${percentile(sorted, 0.5).toFixed(2)} and ${percentile(sorted, 0.99).toFixed(2)} ms`;
}

async function make(data: DataFolder, group: number): Promise<GroupLog> {
  const nothing = new Uint8Array(0);
  const appendTimeMicros = systemClock.nowMicros();
  const { log, made } = data.create({
    ...{ group, checkpointState: nothing, startOffset: 0, appendTimeMicros, note: nothing },
  });
  log.setSegmentLimits({ maxBytes: 64 << 20, maxAgeMicros: 7 * 86_400e6 });
  await made;
  return log;
}
