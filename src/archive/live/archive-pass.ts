/**
 * One pass of a stream's leader over its archive. Each step decides from the committed state and the local log, and
 * calls the store only if it has work to do. A step that fails doesn't keep the others from running.
 * @module
 */

import { type ArchiveList, endOf, type IsPast, objectsOf, type ReadPage, shortened } from "../../model/archive-list.ts";
import { hasLocalRetention } from "../../model/stream-settings.ts";
import type { Replica } from "../../replica/replica.ts";
import { RejectedError } from "../../replica/replica-errors.ts";
import type { SegmentSize } from "../../replica/types.ts";
import { isBaseExplained, type ListedStream, unarchivedBytesOf } from "../../stream/archived-log.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import { bytesOf, firstKept, offsetOf } from "../../stream/retention.ts";
import { ArchiveDamageError, lostBeforeBase } from "../../stream/stream-errors.ts";
import type { StreamFacts } from "../../wire/control-kinds.ts";
import { forgetStranded, listPieces, writeStrandedNotes } from "../stranded.ts";
import type { ArchiveReader } from "./archive-reader.ts";
import type { ArchiveContext } from "./context.ts";
import { relist } from "./relisting.ts";
import { basePositionOf, ensurePage, ensurePiece, upload } from "./upload.ts";

/** Work that only the leader can do. */
export type Work = () => Promise<void>;
/** Returns its work, or undefined if there is none now. */
export type Step = () => Promise<Work | undefined>;

/** An upload or an eviction ends with the segment that brings it to this size, so that other streams are not starved. */
const stepBytes = 64 << 20;
const verifiedAtOnce = 3;

export class ArchivePass {
  /** The earliest time at which a step that found no work will have some. */
  untilMicros = Number.POSITIVE_INFINITY;
  readonly #context: ArchiveContext;
  readonly #reader: ArchiveReader;
  readonly #stream: LocalStream;
  readonly #replica: Replica;

  constructor(context: ArchiveContext, reader: ArchiveReader, stream: LocalStream, replica: Replica) {
    this.#context = context;
    this.#reader = reader;
    this.#stream = stream;
    this.#replica = replica;
  }

