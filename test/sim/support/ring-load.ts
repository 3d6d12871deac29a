/**
 * Helpers that fill the journal and inspect its files.
 * @module
 */
import assert from "node:assert/strict";
import { frameHeader } from "../../../src/log/format/format.ts";
import type { DataFolder, GroupLog } from "../../../src/log/state/types.ts";
import { FileNode } from "../../../src/sim/storage/file-node.ts";
import { append, dataFolder, type Machine, syncedFrame } from "./machine.ts";
import type { DiskCall, ScriptedDisk } from "./scripted-disk.ts";

/** Size of an append whose frame takes exactly 4 KiB. */
export const oneBorder = 3000;

/**
 * Appends to a group until this many frames are written. `acknowledged` collects the labels as they are acknowledged.
 */
export function busy(log: GroupLog, frames: number): { acknowledged: string[]; done: Promise<void> } {
  const acknowledged: string[] = [];
  const appendOn = async () => {
    for (let i = 0; i < frames; i++) {
      await append(log, `busy ${log.group} ${i}`, oneBorder);
      acknowledged.push(`busy ${log.group} ${i}`);
    }
  };
  return { acknowledged, done: appendOn() };
}

/** Writes this many frames without any batches. */
export async function fill(log: GroupLog, frames: number): Promise<void> {
  const { term } = log.vote;
  for (let i = 1; i <= frames; i++) await log.save({ vote: { term: term + i } });
}

/** The log of a group that must exist. */
export function groupLog(folder: DataFolder, group: number): GroupLog {
  const log = folder.log(group);
  assert.ok(log, `group ${group} is gone`);
  return log;
}

/** Bytes of a file as processes see them. */
export function bytesOf(machine: Machine, path: string, at: number, length: number): Uint8Array {
  const file = machine.disk.find(path);
  assert.ok(file instanceof FileNode);
  const bytes = new Uint8Array(length);
  file.read(bytes, at);
  return bytes;
}

/** Fails if the journal is written during another of its writes or syncs, or if acknowledged data is overwritten. */
export function watchJournal(disk: ScriptedDisk, fileBytes: number): void {
  const ends = new Map<string, number>();
  const isJournal = ({ path }: DiskCall) => path.startsWith(`${dataFolder}/journal/`) && path !== syncedFrame;
  disk.hold((call) => {
    if (!isJournal(call) || call.name !== "write" || call.bytes === fileBytes) return false;
    const others = disk.inProgress.filter((other) => other !== call && isJournal(other) && other.name !== "read");
    assert.deepEqual(others, [], `a frame is written to ${call.path} before the one before it is synced`);
    assert.equal(call.at % frameHeader.border, 0);
    assert.ok(call.at + call.bytes <= fileBytes, "a frame spans files");
    assert.ok(call.at === 0 || call.at >= (ends.get(call.path) ?? 0), "a frame is written over another");
    ends.set(call.path, call.at + call.bytes);
    return false;
  });
}
