/**
 * A machine with one data folder on a simulated disk. Processes open the folder one after the other, with kills and
 * power cuts in between.
 * @module
 */

import assert from "node:assert/strict";
import { test } from "node:test";
import { systemHash } from "../../../src/host/hash.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import { segmentName } from "../../../src/log/format/format.ts";
import type { LogOptions } from "../../../src/log/state/settings.ts";
import type { AppendedBatch, DataFolder, GroupLog } from "../../../src/log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../../src/model/batch.ts";
import { SimRandom } from "../../../src/sim/common/random.ts";
import { passTime, SimClock, Timeline } from "../../../src/sim/common/timeline.ts";
import { type DiskScript, SimDisk } from "../../../src/sim/storage/disk.ts";
import { endSegments } from "../../support/end-segments.ts";
import { ScriptedDisk } from "./scripted-disk.ts";

export const kibibyte = 1 << 10;
export const mebibyte = 1 << 20;
/** Size of a volume that never fills up. */
export const ampleBytes = 1 << 30;
export const dataFolder = "/where/data";
/** The file with the number of the newest synced frame. */
export const syncedFrame = `${dataFolder}/journal/synced`;
/** With the settings below, an append of this size goes directly to its segment. */
export const large = 5000;

/** Three journal files. Small batches stay unflushed, and no timer writes flushed positions. */
const ringSettings: LogOptions = {
  journalUnitBytes: 64 * kibibyte,
  journalFileBytes: 64 * kibibyte,
  journalFiles: 3,
  freeSpaceReserve: 0,
  flushedPositionDelayMs: 1e9,
};

/** The unsynced data that reached the disk. */
export type Survival = NonNullable<DiskScript["survives"]>;
/** No unsynced data survives. */
export const nothingSurvives: Survival = { sector: () => false, size: () => false, name: () => false };
/** All written data survives, synced or not. */
export const allSurvives: Survival = { sector: () => true, size: () => true, name: () => true };

/** One process that has the folder open. */
export interface OpenProcess {
  readonly folder: DataFolder;
  readonly disk: ScriptedDisk;
  readonly clock: SimClock;
  /** The log of group 1. */
  readonly log: GroupLog;
}

export class Machine {
  readonly timeline = new Timeline();
  readonly disk: SimDisk;
  settings: LogOptions;
  segmentMaxBytes = 1 << 30;
  #process: ReturnType<SimDisk["attach"]>;

  constructor(seed = 1, settings: LogOptions = {}) {
    const random = new SimRandom(seed);
    this.settings = { ...ringSettings, ...settings };
    this.disk = new SimDisk({ timeline: this.timeline, random, totalBytes: ampleBytes, tally: new Map() });
    this.#process = this.disk.attach();
  }

  /** Starts a process, and creates group 1 if it is missing. */
  async open(): Promise<OpenProcess> {
    return await this.begin().opened;
  }

  /** Like `open()`, for a test that inspects the disk calls of the start. */
  begin(): { disk: ScriptedDisk; opened: Promise<OpenProcess> } {
    const process = this.disk.attach();
    this.#process = process;
    const clock = new SimClock(this.timeline, () => process.isAlive);
    const disk = new ScriptedDisk(process);
    return { disk, opened: this.#open(disk, clock) };
  }

  async #open(disk: ScriptedDisk, clock: SimClock): Promise<OpenProcess> {
    const { settings } = this;
    const folder = await openDataFolder({
      ...{ path: dataFolder, disk, clock, hash: systemHash, random: new SimRandom(1), settings },
    });
    return { folder, disk, clock, log: this.logOf(folder, 1) };
  }

  /** Returns the log of a group, and creates it if it is missing. */
  logOf(folder: DataFolder, group: number): GroupLog {
    const batch0 = { checkpointState: new Uint8Array(9), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(0) };
    const log = folder.log(group) ?? folder.create({ group, ...batch0 }).log;
    endSegments(log, { maxBytes: this.segmentMaxBytes, maxAgeMicros: 1e18 }, () => new Uint8Array(100));
    return log;
  }

  kill(): void {
    this.#process.kill();
  }

  /** Paths of the files that the process has open. */
  get openFiles(): string[] {
    return this.#process.openFiles;
  }