  get steps(): readonly Step[] {
    const steps = [this.#seal, this.#restartList, this.#upload, this.#evict, this.#expire, this.#shorten];
    return steps.map((step) => step.bind(this));
  }

  /** Needs neither the store nor a leader. */
  async hasWork(): Promise<boolean> {
    for (const step of this.steps) if ((await step()) !== undefined) return true;
    return false;
  }

  /** Seals the active segment of a stream that is closed or slow. Smaller segments stay local. */
  async #seal(): Promise<Work | undefined> {
    const { settings } = this.#facts;
    const active = this.#replica.storage.segmentSizes().at(-1);
    const isLarge = active !== undefined && active.sizeBytes >= this.#context.sizes.sealedMinBytes;
    if (!isLarge || !hasLocalRetention(settings) || active.firstIndex >= this.#replica.commit.index) return undefined;
    const offset = Math.max(await this.#offsetOf(active), this.#stream.logStart);
    // rule no-records-no-seal: the new segment would be sealed next
    if (offset >= this.#replica.commit.offset) return undefined;
    const isDue = this.#stream.closed || (await this.#isOld(offset, settings.localRetentionAgeS));
    return isDue ? () => this.#stream.changes.seal() : undefined;
  }

  /**
   * Commits an empty list at the base: before the first upload, or after a trim has passed the end of the list. So every
   * object belongs to a stream with a list, and the sweep finds a bound for it.
   */
  async #restartList(): Promise<Work | undefined> {
    const { archive, logStart } = this.#facts;
    const { base } = this.#replica.storage;
    const end = archive && endOf(archive);
    const isObsolete = end && (end.index < base.index || (archive.first !== undefined && end.offset <= logStart));
    if (archive === undefined ? (await this.#uploadEnd(base)) === undefined : !isObsolete) return undefined;
    return async () => {
      // rule gap-stops-the-archive: the sweep would delete objects that may be the only copy of these records
      if (!isBaseExplained(this.#facts, base)) return await this.#closeGap();
      const start = end && end.index >= base.index ? end : await basePositionOf(this.#replica, end?.bytes ?? 0);
      if (start !== end && start.index !== base.index) return;
      // rule note-skipped-pieces: once they are below the list, they look like trimmed pieces of this log
      await this.#noteSkipped({ startIndex: end?.index ?? 0, endIndex: start.index });
      await this.#commit({ version: archive?.version ?? 0, start, entries: [], first: undefined });
    };
  }

  /** Lists the pieces up to the base again. @throws {ArchiveDamageError} Some are lost. */
  async #closeGap(): Promise<void> {
    const { archive, logStart } = this.#facts;
    const { id, name, log } = this.#stream;
    const baseOffset = this.#replica.storage.base.offset;
    // Without a list, clients have been told that the stream begins at the base.
    if (archive === undefined) throw lostBeforeBase(name, logStart, baseOffset, "the log has lost that list");
    // rule gap-is-listed-again
    const relisted = await relist(this.#context, log, this.#replica, archive);
    if (typeof relisted === "string") throw lostBeforeBase(name, endOf(archive).offset, baseOffset, relisted);
    await this.#commit(relisted.list);
    // The list has no effect if another leader has committed one meanwhile.
    if (this.#currentList?.version === archive.version + 1)
      await forgetStranded(this.#context.store, id, relisted.keys);
  }

  /** The log has never listed a piece in this range. So any piece there is stranded, unless this process has sent it. */
  async #noteSkipped({ startIndex, endIndex }: { startIndex: number; endIndex: number }): Promise<void> {
    if (startIndex >= endIndex) return;
    const { store, ownership, unlisted } = this.#context;
    const { id } = this.#stream;
    await ownership.checkReadable();
    const pieces = await listPieces(store, id, (piece) => piece.endIndex > startIndex && piece.startIndex < endIndex);
    const keys = pieces.map(({ key }) => key).filter((key) => !unlisted.get(this.#replica)?.has(key));
    if (keys.length > 0) await ownership.check();
    await writeStrandedNotes(store, id, { keys });
  }

  async #upload(): Promise<Work | undefined> {
    const list = this.#currentList;
    const endIndex = list && (await this.#uploadEnd(endOf(list)));
    if (list === undefined || endIndex === undefined) return undefined;
    return async () => {
      const { ownership, unlisted } = this.#context;
      await ownership.check();
      const keys = unlisted.get(this.#replica) ?? new Set();
      unlisted.set(this.#replica, keys);
      const longer = await upload(this.#context, this.#replica, list, endIndex, (key) => {
        // The release of a deleted log would lack this key.
        this.#stream.log.checkServed();
        keys.add(key);
      });
      await this.#commit(longer);
      unlisted.delete(this.#replica);
    };
  }

  /** The checkpoint up to which the next upload reaches. Undefined unless a sealed segment has a record to upload. */
  async #uploadEnd(start: { index: number; offset: number }): Promise<number | undefined> {
    if (!hasLocalRetention(this.#facts.settings)) return undefined;
    const { commit } = this.#replica;
    // A segment is sealed once the next checkpoint is committed.
    const segments = this.#replica.storage
      .segmentSizes()
      .filter(({ firstIndex }) => firstIndex >= start.index && firstIndex < commit.index);
    let bytes = 0;
    for (const [at, segment] of segments.entries()) {
      const isCandidate = at > 0 && (bytes >= stepBytes || at === segments.length - 1);
      const offset = isCandidate ? await this.#offsetOf(segment) : 0;
      // rule no-records-no-upload: the batch with the list may roll a segment, and an idle stream would never rest
      if (offset > Math.max(start.offset, this.#stream.logStart)) return segment.firstIndex;
      bytes += segment.sizeBytes;
    }
    return undefined;
  }

  async #evict(): Promise<Work | undefined> {
    const list = this.#currentList;
    const { localRetentionBytes, localRetentionAgeS } = this.#facts.settings;
    if (list?.first === undefined) return undefined;
    const segments = this.#replica.storage.segmentSizes();
    const bySize = localRetentionBytes === 0 ? 0 : firstKept(segments, localRetentionBytes);
    let count = 0;
    for (const next of segments.slice(1)) {
      if (next.firstIndex > endOf(list).index || bytesOf(segments.slice(0, count)) >= stepBytes) break;
      if (count >= bySize && !(await this.#isOld((await this.#offsetOf(next)) - 1, localRetentionAgeS))) break;
      count += 1;
    }
    const base = segments[count];
    if (count === 0 || base === undefined) return undefined;
    return async () => {
      await this.#context.ownership.check();
      // rule verify-before-eviction: a store may acknowledge an object, and then lose or corrupt it
      await this.#ensureStored(list, base.firstIndex);
      await this.#stream.changes.evict(base.firstIndex);
      this.#context.counts.evictedBytes += bytesOf(segments.slice(0, count));
    };
  }

  /** Verifies the store's copy of the kept pieces from the base up to `endIndex`, and of the pages that lead to them. */
  async #ensureStored(list: ArchiveList, endIndex: number): Promise<void> {
    const [context, replica] = [this.#context, this.#replica];
    const cached: ReadPage = (page) => this.#reader.page(this.#listed(list), page);
    const pieces = [];
    for await (const object of objectsOf(list, replica.storage.base.index, (page) =>
      ensurePage(context, replica, page, cached),
    )) {
      if (object.start.index >= endIndex) break;
      if (object.level === 0) pieces.push(object);
    }
    for (let at = 0; at < pieces.length; at += verifiedAtOnce) {
      const some = pieces.slice(at, at + verifiedAtOnce);
      await Promise.all(some.map((piece) => ensurePiece(context, replica, piece)));
    }
  }

  /** Applies `retention_bytes` and `retention_age_s` to the pieces below the base. Retention covers the local segments. */
  async #expire(): Promise<Work | undefined> {
    const list = this.#currentList;
    const { settings, logStart } = this.#facts;
    const baseOffset = this.#replica.storage.base.offset;
    if (list?.first === undefined || logStart >= baseOffset || logStart > list.first.offset) return undefined;
    const { retentionBytes, retentionAgeS } = settings;
    const nowMicros = this.#context.time.now()?.earliestMicros ?? 0;
    const keptUntil = (micros: number) =>
      retentionAgeS === 0
        ? Number.POSITIVE_INFINITY
        : this.#stream.log.retention.keptUntilMicros(micros, retentionAgeS);
    // rule count-bytes-once: segments that are both archived and local would count twice, and retention would keep less
    const endBytes = endOf(list).bytes + unarchivedBytesOf(this.#replica, list);
    const cutoffBytes = retentionBytes === 0 ? 0 : endBytes - retentionBytes;
    // The credit for an outage can shrink during the search. A page that was found kept must still have a kept piece.
    let keptIndex = Number.POSITIVE_INFINITY;
    const isKept: IsPast = ({ index, offset, bytes, appendTimeMicros }) => {
      if (offset > baseOffset || (bytes > cutoffBytes && keptUntil(appendTimeMicros) >= nowMicros))
        keptIndex = Math.min(keptIndex, index);
      return index >= keptIndex;
    };
    const { end } = list.first.piece;
    if (isKept(end)) {
      if (retentionAgeS > 0) this.#wakeAt(keptUntil(end.appendTimeMicros));
      return undefined;
    }
    if (this.#stream.log.isRetentionPaused) {
      // The end of the pause doesn't change the log, so nothing else would make the stream due.
      this.#wakeAt(0);
      return undefined;
    }
    return async () => {
      const kept = isKept(endOf(list)) ? await this.#reader.find(this.#listed(list), isKept) : undefined;
      if (!(await this.#stream.log.mayApplyRetention())) return;
      // The settings may have changed while a page was on its way, or in a batch that is not known to be committed.
      if (this.#stream.log.machine.isLatest(settings))
        await this.#stream.trim(kept?.start.offset ?? baseOffset, { bySystem: true, dropSnapshot: true });
    };
  }

  /** Drops the pieces that a trim has passed, which lets the sweep delete them. */
  async #shorten(): Promise<Work | undefined> {
    const list = this.#currentList;
    const { logStart: offset } = this.#facts;
    if (list?.first === undefined || offset <= list.first.offset || offset >= endOf(list).offset) return undefined;
    return async () => {
      const piece = await this.#reader.find(this.#listed(list), (end) => end.offset > offset);
      const request = { startOffset: offset, maxRecords: 1, maxBytes: 1, controlBatches: false };
      // A lost piece must not stop retention.
      const read = await this.#stream.read(request).catch((error: unknown) => {
        if (!(error instanceof ArchiveDamageError)) throw error;
      });
      const appendTimeMicros = read?.batches[0]?.batch.appendTimeMicros ?? piece.start.appendTimeMicros;
      await this.#commit(shortened(list, { piece, offset, appendTimeMicros }));
    };
  }

  /** @param list Has the version of the list from which it was derived. */
  #commit(list: ArchiveList): Promise<void> {
    return this.#stream.changes.recordArchived({ ...list, version: list.version + 1 });
  }

  /** Whether the record at `offset` has reached `ageS`. A record that has left the disk has reached any age. */
  async #isOld(offset: number, ageS: number): Promise<boolean> {
    if (ageS === 0) return false;
    const localOffset = Math.max(this.#replica.storage.base.offset, this.#stream.logStart);
    if (offset < localOffset) return true;
    const [micros, ageMicros] = [await this.#stream.log.times.of(offset), ageS * 1e6];
    const now = this.#context.time.now();
    // After a wrong clock, append times may stay in the future for months. An early eviction loses nothing.
    if (now && (micros + ageMicros <= now.earliestMicros || micros - ageMicros > now.latestMicros)) return true;
    this.#wakeAt(now ? micros + ageMicros : 0);
    return false;
  }

  #wakeAt(micros: number): void {
    this.untilMicros = Math.min(this.untilMicros, micros);
  }

  async #offsetOf(segment: SegmentSize): Promise<number> {
    const offset = await offsetOf(this.#replica, segment);
    if (offset === undefined) throw new RejectedError(`no segment begins at index ${segment.firstIndex} any more`);
    return offset;
  }

  #listed(list: ArchiveList): ListedStream {
    const { id, name } = this.#stream;
    return { id, name, list, baseIndex: this.#replica.storage.base.index };
  }

  /** The committed list, if it reaches the local log. */
  get #currentList(): ArchiveList | undefined {
    const { archive } = this.#facts;
    return archive && endOf(archive).index >= this.#replica.storage.base.index ? archive : undefined;
  }

  get #facts(): StreamFacts {
    return this.#stream.log.machine.facts;
  }
}
