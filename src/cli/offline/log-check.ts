/**
 * Looks at one log as a start would, and further: all of its batches from the base on, not only those above its mark.
 * - Below the mark every batch must follow the one before it. Where one does not, the rest is looked at for all that, to
 *   tell what is lost from what is whole behind it.
 * - Above it the first that does not follow ends the segments, which is what a crash leaves.
 * - Then come the batches that only the journal has.
 * @module
 */
import { type BatchHeader, BatchKind } from "../../base/batch.ts";
import { sameBytes } from "../../base/bytes.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { ChainReader, type NextBatch, type OpenSegment, whyNotAfter } from "../../log/batch-chain.ts";
import { batchBytes, whyMisnamed } from "../../log/batch-reader.ts";
import { findBatch, proofOfCorruption } from "../../log/corruption-search.ts";
import type { SegmentPosition } from "../../log/group-state.ts";
import { firstHeader, type SegmentFile } from "../../log/segment-files.ts";
import { SegmentIndex } from "../../log/segment-index.ts";
import { positionAfter } from "../../log/stored-batch.ts";
import type { LogPosition } from "../../log/types.ts";
import type { Finding } from "./finding.ts";
import { findingOfIndex } from "./index-check.ts";
import type { KnownLog } from "./known-log.ts";
import { type BatchVisitor, type Excess, LogFindings } from "./log-findings.ts";
import { asSegmentFile, type PlacedFile, type SegmentPlaces, segmentPath } from "./segment-places.ts";

/** Dependencies of a check. */
export interface CheckContext extends BatchVisitor {
  readonly disk: DiskReads;
  readonly hash: Hash;
  /** The data folder, absolute. */
  readonly path: string;
  /** The last stop was clean: nothing beyond marks counts. */
  readonly isClean: boolean;
  readonly places: SegmentPlaces;
}

/** A segment that was looked at. */
export interface CheckedSegment {
  readonly firstIndex: number;
  readonly sizeBytes: number;
  /** Path within the data folder; after a restore it may be another segment's. */
  readonly file: string;
}

/** The result of a log's check. */
export interface CheckedLog {
  readonly known: KnownLog;
  readonly findings: readonly Finding[];
  /** Valid batches, before and after corruption. */
  readonly batches: number;
  readonly records: number;
  readonly bytes: number;
  /** Of those, batches that only the journal has. */
  readonly tailBatches: number;
  readonly segments: readonly CheckedSegment[];
  /** Where what is whole from the base on ends; `undefined`: its first batch is lost. */
  readonly end: LogPosition | undefined;
  /** The same in its segments: the end of the batches below `end` there; `undefined`: none of them is in a segment. */
  readonly inSegments: SegmentPosition | undefined;
  /** Where it ended before anything was lost, as far as mark, segments and journal tell. */
  readonly knownEnd: { readonly index: number; readonly offset: number };
  readonly excess: readonly Excess[];
}

/** @throws {DataFolderError} Something was written by a newer version. */
export async function checkLog(known: KnownLog, context: CheckContext): Promise<CheckedLog> {
  return await new LogCheck(known, context).run();
}

class LogCheck {
  readonly #known: KnownLog;
  readonly #context: CheckContext;
  readonly #segments: { firstIndex: number; sizeBytes: number; file: string }[] = [];
  readonly #found: LogFindings;
  readonly #files: ReadonlyMap<number, PlacedFile>;
  /** The same files, for `proofOfCorruption`. */
  readonly #segmentFiles: readonly SegmentFile[];
  #wholeInSegments: SegmentPosition | undefined;
  #tailBatches = 0;
  /** Something that was synced above the mark is corrupt, so that no later gap is below it. */
  #isCorruptAboveMark = false;