  /** Cuts the power. `survives` decides which unsynced data survives. By default that is random. */
  powerCut(survives?: Survival): void {
    const { script } = this.disk;
    this.disk.script = survives ? { survives } : {};
    this.disk.powerCut();
    this.disk.script = script;
  }

  pass(ms: number): Promise<void> {
    return new Promise((resolve) => this.timeline.after(ms, resolve));
  }

  /** Advances time until a condition holds, for at most one second. */
  async until(what: string, holds: () => boolean): Promise<void> {
    for (const endMs = this.timeline.nowMs + 1000; !holds(); await this.pass(0.02)) {
      assert.ok(this.timeline.nowMs < endMs, `timed out waiting until ${what}`);
    }
  }

  /** Fills the volume, leaving this many bytes free. */
  fill(leaveBytes = 0): void {
    const { totalBytes, freeBytes } = this.disk.space;
    this.disk.totalBytes = totalBytes - freeBytes + leaveBytes;
  }

  /** Names of the segments of group 1. */
  async segmentNames(): Promise<string[]> {
    const names = (await this.#process.list(`${dataFolder}/groups/1/1`)) ?? [];
    return names.filter((name) => name.endsWith(".log")).sort();
  }
}

/** A batch of records that starts with its label. */
function batchOf(label: string, bytes: number) {
  const payload = new Uint8Array(bytes).fill(label.charCodeAt(0));
  payload.set(new TextEncoder().encode(`${label}.`));
  return { kind: BatchKind.records, payload, recordCount: 1 };
}

/** Appends a batch that is identified by its label. */
export function append(log: GroupLog, label: string, bytes = 200): Promise<AppendedBatch> {
  return log.append(batchOf(label, bytes));
}

/** Appends batches one after the other. */
export async function appendAll(log: GroupLog, labels: readonly string[], bytes = 200): Promise<void> {
  for (const label of labels) await append(log, label, bytes);
}

/** The labels of all record batches of a log, read and verified from its base to its end. */
export async function labels(log: GroupLog): Promise<string[]> {
  const batches = await readAll(log);
  return batches.filter(({ kind }) => kind === BatchKind.records).map(labelOf);
}

/** Reads all batches of a log, and checks that none is missing. */
export async function readAll(log: GroupLog): Promise<StoredBatch[]> {
  const { index } = log.durableEnd;
  const batches = await log.read({ from: { index: log.base.index }, belowIndex: index, maxBytes: 1 << 30 });
  assert.equal(batches.length, index - log.base.index, "batches are missing");
  return batches;
}

function labelOf({ payload }: StoredBatch): string {
  const text = new TextDecoder().decode(payload.subarray(0, 64));
  return text.slice(0, text.indexOf("."));
}

/** Records the outcome of a promise, and handles its rejection. */
export function watch(promise: Promise<unknown>): { readonly outcome: "waits" | "done" | Error } {
  const watched: { outcome: "waits" | "done" | Error } = { outcome: "waits" };
  promise.then(
    () => {
      watched.outcome = "done";
    },
    (error: Error) => {
      watched.outcome = error;
    },
  );
  return watched;
}

/** Defines a test that runs its steps on a new machine, once for each variant. */
export function execution<V = undefined>(
  name: string,
  steps: (machine: Machine, variant: V) => Promise<void>,
  { settings = {}, variants }: { settings?: LogOptions; variants?: readonly V[] } = {},
): void {
  test(name, { timeout: 60_000 }, async () => {
    for (const variant of variants ?? [undefined as V]) {
      const machine = new Machine(1, settings);
      await passTime(machine.timeline, steps(machine, variant)).catch((error: Error) => {
        throw variants ? new Error(`with ${variant}: ${error.message}`, { cause: error }) : error;
      });
    }
  });
}

/** Path of a segment of a group. */
export function segmentPath(firstIndex = 0, { group = 1, logNumber = 1 } = {}): string {
  return `${dataFolder}/groups/${group}/${logNumber}/${segmentName(firstIndex)}`;
}

/** Path of a journal file. */
export function journal(slot: number): string {
  return `${dataFolder}/journal/${slot}`;
}
