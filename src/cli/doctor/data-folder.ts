/**
 * Checks the data folder and its volume. The checks don't create the folder or change a file in it.
 * @module
 */

import * as fs from "node:fs";
import * as path from "node:path";
import { present } from "../../base/assert.ts";
import { formatBytes, formatCount } from "../../base/units.ts";
import type { DiskFile } from "../../host/disk.ts";
import { lockFolderToRead } from "../../host/folder-lock.ts";
import { systemHash } from "../../host/hash.ts";
import { memoryLimitBytes } from "../../host/memory-limit.ts";
import { mountOf } from "../../host/mounts.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { readOnlyDisk } from "../../host/read-only-disk.ts";
import { codeOf, diskFailure } from "../../host/system-errors.ts";
import { reserveBytesOf } from "../../log/disk/free-space-watch.ts";
import { checkNode, loadId } from "../../log/format/folder-id.ts";
import { rejectForeignFiles } from "../../log/recovery/ring-open.ts";
import { type LogSettings, logSettings } from "../../log/state/settings.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { defaultLimits } from "../../model/limits.ts";
import { enlargements, roomOf } from "../../model/stream-room.ts";
import { checkJournalFits, lackOfInodes } from "../../node/capacity.ts";
import { explainStart } from "../../node/start-checks.ts";
import type { NodeOptions } from "../../node.ts";
import { measureDisk } from "./disk-speed.ts";
import { type Finding, problemOf } from "./finding.ts";
import { checkFileSystem } from "./volume.ts";

/** With less space, the journal and a few segments would fill the volume. */
const availableMinBytes = 1e9;

/** A measurement would slow the node's appends, and the node's writes would distort it. */
const notMeasured: Finding = {
  check: "disk-speed",
  status: "unknown",
  message: "The disk is not measured while the node runs",
  hint: "Stop the node to measure it. A second node needs a folder and ports of its own",
};

interface FolderReport {
  readonly findings: Finding[];
  /** The id that the node will have. Undefined if it will be a random one. */
  readonly nodeId: string | undefined;
  /** A node has locked the folder. */
  readonly isRunning: boolean;
}

export async function checkDataFolder(node: NodeOptions, signal: AbortSignal): Promise<FolderReport> {
  const folder = path.resolve(node.dataFolder);
  const findings: Finding[] = [];
  let { nodeId } = node;
  let isRunning = false;
  try {
    const settings = logSettings(node.log);
    isRunning = await isLocked(folder);
    const ownerId = await checkContents(folder, nodeId);
    nodeId ??= ownerId;
    const existing = nearestExisting(folder);
    const file = isRunning ? undefined : await openUnnamedFile(existing);
    try {
      const state = ownerId === undefined ? "can become a data folder" : `is the data folder of node ${ownerId}`;
      findings.push({
        check: "data-folder",
        status: "ok",
        message: `${folder} ${state}${isRunning ? ", which is running" : ""}`,
      });
      const mount = mountOf(existing);
      const space = await checkSpace(existing, settings);
      findings.push(checkFileSystem(existing, mount), space.finding, ...(await checkCapacity(existing, node)));
      if (file === undefined) findings.push(notMeasured);
      else if (space.availableBytes > 0) {
        findings.push(...(await measureDisk(file, { mount, availableBytes: space.availableBytes, signal })));
      }
    } finally {
      await file?.close();
    }
  } catch (error) {
    findings.push(problemOf("data-folder", explainStart(error, folder)));
  }
  return { findings, nodeId, isRunning };
}

async function isLocked(folder: string): Promise<boolean> {
  if ((await readOnlyDisk().list(folder)) === undefined) return false;
  const lock = await lockFolderToRead(folder);
  await lock?.release();
  return lock === undefined;
}

/**
 * @returns The id of the node that owns the folder.
 * @throws {DataFolderError} A node would reject the folder.
 */
