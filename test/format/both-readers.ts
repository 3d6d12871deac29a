/**
 * The two readers of a data folder that tests compare: reader.py, written from docs/internals/format.md alone, and the
 * log itself.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import type { RecoveryReport } from "../../src/log/state/types.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { unless } from "../support/skip.ts";
import { type BatchLine, batchLinesOf, openSmall } from "./folder.ts";

export const hasPython = spawnSync("python3", ["--version"]).status === 0;
/** Options of a test that needs python3. */
export const python = unless(hasPython, "python3 is not installed, and reader.py needs it");

/** The output of reader.py. */
export interface ReadByPage {
  readonly status: number | null;
  readonly batches: BatchLine[];
  readonly errors: string[];
  readonly summary: {
    readonly frames: number;
    readonly clean: boolean;
    readonly groups: number;
    readonly segment_batches: number;
    readonly tail_batches: number;
    readonly index_entries: number;
    readonly creations: number;
    readonly compact_entries: number;
    readonly producers: number;
    readonly fences: number;
    readonly closed: number;
    readonly snapshots: number;
    readonly pages: number;
    readonly archived_batches: number;
  };
}

/** Runs reader.py. */
export function readByPage(folder: string, archive?: string): ReadByPage {
  const reader = fileURLToPath(new URL("./reader.py", import.meta.url));
  const { status, stdout, stderr } = spawnSync("python3", [reader, folder, ...(archive ? [archive] : [])], {
    encoding: "utf8",
    maxBuffer: 1 << 28,
  });
  const errors = stderr.trim().split("\n");
  const summary = JSON.parse(errors.pop() ?? "");
  const lines = stdout.split("\n").filter((line) => line !== "");
  return { status, batches: lines.map((line) => JSON.parse(line)), errors, summary };
}

/** Reads a folder with the log. That recovers it, so run reader.py first. */
export async function readByLog(folder: string): Promise<{ report: RecoveryReport; batches: BatchLine[] }> {
  const opened = await openSmall(folder);
  const batches = await batchLinesOf(opened);
  await opened.close();
  return { report: opened.report, batches };
}

/** Temporary paths for data folders. They are removed after the tests of the calling file. */
export function folderPlaces() {
  const root = temporaryFolder();
  const place = () => path.join(fs.mkdtempSync(path.join(root, "folder-")), "data");
  /** Copies a folder as a kill would leave it now. The copy is synchronous, so the log can't write meanwhile. */
  const copied = (folder: string) => {
    const copy = place();
    fs.cpSync(folder, copy, { recursive: true });
    return copy;
  };
  return { place, copied };
}

/** Calls `make` on first use, and caches the result. */
export function once<T>(make: () => Promise<T>): () => Promise<T> {
  let made: Promise<T> | undefined;
  return () => {
    made ??= make();
    return made;
  };
}

/** The newest frame, and where it ends without its padding. */
export function newestFrame(folder: string): { path: string; end: number } {
  let newest = { path: "", end: 0, number: 0 };
  for (const name of fs.readdirSync(path.join(folder, "journal"))) {
    if (!/^\d+$/.test(name)) continue;
    const file = path.join(folder, "journal", name);
    const bytes = fs.readFileSync(file);
    for (let at = 0; at < bytes.length; at += 4096) {
      const number = Number(bytes.readBigUInt64LE(at + 16));
      if (bytes.toString("latin1", at + 4, at + 8) !== "TRJF" || number <= newest.number) continue;
      newest = { path: file, end: at + bytes.readUInt32LE(at + 8), number };
    }
  }
  return newest;
}

/** The last segment of group 1. */
export function newestSegment(folder: string): string {
  const segments = path.join(folder, "groups/1/1");
  const names = fs.readdirSync(segments).filter((name) => name.endsWith(".log"));
  return path.join(segments, names.sort().at(-1) ?? "");
}
