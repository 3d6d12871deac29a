/**
 * Counts the requests of a node's first read in a stream of 1 TB. The list is complete, but only one piece exists.
 * @module
 */
import { NodeArchive } from "../../src/archive/live/node-archive.ts";
import { objectKeyOf, pageEntries, pageObjectOf } from "../../src/archive/objects.ts";
import { wholePieceBytes } from "../../src/archive/pieces.ts";
import type { Store } from "../../src/archive/store.ts";
import { present } from "../../src/base/assert.ts";
import { joinBytes } from "../../src/base/bytes.ts";
import { systemClock } from "../../src/host/clock.ts";
import { systemHash } from "../../src/host/hash.ts";
import { writeBatchHeader } from "../../src/log/format/batch-writer.ts";
import { batchHeader } from "../../src/log/format/format.ts";
import {
  type ArchiveList,
  type ArchivePosition,
  endOf,
  fullPageOf,
  noHash,
  withPage,
} from "../../src/model/archive-list.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { controlKinds } from "../../src/wire/control-kinds.ts";

const streamId = 7;
const pieceCount = Math.ceil(1e12 / wholePieceBytes);
/** Each piece has one batch with one record, so this is also its index, its offset and its time. */
const wanted = 100_000;

export async function coldRead(): Promise<{ byOffset: number; byTime: number; listBytes: number }> {
  const objects = new Map<string, Uint8Array>();
  const list = listOf(objects);
  const stream = { id: streamId, name: "large", list, baseIndex: pieceCount };
  const count = async (read: (archive: NodeArchive) => Promise<number | undefined>) => {
    let requests = 0;
    const get = async (key: string) => objects.get(key) ?? present(undefined, `${key} exists`);
    const counted: Pick<Store, "get"> = { get: (key) => get(key).finally(() => requests++) };
    const archive = new NodeArchive({
      store: counted as Store,
      clock: systemClock,
      time: { now: () => undefined },
      pause: async () => {},
      broken: (error) => console.error(error),
      notify: () => {},
      cacheBytes: 2 * wholePieceBytes,
      sweepIntervalMs: 0,
    });
    if ((await read(archive)) !== wanted) throw new Error("The cold read has found another record");
    return requests;
  };
  const request = { from: { offset: wanted }, belowIndex: pieceCount, maxBytes: 1 };
  const read = async (archive: NodeArchive, offset: number) =>
    (await archive.read(stream, { ...request, from: { offset } }))[0]?.baseOffset;
  return {
    byOffset: await count((archive) => read(archive, wanted)),
    byTime: await count(async (archive) => read(archive, (await archive.findTime(stream, wanted)).offset)),
    listBytes: controlKinds.archived.encode(list).length,
  };
}

function listOf(objects: Map<string, Uint8Array>): ArchiveList {
  const first = { start: positionAt(0), end: positionAt(1), level: 0, hash: noHash };
  let list: ArchiveList = {
    version: 1,
    start: first.start,
    entries: [],
    first: { piece: first, offset: 0, appendTimeMicros: 0 },
  };
  for (let index = 0; index < pieceCount; index++) {
    const end = index === wanted ? addPiece(objects, endOf(list)) : positionAt(index + 1);
    list = { ...list, entries: [...list.entries, { end, level: 0, hash: noHash }] };
    if ((index + 1) % pageEntries !== 0) continue;
    for (let page = fullPageOf(list, pageEntries); page; page = fullPageOf(list, pageEntries)) {
      const { object, bytes } = pageObjectOf(page);
      objects.set(objectKeyOf(streamId, object), bytes);
      list = withPage(list, object);
    }
  }
  return list;
}

function addPiece(objects: Map<string, Uint8Array>, start: ArchivePosition): ArchivePosition {
  const payload = new Uint8Array(wholePieceBytes - batchHeader.bytes);
  const bytes = joinBytes([new Uint8Array(batchHeader.bytes), payload]);
  const place = { index: wanted, baseOffset: wanted, appendTimeMicros: wanted, term: start.term };
  writeBatchHeader(
    bytes,
    payload,
    { kind: BatchKind.records, group: streamId, recordCount: 1, ...place },
    start.digest,
    systemHash,
    bytes,
  );
  const end = { ...positionAt(wanted + 1), digest: bytes.slice(batchHeader.digestAt, batchHeader.bytes) };
  objects.set(objectKeyOf(streamId, { start, end, level: 0, hash: noHash }), bytes);
  return end;
}

const noDigest = new Uint8Array(32);

function positionAt(index: number): ArchivePosition {
  const appendTimeMicros = Math.max(index - 1, 0);
  return { index, offset: index, term: 1, digest: noDigest, appendTimeMicros, bytes: index * wholePieceBytes };
}
