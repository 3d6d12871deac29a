/**
 * A stream's whole log: the replica from its base on, and the archive before that.
 *
 * A trim and an eviction both move the base, and only the batches after the base tell which it was. A replica that
 * restarts from the leader's base lacks those batches for a while. Until it has them, it serves nothing below its base.
 * @module
 */

import {
  type ArchiveList,
  type ArchiveObject,
  type ArchivePage,
  endOf,
  type Gap,
  keptBytesOf,
  keptStartOf,
  objectsIn,
} from "../model/archive-list.ts";
import type { StoredBatch } from "../model/batch.ts";
import { hasLocalRetention } from "../model/stream-settings.ts";
import type { Replica } from "../replica/replica.ts";
import type { LogReadRequest } from "../replica/types.ts";
import type { StreamFacts } from "../wire/control-kinds.ts";
import { bytesOf } from "./retention.ts";
import { readSlices } from "./slices.ts";
import { belowLogStart, leftTheDisk, lostBeforeBase, noArchiveHere } from "./stream-errors.ts";
import type { ArchivedPart, PageRange, ReadRequest, ReadResult } from "./types.ts";

/** A stream with the list of its archived pieces. */
export interface ListedStream {
  readonly id: number;
  readonly name: string;
  readonly list: ArchiveList;
  /** The batches from this index on are on the disk. */
  readonly baseIndex: number;
}

/** The part of a `StreamLog` that this module uses. */
export interface HistoryLog {
  readonly name: string;
  readonly stored: { readonly id: number };
  readonly replica: Replica | undefined;
  readonly isCatalogue: boolean;
  readonly logStart: number;
  readonly highWatermark: number;
  readonly machine: { readonly facts: StreamFacts; readonly latestFacts: StreamFacts };
  readonly context: { readonly archive: ArchiveReads | undefined; readonly mayBeArchived: () => boolean };
  ready(): Promise<void>;
}

/** All methods throw `not_ready`, or `damaged`. */
export interface ArchiveReads {
  /** Like `Replica.read`, for a position before the end of the list. Returns batches of one piece. */
  read(stream: ListedStream, request: LogReadRequest): Promise<StoredBatch[]>;
  /** The position of the first listed record that was appended at or after `micros`. The list must have one. */
  findTime(stream: ListedStream, micros: number): Promise<{ index: number; offset: number }>;
  /** @param page An entry of the list, or of one of its pages. */
  page(stream: ListedStream, page: ArchiveObject): Promise<ArchivePage>;
  /** Lets the sweep delete the objects of a deleted log. Never rejects. */
  release(replica: Replica, list: ArchiveList): Promise<void>;
}

export class ArchivedLog {
  readonly #log: HistoryLog;
  readonly #replica: Replica;

  constructor(log: HistoryLog, replica: Replica) {
    this.#log = log;
    this.#replica = replica;
  }

  get commit(): Replica["commit"] {
    return this.#replica.commit;
  }

