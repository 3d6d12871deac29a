/**
 * Checks, admits and reads the snapshots of one stream (`model/snapshot.ts`). `stream-changes.ts` appends them.
 * @module
 */

import { sameBytes } from "../base/bytes.ts";
import { endOf } from "../model/archive-list.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { limitExceeded, TailraceError } from "../model/errors.ts";
import { limitName } from "../model/limits.ts";
import type { NewSnapshot, Snapshot, SnapshotPointer, StoredSnapshot } from "../model/snapshot.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { unarchivedBytesOf } from "./archived-log.ts";
import { bytesOf } from "./retention.ts";
import { streamExpired } from "./stream-errors.ts";
import type { StreamLog } from "./stream-log.ts";
import type { Stream } from "./types.ts";

type Offsets = Pick<Stream, "name" | "logStart" | "highWatermark" | "snapshotPointer">;

const { verb } = controlKinds.snapshot.words;
export const tooLargeHint = "Compress the state, or store it elsewhere and save its URL";

/** @throws {TailraceError} `past_end`, `stale_snapshot` or `below_log_start`. */
export function checkSnapshotOffset(stream: Offsets, offset: number): void {
  const { name, logStart, highWatermark: nextOffset, snapshotPointer: current } = stream;
  const what = `Cannot ${verb} stream "${name}" at offset ${offset}`;
  const facts = { stream: name, logStart, nextOffset };
  if (offset > nextOffset) {
    const todo = "Give the offset after the last record that the state includes";
    throw new TailraceError("past_end", { what, why: `the next offset is ${nextOffset}`, todo }, facts);
  }
  if (current && offset < current.offset) {
    const whyWithoutView = "the stream has a later snapshot";
    const why = `${whyWithoutView}, at offset ${current.offset}`;
    const todo = "Keep that snapshot, or apply the newer records and save again";
    throw new TailraceError("stale_snapshot", { what, why, todo }, { ...facts, whyWithoutView });
  }
  if (offset <= logStart) {
    const whyWithoutView = "a snapshot needs the record before its offset";
    const why = `${whyWithoutView}, and the stream starts at offset ${logStart}`;
    const todo = `Save a state that includes the record at offset ${logStart}`;
    throw new TailraceError("below_log_start", { what, why, todo }, { ...facts, whyWithoutView });
  }
}

export function snapshotTooLarge(name: string, maxBytes: number, actual: number): TailraceError {
  const limit = { name: limitName("batchMaxBytes"), value: maxBytes, actual };
  return limitExceeded(`Cannot ${verb} stream "${name}"`, limit, tooLargeHint, { stream: name, field: "value" });
}

/** The offset at which a trim to `offset` stops, so that the snapshot stays valid. */
export function trimKeepingSnapshot({ name, snapshotPointer: snapshot }: Offsets, offset: number): number {
  if (snapshot === undefined) return offset;
  // rule trim-keeps-record-before-snapshot: only that record keeps the segment with the value
  if (offset <= snapshot.offset) return Math.min(offset, snapshot.offset - 1);
  const words = {
    what: `Cannot trim stream "${name}" to offset ${offset}`,
    why: `that would delete its snapshot, which is at offset ${snapshot.offset}`,
    todo: `Trim to offset ${snapshot.offset}, save a later snapshot first, or set drop_snapshot`,
  };
  const whyWithoutView = "that would delete its snapshot, which needs drop_snapshot";
  throw new TailraceError("trim_past_snapshot", words, { stream: name, whyWithoutView });
}

/** Runs `write` under the rules for an append of this size: its limit, quotas, the renewal and `stored_max_bytes`. */
export async function admitSnapshot<T>(log: StreamLog, snapshot: NewSnapshot, write: () => Promise<T>): Promise<T> {
  const bytes = snapshot.value.length;
  const { name, stored, machine } = log;
  const { quotas, renewals, usage } = log.context;
  if (bytes > machine.limits.batchMaxBytes) throw snapshotTooLarge(name, machine.limits.batchMaxBytes, bytes);
  await checkRetained(log, snapshot);
  return await quotas.admit(stored.id, bytes, async (overQuota) => {
    if (overQuota) throw snapshotOverQuota(name, overQuota);
    if (log.hasExpired) throw streamExpired(name);
    if (stored.lifetime)
      await new Promise<void>((proceed, fail) => renewals.admit(stored.id, { stream: name, proceed, fail }));
    usage.check(bytes, verb, name);
    usage.reserve(bytes);
    try {
      return await write();
    } finally {
      usage.release(bytes, undefined);
    }
  });
}

