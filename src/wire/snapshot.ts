/**
 * The pointer to a snapshot, as checkpoints store it and as clients see it.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import type { SnapshotPointer } from "../model/snapshot.ts";
import { SnapshotPointerSchema, type SnapshotPointer as StoredPointer } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { type Snapshot as SnapshotMessage, SnapshotSchema } from "./gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { fromMicros } from "./timestamp.ts";

export function toStoredPointer(pointer: SnapshotPointer): StoredPointer {
  return create(SnapshotPointerSchema, {
    offset: fromPosition(pointer.offset),
    contentType: pointer.contentType,
    hash: pointer.hash,
    sizeBytes: fromPosition(pointer.sizeBytes),
    index: fromPosition(pointer.index),
    appendTimeUs: fromPosition(pointer.appendTimeMicros),
    previousOffset: fromPosition(pointer.previousOffset),
  });
}

export function fromStoredPointer(stored: StoredPointer): SnapshotPointer {
  return {
    offset: toPosition(stored.offset, "snapshot.offset"),
    contentType: stored.contentType,
    // A copy, because a view would retain the whole read buffer.
    hash: new Uint8Array(stored.hash),
    sizeBytes: toPosition(stored.sizeBytes, "snapshot.size_bytes"),
    index: toPosition(stored.index, "snapshot.index"),
    appendTimeMicros: toPosition(stored.appendTimeUs, "snapshot.append_time_us"),
    previousOffset: toPosition(stored.previousOffset, "snapshot.previous_offset"),
  };
}

export function snapshotMessage({ offset, sizeBytes, appendTimeMicros, hash }: SnapshotPointer): SnapshotMessage {
  const saved = fromMicros(appendTimeMicros);
  return create(SnapshotSchema, { offset: fromPosition(offset), sizeBytes: fromPosition(sizeBytes), saved, hash });
}