  /** Like `readSlices`. The control batches at an offset may begin in the piece before that of its record. */
  async slices(request: ReadRequest): Promise<ReadResult> {
    if (!request.controlBatches || request.startIndex !== undefined) return await readSlices(this, request);
    const baseIndex = this.#replica.storage.base.index;
    const result = await readSlices(this, { ...request, startIndex: await this.#archivedIndexAt(request) });
    return this.#replica.storage.base.index === baseIndex ? result : await this.slices(request);
  }

  /** The index of the first batch of a read. Undefined if a search by offset finds that batch. */
  async #archivedIndexAt({ startOffset, endOffset }: ReadRequest): Promise<number | undefined> {
    if (startOffset > this.#replica.storage.base.offset || startOffset === endOffset) return undefined;
    const list = this.#log.machine.facts.archive;
    if (startOffset <= this.#log.logStart) {
      const start = list?.first && keptStartOf(list);
      return start?.offset === startOffset ? start.index : undefined;
    }
    const [before] = await this.read({ from: { offset: startOffset - 1 }, belowIndex: this.commit.index, maxBytes: 1 });
    return before && (before.baseOffset + before.recordCount > startOffset ? before.index : before.index + 1);
  }

  async read(request: LogReadRequest): Promise<StoredBatch[]> {
    const replica = this.#replica;
    const { from } = request;
    const isLocal = () =>
      "index" in from ? from.index >= replica.storage.base.index : from.offset >= replica.storage.base.offset;
    if (isLocal()) {
      try {
        const batches = await replica.read(request);
        // rule read-again-after-eviction: a read from below the base silently starts at the base
        if (isLocal()) return batches;
      } catch (error) {
        if (isLocal()) throw error;
      }
    }
    const log = this.#log;
    await log.ready();
    const { name, logStart, highWatermark: nextOffset } = log;
    if ("offset" in from && from.offset < logStart) throw belowLogStart(name, from.offset, { logStart, nextOffset });
    const list = log.machine.facts.archive;
    const end = list?.first && endOf(list);
    if (list && end && ("index" in from ? from.index < end.index : from.offset < end.offset))
      return await this.#archive.read(this.#listed(list), request);
    checkBaseExplained(log);
    if (logStart < replica.storage.base.offset)
      throw lostBeforeBase(name, end?.offset ?? logStart, replica.storage.base.offset);
    return await this.read({ ...request, from: { index: replica.storage.base.index } });
  }

  async findTime(micros: number): Promise<{ index: number; offset: number }> {
    const [log, replica] = [this.#log, this.#replica];
    const { base } = replica.storage;
    const found = await replica.findTime(micros);
    await log.ready();
    if (replica.storage.base.index !== base.index) return await this.findTime(micros);
    // The record before the match is local, so no earlier record can match.
    if (found.offset > base.offset || log.logStart >= base.offset) return found;
    checkBaseExplained(log);
    const list = log.machine.facts.archive;
    if (list?.first === undefined || endOf(list).appendTimeMicros < micros)
      return isBaseExplained(log.machine.facts, base) ? found : { index: base.index, offset: log.logStart };
    if (micros <= list.first.appendTimeMicros) return { index: keptStartOf(list).index, offset: list.first.offset };
    return await this.#archive.findTime(this.#listed(list), micros);
  }

  /** Descends from the list, so that only a verified page of this stream is returned. Undefined if it is not kept. */
  async page({ startIndex, endIndex, level }: PageRange): Promise<ArchivePage | undefined> {
    const list = this.#log.machine.facts.archive;
    if (list === undefined || endIndex <= keptStartOf(list).index) return undefined;
    for (let page: ArchivePage = list; ;) {
      const found = objectsIn(page).find(({ start, end }) => start.index <= startIndex && endIndex <= end.index);
      if (found === undefined || found.level < level) return undefined;
      page = await this.#archive.page(this.#listed(list), found);
      if (found.level === level)
        return found.start.index === startIndex && found.end.index === endIndex ? page : undefined;
    }
  }

  #listed(list: ArchiveList): ListedStream {
    return { id: this.#log.stored.id, name: this.#log.name, list, baseIndex: this.#replica.storage.base.index };
  }

  get #archive(): ArchiveReads {
    const { archive } = this.#log.context;
    if (archive === undefined) throw noArchiveHere(this.#log.name);
    return archive;
  }
}

/** Whether the records below the base are all trimmed or archived. */
export function isBaseExplained({ logStart, archive }: StreamFacts, base: Replica["storage"]["base"]): boolean {
  return logStart >= base.offset || (archive !== undefined && endOf(archive).index >= base.index);
}

/** The records below a leader's base that are neither trimmed nor listed. */
export function gapOf({ replica, machine }: HistoryLog): Gap | undefined {
  const { archive, settings, logStart } = machine.facts;
  if (archive === undefined && !hasLocalRetention(settings)) return undefined;
  if (replica === undefined || isBaseExplained(machine.latestFacts, replica.storage.base)) return undefined;
  return {
    startOffset: Math.max(archive ? endOf(archive).offset : 0, logStart),
    endOffset: replica.storage.base.offset,
  };
}

/** For a base above the state machine's log start: whether the records below the base are gone. */
export function isBaseLogStart(log: HistoryLog): boolean {
  // rule base-may-be-an-eviction: otherwise consumers would skip the archived records for good
  if (!log.context.mayBeArchived() || log.isCatalogue) return true;
  return isGapFinal(log) && log.machine.latestFacts.archive === undefined;
}

/** @throws {HistoryUnknownError} This replica has not yet learned what became of the records below its base. */
export function checkBaseExplained(log: HistoryLog): void {
  const { replica } = log;
  if (replica === undefined || log.logStart >= replica.storage.base.offset) return;
  if (!isBaseExplained(log.machine.facts, replica.storage.base) && !isGapFinal(log))
    throw leftTheDisk(log.name, log.logStart);
}

/** If all committed batches don't explain the base, a repair or a restore has lost some. */
function isGapFinal({ replica, machine }: HistoryLog): boolean {
  const knowsAll = replica?.hasAllCommitted === true && replica.isLoaded;
  return knowsAll && !isBaseExplained(machine.latestFacts, replica.storage.base);
}

export function archivedPartOf({ replica, machine, logStart }: HistoryLog): ArchivedPart | undefined {
  const list = machine.facts.archive;
  if (list === undefined || replica === undefined) return undefined;
  return {
    bytes: keptBytesOf(list),
    endOffset: Math.max(endOf(list).offset, logStart),
    localStart: Math.max(replica.storage.base.offset, logStart),
    startIndex: keptStartOf(list).index,
    totalBytes: keptBytesOf(list) + unarchivedBytesOf(replica, list),
  };
}

/** Bytes of the local segments after the end of the list. */
export function unarchivedBytesOf(replica: Replica, list: ArchiveList): number {
  const { index } = endOf(list);
  return bytesOf(replica.storage.segmentSizes().filter(({ firstIndex }) => firstIndex >= index));
}