/**
 * Retention counts the bytes of snapshots, so a save could push out its own last record, and end with it. Half of
 * `retention_bytes` stays free for a checkpoint, and for the records until the next save.
 */
async function checkRetained(log: StreamLog, { offset, value }: NewSnapshot): Promise<void> {
  const { retentionBytes } = log.machine.facts.settings;
  if (retentionBytes === 0) return;
  // A fork can't choose a later offset, so only the value counts.
  const laterBytes = log.isDraft ? 0 : await bytesAfterSegmentOf(log, offset - 1);
  if (value.length + laterBytes <= retentionBytes / 2) return;
  const whyWithoutView = "the value and the data after that offset exceed half of retention_bytes";
  const words = {
    what: `Cannot ${verb} stream "${log.name}" at offset ${offset}`,
    why: `${whyWithoutView} (${value.length} + ${laterBytes} of ${retentionBytes}), so retention would soon delete it`,
    todo: "Save a smaller state or one with newer records, or raise the stream's retention_bytes",
  };
  const limit = { name: "retention_bytes", value: retentionBytes };
  throw new TailraceError("limit", words, { stream: log.name, limit, whyWithoutView });
}

/** For an archived record, counts from the end of its entry in the list, because a save never waits for the archive. */
async function bytesAfterSegmentOf(log: StreamLog, offset: number): Promise<number> {
  const replica = log.ensureReplica();
  const { archive } = log.machine.facts;
  const entry = archive?.entries.find(({ end }) => end.offset > offset);
  if (archive && entry && offset < replica.storage.base.offset)
    return endOf(archive).bytes - entry.end.bytes + unarchivedBytesOf(replica, archive);
  const index = await log.unlessDeleted(replica.baseIndexFor(offset));
  return bytesOf(replica.storage.segmentSizes().filter(({ firstIndex }) => firstIndex > index));
}

/** The usual hint is to empty the stream, which would lose its state. */
function snapshotOverQuota(name: string, { reason, why, facts }: TailraceError): TailraceError {
  const todo =
    "Trim to the offset of the current snapshot, delete other streams there, or ask an administrator of the cluster to raise the quota";
  return new TailraceError(reason, { what: `Cannot ${verb} stream "${name}"`, why, todo }, facts);
}

/** Whether the pointer's batch is on the disk, and has this content. A repair may have lost it. */
export async function isStored(log: StreamLog, pointer: SnapshotPointer, snapshot: StoredSnapshot): Promise<boolean> {
  const { replica } = log;
  const { index } = pointer;
  if (replica === undefined || index < replica.storage.base.index || !isSame(pointer, snapshot)) return false;
  const [batch] = await log.unlessDeleted(replica.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 }));
  return valueIn(batch, pointer) !== undefined;
}

export async function readSnapshot(stream: Stream & { readonly log: StreamLog }): Promise<Snapshot | undefined> {
  for (;;) {
    await stream.ready();
    // The unreadable part of the log may have the latest snapshot.
    if (stream.log.replica?.loadError) throw stream.log.replica.loadError;
    const pointer = stream.snapshotPointer;
    if (pointer === undefined) return undefined;
    try {
      const [batch] = await stream.readLog({ startIndex: pointer.index, endIndex: pointer.index + 1, maxBytes: 1 });
      const value = valueIn(batch, pointer);
      if (value !== undefined && pointer.offset > stream.logStart) return { ...pointer, value };
    } catch (error) {
      if (!(error instanceof TailraceError && error.reason === "below_log_start")) throw error;
    }
    // A trim may have overtaken the read. The stream then has a later snapshot, or none.
    await stream.ready();
    if (stream.snapshotPointer?.index === pointer.index) throw snapshotLost(stream.name, pointer);
  }
}

function valueIn(batch: StoredBatch | undefined, pointer: SnapshotPointer): Uint8Array | undefined {
  const stored = batch?.kind === BatchKind.snapshot ? controlKinds.snapshot.decode(batch.payload) : undefined;
  return stored && isSame(pointer, stored) ? stored.value : undefined;
}

function isSame(pointer: SnapshotPointer, { offset, contentType, hash }: StoredSnapshot): boolean {
  return pointer.offset === offset && pointer.contentType === contentType && sameBytes(pointer.hash, hash);
}

function snapshotLost(name: string, { offset, index }: SnapshotPointer): TailraceError {
  const words = {
    what: `Cannot read the snapshot of stream "${name}"`,
    why: `the log has lost batch ${index}, which had its value`,
    todo: `Save a snapshot at offset ${offset} or a later one, or restore a backup`,
  };
  return new TailraceError("damaged", words, { stream: name });
}
