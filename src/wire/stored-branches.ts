/**
 * The branches of all streams in a checkpoint of `_meta`. A restore gives every stream a branch, and must not fail
 * because the catalogue is full. So branches are stored beside the entries, and get coarser if those leave no room.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { varintBytes, writeVarint } from "../base/varint.ts";
import type { Branch } from "../model/branch.ts";
import { FieldReader } from "./field-reader.ts";
import { type CatalogueBranches, CatalogueBranchesSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import type { StoredStream } from "./stored-stream.ts";

/** @param roomBytes The room for the offsets and times. The two bitmaps are stored in any case. */
export function encodeBranches(streams: readonly StoredStream[], roomBytes: number): CatalogueBranches {
  const sorted = streams.toSorted((a, b) => a.id - b.id);
  const branched = bitmapOf(sorted.map(({ branches }) => branches !== undefined));
  const paused = bitmapOf(sorted.map(({ isRetentionPaused }) => isRetentionPaused === true));
  const indexes = new Map<number, number>();
  const numbers: number[] = [];
  for (const { branches } of sorted) {
    if (branches === undefined) continue;
    numbers.push(branches.length);
    for (const { offset, micros } of branches) {
      const index = indexes.get(micros) ?? indexes.size;
      indexes.set(micros, index);
      numbers.push(offset, index);
    }
  }
  const times = [...indexes.keys()];
  const lists = new Uint8Array(bytesOf(numbers));
  if (lists.length + bytesOf(times) > roomBytes) {
    const latest = times.reduce((a, b) => Math.max(a, b));
    return create(CatalogueBranchesSchema, { branched, paused, timesUs: [fromPosition(latest)] });
  }
  numbers.reduce((at, number) => writeVarint(number, lists, at), 0);
  return create(CatalogueBranchesSchema, { branched, paused, timesUs: times.map(fromPosition), lists });
}

/** Adds the branches to the entries of their checkpoint. Throws on invalid bytes. */
export function decodeBranches(streams: readonly StoredStream[], message: CatalogueBranches): StoredStream[] {
  const { branched, paused, timesUs, lists } = message;
  const reader = new FieldReader(lists);
  const timeAt = (index: number) => {
    const time = timesUs[index];
    if (time === undefined) throw new RangeError(`a branch refers to time ${index} of ${timesUs.length}`);
    return toPosition(time, "branches.times_us");
  };
  const coarse = lists.length === 0 ? [{ offset: 0, micros: timeAt(0) }] : undefined;
  const readBranch = (): Branch => ({ offset: reader.number(), micros: timeAt(reader.number()) });
  return streams
    .toSorted((a, b) => a.id - b.id)
    .map((stream, at) => {
      if (!hasBit(branched, at)) return stream;
      const branches = coarse ?? Array.from({ length: reader.number() }, readBranch);
      return hasBit(paused, at) ? { ...stream, branches, isRetentionPaused: true } : { ...stream, branches };
    });
}

function bitmapOf(bits: readonly boolean[]): Uint8Array {
  const bitmap = new Uint8Array(Math.ceil((bits.lastIndexOf(true) + 1) / 8));
  for (const [at, isSet] of bits.entries()) if (isSet) bitmap[at >> 3] = (bitmap[at >> 3] ?? 0) | (1 << (at & 7));
  return bitmap;
}

function hasBit(bitmap: Uint8Array, at: number): boolean {
  return ((bitmap[at >> 3] ?? 0) & (1 << (at & 7))) !== 0;
}

function bytesOf(numbers: readonly number[]): number {
  return numbers.reduce((bytes, number) => bytes + varintBytes(number), 0);
}
