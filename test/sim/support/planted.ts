/**
 * Plants data that only a broken disk, another replica or a bug would leave in a data folder.
 * @module
 */
import assert from "node:assert/strict";
import { systemHash } from "../../../src/host/hash.ts";
import { readId } from "../../../src/log/format/folder-id.ts";
import { FrameKind, frameHeader, RecordKind } from "../../../src/log/format/format.ts";
import { FrameReader } from "../../../src/log/format/frame-reader.ts";
import { FrameBuilder } from "../../../src/log/format/frame-writer.ts";
import type { StoredBatch } from "../../../src/model/batch.ts";
import { dataFolder, journal, type Machine, type OpenProcess, segmentPath } from "./machine.ts";

/** Flips a bit of a file on the disk. A second call restores it. */
export async function flip(machine: Machine, path: string, at: number): Promise<void> {
  const process = machine.disk.attach();
  const file = await process.open(path, { create: false });
  assert.ok(file, `${path} does not exist`);
  const byte = new Uint8Array(1);
  await file.read(byte, at);
  await file.write([byte.map((value) => value ^ 1)], at);
  await file.sync();
  process.kill();
}

/** Appends a forged frame with this batch to the journal. */
export async function plantBatch(machine: Machine, group: number, batch: StoredBatch): Promise<void> {
  const process = machine.disk.attach();
  const idFile = await process.open(`${dataFolder}/id`, { create: false });
  const file = await process.open(journal(0), { create: false });
  assert.ok(idFile && file);
  const idBytes = new Uint8Array(128);
  await idFile.read(idBytes, 0);
  const id = readId(idBytes, "id", systemHash);
  let newest: { number: number; incarnation: number; freed: number; files: number; end: number } | undefined;
  for await (const frame of new FrameReader(file, id, systemHash).frames()) {
    const end = frame.position + Math.ceil(frame.bytes.length / frameHeader.border) * frameHeader.border;
    newest = { ...frame, end };
  }
  assert.ok(newest, "the journal has no frame");
  const { number, incarnation, freed, files, end } = newest;
  const frame = new FrameBuilder(new Uint8Array(4 * frameHeader.border));
  const bytes = storedBytes(batch);
  frame.bytes.set(bytes, frame.add(RecordKind.batch, group, 1, bytes.length));
  const fields = { kind: FrameKind.frame, files, number: number + 1, incarnation, freed };
  await file.write([frame.finish({ ...fields, ...id }, systemHash)], end);
  await file.sync();
  process.kill();
}

/** Appends an intact batch to the first segment of group 1. */
export async function plantInSegment(machine: Machine, batch: StoredBatch | undefined): Promise<void> {
  const process = machine.disk.attach();
  const file = await process.open(segmentPath(), { create: false });
  assert.ok(file && batch);
  await file.write([storedBytes(batch)], await file.size());
  await file.sync();
  process.kill();
}

/** The stored bytes of a batch. */
export function storedBytes({ header, payload }: StoredBatch): Uint8Array {
  const bytes = new Uint8Array(header.length + payload.length);
  bytes.set(header);
  bytes.set(payload, header.length);
  return bytes;
}

/** Makes all further batches reuse the previous timestamp, so that equal appends produce equal bytes. */
export function stillClock({ clock }: OpenProcess): void {
  clock.wallOffsetMicros = -1e15;
}