  constructor(known: KnownLog, context: CheckContext) {
    const { base } = known;
    this.#known = known;
    this.#context = context;
    this.#files = context.places.segmentsOf(known);
    this.#segmentFiles = [...this.#files].map(([firstIndex, file]) => asSegmentFile(firstIndex, file));
    const start = { index: base.index, offset: base.offset, appendTimeMicros: 0, term: 0 };
    // The first checkpoint says what came before it; before batch 0 nothing did.
    const digest = base.index === 0 ? new Uint8Array(32) : undefined;
    this.#found = new LogFindings(known.group, { ...start, digest }, context);
  }

  async run(): Promise<CheckedLog> {
    let next: number | undefined = this.#known.base.index;
    while (next !== undefined) next = await this.#segment(next);
    await this.#tail();
    this.#found.closeGap(this.#known.flushed.end);
    const { all, counts, wholeEnd, excess, end } = this.#found;
    return {
      ...{ known: this.#known, findings: all, ...counts, tailBatches: this.#tailBatches, segments: this.#segments },
      ...{ end: wholeEnd, inSegments: this.#wholeInSegments, excess },
      knownEnd: { index: end.index, offset: end.offset },
    };
  }

  /** Looks at the segment that begins at `first`; gives the next one's first index, `undefined`: segments end. */
  async #segment(first: number): Promise<number | undefined> {
    const { disk, path, hash } = this.#context;
    const { group } = this.#known;
    const ownName = segmentPath(this.#known, first);
    const placed = this.#files.get(first);
    const name = placed?.file ?? ownName;
    const file = await disk.open(`${path}/${name}`, { create: false });
    if (!file) {
      if (this.#isAboveMark) return undefined;
      this.#found.damage(name, 0, "the file is missing");
      return this.#fileAfter(first);
    }
    try {
      const sizeBytes = await file.size();
      const journaled = async (index: number) =>
        (await this.#known.journaled.at(index)).map(({ batch }) => batch.digest);
      const index = new SegmentIndex();
      const segment = { file, group, firstIndex: first, sizeBytes, hash, journaled, name, index };
      if (placed && name !== ownName && this.#isAboveMark && !(await this.#continuesIn(segment, placed)))
        return undefined;
      const next = await this.#batches(segment);
      const finding = await findingOfIndex(this.#context, { name: ownName, group, first, sizeBytes }, index);
      if (finding) this.#found.all.push(finding);
      return next;
    } finally {
      await file.close();
    }
  }

  async #batches(segment: CheckedFile): Promise<number | undefined> {
    const { hash, isClean } = this.#context;
    const { file, name, firstIndex: first, sizeBytes, index } = segment;
    const { flushed, group, isCutOpen } = this.#known;
    const misnamed = whyMisnamed(await firstHeader(file), { group, firstIndex: first }, hash);
    if (misnamed !== undefined && this.#isAboveMark) return undefined;
    const reader = new ChainReader(segment);
    const listed = { firstIndex: first, sizeBytes: 0, file: name };
    this.#segments.push(listed);
    if (misnamed !== undefined) {
      this.#found.damage(name, 0, `the file ${misnamed}`);
      return this.#fileAfter(first);
    }
    for (let position = 0; ; ) {
      if (this.#found.end.index === flushed.end.index && flushed.segment === first) this.#checkMark(name, position);
      if (position >= sizeBytes) return await this.#ended(segment);
      if (this.#isAboveMark && (isClean || isCutOpen)) {
        const what = `${sizeBytes - position} bytes behind the end of the log, which are ignored`;
        this.#found.note(isCutOpen ? "crash" : "note", name, position, what);
        return undefined;
      }
      const next = await this.#next(reader, position);
      if (next.batch) {
        const { batch } = next;
        const { baseOffset, appendTimeMicros } = batch;
        const isControl = batch.kind !== BatchKind.records;
        index.add({ baseOffset, index: batch.index, appendTimeMicros, position, isControl });
        this.#found.take(batch, name, position);
        position += batchBytes(batch);
        listed.sizeBytes = position;
        if (this.#found.isWhole) {
          this.#wholeInSegments = {
            end: positionAfter(batch),
            segment: first,
            position,
            commitIndex: flushed.commitIndex,
          };
        }
        continue;
      }
      let limit = first === flushed.segment ? Math.min(flushed.position, sizeBytes) : sizeBytes;
      if (this.#isAboveMark) {
        if (!(await this.#wasSynced(segment, position))) return this.#torn(segment, position, next.why);
        this.#isCorruptAboveMark = true;
        limit = sizeBytes;
      }
      this.#found.damage(name, position, next.why);
      const on = await this.#placeBehind(segment, { position, limit }, next.header);
      if (on === undefined) return this.#isCorruptAboveMark ? this.#laterFile(first) : this.#fileAfter(first);
      position = on;
    }
  }

  /** Whether the log goes on above its mark in a file that is in another one's place: any other one was never its end. */
  async #continuesIn(segment: CheckedFile, { named }: PlacedFile): Promise<boolean> {
    if (this.#context.isClean || this.#known.isCutOpen || named === undefined) return false;
    return (await this.#next(new ChainReader(segment), 0)).batch !== undefined;
  }

  /** Reads the next batch as recovery does, and also checks the offset at which the log starts. */
  async #next(reader: ChainReader, position: number): Promise<NextBatch> {
    const next = await reader.next(position, this.#found.end, this.#isAboveMark);
    const { batch } = next;
    const { base } = this.#known;
    if (batch?.index !== base.index || batch.baseOffset === base.offset) return next;
    const why = `the log starts at offset ${batch.baseOffset}, but the journal says ${base.offset}`;
    return { batch: undefined, why, header: batch };
  }

  /** All bytes of a segment were looked at. */
  async #ended(segment: CheckedFile): Promise<number | undefined> {
    const { name, firstIndex: first, sizeBytes } = segment;
    const { flushed } = this.#known;
    if (this.#isAboveMark) {
      if (await this.#wasSynced(segment, sizeBytes)) {
        this.#isCorruptAboveMark = true;
        this.#found.damage(name, sizeBytes, "the file ends here, but a later segment exists");
        return this.#laterFile(first);
      }
      if (this.#found.end.index > first) return this.#found.end.index;
      const what = "an empty segment: nothing was written to it";
      this.#found.note("crash", name, 0, what);
      return undefined;
    }
    if (this.#isCorruptAboveMark) return this.#laterFile(first);
    if (first === flushed.segment) {
      this.#found.damage(name, sizeBytes, `the file ends here, but ${flushed.position} bytes were synced`);
      return this.#fileAfter(first);
    }
    if (this.#found.end.index > first && this.#found.end.digest) return this.#found.end.index;
    if (this.#found.isInGap) return this.#fileAfter(first);
    this.#found.damage(name, 0, "the file is empty");
    return this.#fileAfter(first);
  }

  /** Whether bytes at `position`, above the flushed position, are known to have been synced. */
  async #wasSynced(segment: CheckedFile, position: number): Promise<boolean> {
    return (await proofOfCorruption(segment, { end: this.#found.end, position }, this.#segmentFiles)) !== undefined;
  }

  /** Above the mark the first batch that does not follow ends the file; gives the first index of the next one. */
  #torn({ name, firstIndex: first, sizeBytes }: CheckedFile, position: number, why: string): number | undefined {
    const what = `${sizeBytes - position} bytes of an interrupted write: ${why}`;
    this.#found.note("crash", name, position, what);
    return this.#found.end.index > first ? this.#found.end.index : undefined;
  }

  /** Where something whole goes on behind a bad place; `undefined`: nowhere below `limit` in this file. */
  async #placeBehind(
    segment: CheckedFile,
    { position, limit }: { position: number; limit: number },
    header: BatchHeader | undefined,
  ): Promise<number | undefined> {
    const end = this.#found.end;
    if (header && header.index === end.index && header.baseOffset === end.offset && header.term >= end.term) {
      const next = position + batchBytes(header);
      if (next <= limit) {
        // Its header is whole: the next one is at its place, and the digest that it must follow is known.
        this.#found.end = positionAfter(header);
        return next;
      }
    }
    const found = await findBatch({ ...segment, sizeBytes: limit }, { end, position }, position + 1);
    if (found !== undefined) this.#found.end = { ...end, digest: undefined };
    return found;
  }

  /** The segment to go on with when the one that begins at `first` has no more; what the mark tells ends the gap. */
  #fileAfter(first: number): number | undefined {
    const { flushed } = this.#known;
    const next = [...this.#files.keys()].find((index) => {
      return index > first && index >= this.#found.end.index && index <= flushed.segment;
    });
    if (next !== undefined) {
      // Where the next file is the one that follows, what is bad may stand behind the last batch only.
      if (next !== this.#found.end.index) this.#found.end = { ...this.#found.end, digest: undefined };
      return next;
    }
    this.#found.closeGap(flushed.end);
    this.#found.end = flushed.end;
    return this.#files.has(flushed.end.index) ? flushed.end.index : undefined;
  }

  /** The segment to go on with in a gap above the mark. */
  #laterFile(first: number): number | undefined {
    const { end } = this.#found;
    const next = [...this.#files.keys()].find((index) => index > first && index >= end.index);
    if (next === undefined) this.#found.forgetGap();
    else if (next !== end.index) this.#found.end = { ...end, digest: undefined };
    return next;
  }

  /** The batches that only the journal has. */
  async #tail(): Promise<void> {
    const { journaled, group } = this.#known;
    while (this.#found.end.index < journaled.endIndex) {
      const there = await journaled.at(this.#found.end.index);
      const whys = there.map(({ batch }) => whyNotAfter(this.#found.end, batch, this.#context.hash));
      const next = there.find((_, i) => whys[i] === undefined);
      if (next) {
        this.#found.take(next.batch, next.file, next.position);
        this.#tailBatches += 1;
        continue;
      }
      const [first] = there;
      const why = first
        ? (whys[0] ?? "")
        : `batch ${this.#found.end.index} is missing: neither a segment nor the journal has it`;
      this.#found.damage(first?.file ?? "journal", first?.position ?? 0, why);
      await this.#skipTo(first ? this.#found.end.index + 1 : this.#found.end.index, group);
    }
  }

  /** Goes on with the first batch from `index` on that the journal has. */
  async #skipTo(index: number, group: number): Promise<void> {
    const { journaled } = this.#known;
    for (let next = index; next < journaled.endIndex; next++) {
      const [found] = await journaled.at(next);
      if (!found || found.batch.group !== group) continue;
      this.#found.end = { ...this.#found.end, index: next, digest: undefined };
      return;
    }
    this.#found.end = { ...this.#found.end, index: journaled.endIndex, digest: undefined };
  }

  #checkMark(file: string, position: number): void {
    const { flushed } = this.#known;
    const { end } = flushed;
    if (this.#found.isInGap) {
      if (position !== flushed.position) return;
      this.#found.closeGap(end);
      this.#found.end = end;
      return;
    }
    if (end.index === this.#known.base.index) return;
    const { digest, offset, term, appendTimeMicros } = this.#found.end;
    const isSame = digest !== undefined && sameBytes(digest, end.digest);
    if (isSame && position === flushed.position && offset === end.offset && term === end.term) {
      if (appendTimeMicros === end.appendTimeMicros) return;
    }
    this.#found.damage(file, position, `the batches below ${end.index} don't match the journal's flushed position`);
    this.#found.forgetGap();
  }

  get #isAboveMark(): boolean {
    return this.#found.end.index >= this.#known.flushed.end.index && !this.#found.isInGap;
  }
}

interface CheckedFile extends OpenSegment {
  /** Path within the data folder. */
  readonly name: string;
  /** Built from the valid batches, for comparison with the index file. */
  readonly index: SegmentIndex;
}
