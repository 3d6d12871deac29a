/**
 * Measures a disk with the calls that the log makes, and checks that syncs reach the device.
 * @module
 */
import { randomBytes } from "node:crypto";
import { formatBytes } from "../../base/units.ts";
import type { DiskFile } from "../../host/disk.ts";
import type { Mount } from "../../host/mounts.ts";
import type { Finding } from "./finding.ts";
import { deviceWrites } from "./volume.ts";

const pageBytes = 4096;
const chunkBytes = 1 << 20;
const chunksMax = 64;
const syncsMax = 200;
/** Time limit of each of the two measurements. */
const measureMaxMs = 1_000;
/**
 * A slower median sync causes a warning, because an append waits for up to two syncs. A sync takes 1 ms or less on a
 * local SSD, and a few ms on a cloud volume.
 */
const slowSyncMs = 10;
const slowBytesPerS = 20e6;

export interface MeasureOptions {
  readonly mount: Mount | undefined;
  /** Available disk space. The measurement uses at most half of it. */
  readonly availableBytes: number;
  readonly signal: AbortSignal;
}

/** @throws {DiskError | NoSpaceError} */
export async function measureDisk(
  file: DiskFile,
  { mount, availableBytes, signal }: MeasureOptions,
): Promise<Finding[]> {
  const chunks = Math.min(chunksMax, Math.floor(availableBytes / 2 / chunkBytes));
  if (chunks === 0) return [];
  // Use random data, because some file systems compress what is written.
  const chunk = randomBytes(chunkBytes);
  const timeSyncs = async (count: number, bytes: number) => {
    const timesMs: number[] = [];
    const endMs = performance.now() + measureMaxMs;
    do {
      const beginMs = performance.now();
      await file.write([chunk.subarray(chunkBytes - bytes)], timesMs.length * bytes);
      await file.sync();
      timesMs.push(performance.now() - beginMs);
    } while (timesMs.length < count && performance.now() < endMs && !signal.aborted);
    return timesMs;
  };
  const largeMs = await timeSyncs(chunks, chunkBytes);
  const writesBefore = deviceWrites(mount);
  // Like the journal, these writes overwrite blocks that are already allocated.
  const smallMs = await timeSyncs(syncsMax, pageBytes);
  const writesAfter = deviceWrites(mount);
  const writes = writesBefore === undefined || writesAfter === undefined ? undefined : writesAfter - writesBefore;
  return [checkSyncs(smallMs.length, writes), checkSpeed(smallMs, largeMs)];
}

function checkSyncs(syncs: number, writes: number | undefined): Finding {
  const check = "syncs";
  if (writes === undefined) {
    const message = "The volume has no device that counts its writes, so it is not known whether syncs reach a disk";
    return {
      check,
      status: "unknown",
      message,
      hint: "Test durability with a power cut under load: see docs/reference/deploy-checklist.md",
    };
  }
  const measured = { syncs, deviceWrites: writes };
  // Each sync should cause a device write, since it writes a new page. Require only half as many writes as syncs,
  // because the kernel may merge some of them with the writes of other processes.
  if (writes < syncs / 2) {
    const message = `${syncs} syncs caused only ${writes} device writes: a power cut can lose acknowledged records`;
    const hint = "Remove whatever disables syncs, such as eatmydata, a system call filter or a setting of the sandbox";
    return { check, status: "problem", message, hint, measured };
  }
  const message = "Syncs reach the device. Only a power cut can show whether the device honours them";
  return { check, status: "ok", message, measured };
}

function checkSpeed(smallMs: readonly number[], largeMs: readonly number[]): Finding {
  const sorted = smallMs.toSorted((a, b) => a - b);
  const percentile = (share: number) => Number((sorted[Math.floor(share * (sorted.length - 1))] ?? 0).toFixed(2));
  const bytesPerS = Math.round((1000 * largeMs.length * chunkBytes) / largeMs.reduce((sum, ms) => sum + ms));
  const measured = { syncMedianMs: percentile(0.5), syncP99Ms: percentile(0.99), bytesPerS };
  const message =
    `A sync takes ${measured.syncMedianMs} ms (99th percentile: ${measured.syncP99Ms} ms), ` +
    `and synced writes reach ${formatBytes(bytesPerS)}/s`;
  const finding: Finding = { check: "disk-speed", status: "ok", message, measured };
  if (measured.syncMedianMs <= slowSyncMs && bytesPerS >= slowBytesPerS) return finding;
  const hint =
    `Each append waits for a sync. Use an SSD that syncs in less than ${slowSyncMs} ms and ` +
    `writes ${formatBytes(slowBytesPerS)}/s`;
  return { ...finding, status: "warning", hint };
}
