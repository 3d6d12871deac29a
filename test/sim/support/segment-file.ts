/**
 * Helpers that observe segments while they are written.
 * @module
 */
import assert from "node:assert/strict";
import { FileNode } from "../../../src/sim/storage/file-node.ts";
import { type Machine, type OpenProcess, segmentPath } from "./machine.ts";
import { calls } from "./scripted-disk.ts";

/** Size of a file as processes see it. */
export function sizeOf(machine: Machine, path: string): number {
  const file = machine.disk.find(path);
  assert.ok(file instanceof FileNode, `${path} does not exist`);
  return file.size;
}

/** Holds the syncs of the first segment, and waits until one is called. */
export async function holdFlush(machine: Machine, { disk }: OpenProcess) {
  const hold = disk.hold(calls("sync", segmentPath()));
  await machine.until("a flush is written", () => hold.held.length > 0);
  return hold;
}