async function checkContents(folder: string, nodeId: string | undefined): Promise<string | undefined> {
  const disk = readOnlyDisk();
  const names = await disk.list(folder);
  if (names === undefined) return undefined;
  const id = await loadId(disk, folder, systemHash);
  if (id === undefined) await rejectForeignFiles(disk, folder);
  else if (nodeId !== undefined) checkNode(id, nodeId, folder);
  // A node that was once started as root leaves files that its regular user can't write.
  for (const name of ["lock", "journal", "groups"].filter((name) => names.includes(name))) {
    await fs.promises.access(path.join(folder, name), fs.constants.R_OK | fs.constants.W_OK).catch((error: unknown) => {
      throw diskFailure("Cannot write", path.join(folder, name), error);
    });
  }
  return id?.nodeId;
}

function nearestExisting(folder: string): string {
  try {
    return fs.realpathSync(folder);
  } catch (error) {
    if (codeOf(error) !== "ENOENT") throw diskFailure("Cannot open the folder", folder, error);
    if (fs.lstatSync(folder, { throwIfNoEntry: false })?.isSymbolicLink()) {
      throw new DataFolderError(
        `${folder} is a link to ${fs.readlinkSync(folder)}, which doesn't exist`,
        "Mount its volume, or correct the link",
      );
    }
    return nearestExisting(path.dirname(folder));
  }
}

/**
 * Tries the file operations that a node needs, and returns an open file for measuring the disk. The file is already
 * unlinked, so nothing is left behind if the command is killed.
 */
async function openUnnamedFile(parent: string): Promise<DiskFile> {
  const disk = nodeDisk();
  const folder = path.join(parent, `.tailrace-doctor-${crypto.randomUUID()}`);
  await fs.promises.mkdir(folder, 0o700).catch((error: unknown) => {
    throw diskFailure("Cannot create a folder in", parent, error);
  });
  try {
    await present(await disk.lock(folder), "the temporary folder is locked").release();
    await disk.syncFolder(folder);
    return present(await disk.open(path.join(folder, "test"), { create: true }), "the test file was not created");
  } finally {
    await disk.remove(folder);
  }
}

async function checkSpace(
  folder: string,
  settings: LogSettings,
): Promise<{ finding: Finding; availableBytes: number }> {
  const { freeBytes, totalBytes } = await nodeDisk().space(folder);
  const availableBytes = Math.max(Math.floor(freeBytes - reserveBytesOf(totalBytes, settings.freeSpaceReserve)), 0);
  const message = `Appends may use ${formatBytes(availableBytes)} of the volume's ${formatBytes(totalBytes)}`;
  const finding: Finding = { check: "free-space", status: "ok", message, measured: { availableBytes, totalBytes } };
  if (availableBytes >= availableMinBytes) return { finding, availableBytes };
  const status = availableBytes === 0 ? "problem" : "warning";
  return { finding: { ...finding, status, hint: "Free up space on the volume, or use a larger one" }, availableBytes };
}

/** Finds nothing if the volume and the memory suit `streams_max`. */
async function checkCapacity(folder: string, { limits, cluster, log = {} }: NodeOptions): Promise<Finding[]> {
  const check = "streams-max";
  const space = await nodeDisk().space(folder);
  const streamsMax = limits?.streamsMax ?? defaultLimits.streamsMax;
  const wanted = { streamsMax, isInCluster: cluster !== undefined, log };
  try {
    checkJournalFits(wanted, space);
  } catch (error) {
    return [problemOf(check, error)];
  }
  const lack = lackOfInodes(wanted, space);
  if (lack !== undefined) return [{ check, status: "warning", message: lack.why, hint: lack.todo }];
  const rows = { count: 0, catalogueBytes: 0 };
  const room = roomOf({ streamsMax, memoryBytes: memoryLimitBytes(), rows, availableInodes: space.totalInodes });
  if (room === undefined) return [];
  const message = `The node has ${room.scarce} for about ${formatCount(room.streams)} streams`;
  if (limits?.streamsMax === undefined) return [{ check, status: "ok", message }];
  return [{ check, status: "warning", message: `${message}, fewer than streams_max`, hint: enlargements[room.scarce] }];
}
