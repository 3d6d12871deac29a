/**
 * Finds the snapshot that a fork inherits. A fork of a trimmed source can't do without it: the fork lacks the first
 * records too.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { BatchKind } from "../../../model/batch.ts";
import { limitExceeded, TailraceError } from "../../../model/errors.ts";
import type { Fork } from "../../../model/fork.ts";
import { limitName } from "../../../model/limits.ts";
import type { NewSnapshot } from "../../../model/snapshot.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { ReadRequest, ReadResult } from "../../../stream/types.ts";
import { controlKinds } from "../../../wire/control-kinds.ts";
import { GetSnapshotRequestSchema, type Stream as StreamMessage } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { readAnyBatch } from "./read-memory.ts";
import { getSnapshot } from "./snapshots.ts";

/** Soft limit on one read of the search for a replaced snapshot. */
const searchMaxBytes = 1 << 20;

type LogPlace = Pick<ReadRequest, "startOffset" | "startIndex">;

/** Rejects a fork before its copy begins. @param maxBytes The fork's limit on a batch. */
export function checkInheritance({ name, snapshot }: StreamMessage, fork: Fork, maxBytes: number): void {
  if (snapshot === undefined) return;
  if (snapshot.offset > fork.endOffset) {
    if (fork.startOffset > 0) throw belowSnapshot(name, fork);
  } else if (snapshot.sizeBytes > maxBytes) {
    const limit = { name: limitName("batchMaxBytes"), value: maxBytes, actual: Number(snapshot.sizeBytes) };
    const hint = "Give the fork a higher batch_max_bytes";
    throw limitExceeded(`Cannot copy the snapshot of stream "${name}"`, limit, hint, { stream: name });
  }
}

/**
 * Leaves the call with a reservation for the value.
 * @param described The source as it is now. It may have saved and trimmed since the fork began.
 */
export async function inheritedSnapshot(
  api: ApiContext,
  { source, described, fork }: { source: ServedStream; described: StreamMessage; fork: Fork },
  call: Call,
): Promise<NewSnapshot | undefined> {
  if (described.snapshot === undefined) return undefined;
  if (described.snapshot.offset <= fork.endOffset) {
    const request = create(GetSnapshotRequestSchema, { name: source.name, streamId: described.id, linearizable: true });
    const { snapshot, contentType, value } = await getSnapshot(api, request, call);
    if (snapshot === undefined) return undefined;
    if (snapshot.offset <= fork.endOffset) return { offset: Number(snapshot.offset), contentType, value };
  }
  if (fork.startOffset === 0) return undefined;
  const read = (from: LogPlace, maxBytes: number) => {
    const request = { ...from, maxBytes, controlBatches: true };
    return readAnyBatch(api, call, () => source.read(request), source.readPatienceMs(from.startOffset));
  };
  const place = await findReplaced((from) => read(from, searchMaxBytes), Number(described.logStart), fork);
  const batch = place && (await read(place, 1)).batches[0]?.batch;
  if (batch?.kind !== BatchKind.snapshot) throw belowSnapshot(source.name, fork);
  return controlKinds.snapshot.decode(batch.payload);
}

/**
 * Finds the batch of the last snapshot within the copy. It stays in the log until a trim passes it, so a source that
 * saves often can be forked without holding a value in memory throughout the copy.
 */
async function findReplaced(
  read: (from: LogPlace) => Promise<ReadResult>,
  logStart: number,
  fork: Fork,
): Promise<LogPlace | undefined> {
  let found: LogPlace | undefined;
  let minOffset = fork.startOffset + 1;
  for (let from: LogPlace = { startOffset: logStart }; ;) {
    const { batches } = await read(from);
    if (batches.length === 0) return found;
    for (const { batch, skip, take } of batches) {
      const isWhole = skip + take === batch.recordCount;
      from = { startOffset: batch.baseOffset + skip + take, startIndex: batch.index + (isWhole ? 1 : 0) };
      if (batch.kind !== BatchKind.snapshot) continue;
      const { offset } = controlKinds.snapshot.decode(batch.payload);
      if (offset > fork.endOffset) return found;
      if (offset < minOffset) continue;
      minOffset = offset;
      found = { startOffset: batch.baseOffset, startIndex: batch.index };
    }
  }
}

function belowSnapshot(name: string, { startOffset, endOffset, isAtEnd }: Fork): TailraceError {
  const words = {
    what: `Cannot fork stream "${name}" at offset ${endOffset}`,
    why: `its records below offset ${startOffset} are trimmed, and its snapshot includes records that the fork would lack`,
    todo: isAtEnd
      ? "Try again: the snapshot was saved during the copy"
      : "Fork at the snapshot's offset or a later one",
  };
  return new TailraceError("below_log_start", words, { stream: name, logStart: startOffset });
}
