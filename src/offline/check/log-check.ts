/**
 * Checks one log by walking its digest chain, with the `ChainReader` that recovery uses at startup. Unlike recovery,
 * the check begins at the log's first batch, and continues past corruption to determine what is lost. The journal
 * records the log's *flushed position*, up to which the segments were synced.
 * - Below the flushed position, every batch must continue the chain of the batches before it.
 * - Above the flushed position, the first batch that breaks the chain is a torn write, and marks the end of the
 *   segments. But if the batch is known to have been synced, it is corrupt.
 * - Batches that exist only in the journal are checked next.
 * - A corrupt journal may lack the trim that removed a segment, so the segments after a missing one are checked last.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { withFile } from "../../log/disk/files.ts";
import { whyNotAfter } from "../../log/format/batch-chain.ts";
import { batchBytes, whyMisnamed } from "../../log/format/batch-reader.ts";
import { positionAfter } from "../../log/format/stored-batch.ts";
import { ChainReader, type OpenSegment } from "../../log/segments/chain-reader.ts";
import { findBatch, proofOfCorruption } from "../../log/segments/corruption-search.ts";
import { firstHeader, type SegmentFile } from "../../log/segments/segment-files.ts";
import { indexedBatch, SegmentIndex } from "../../log/segments/segment-index.ts";
import { logBeginning, type SegmentPosition } from "../../log/state/group-state.ts";
import type { LogPosition } from "../../log/state/types.ts";
import type { BatchHeader, StoredBatch } from "../../model/batch.ts";
import type { Finding } from "./finding.ts";
import { findingOfIndex } from "./index-check.ts";
import type { KnownLog } from "./journal-check.ts";
import { type BatchVisitor, type Excess, LogFindings } from "./log-findings.ts";
import { asSegmentFile, type PlacedFile, type SegmentPlaces, segmentPath } from "./segment-places.ts";

/** Dependencies of a check. */
export interface CheckContext extends BatchVisitor {
  readonly disk: DiskReads;
  readonly hash: Hash;
  /** The data folder, absolute. */
  readonly path: string;
  /** The last stop was clean, so bytes above the flushed positions are ignored. */
  readonly isClean: boolean;
  readonly isJournalCorrupt: boolean;
  readonly places: SegmentPlaces;
}

/** A segment, and the length of its valid batches. */
export interface CheckedSegment {
  readonly firstIndex: number;
  readonly sizeBytes: number;
  /** Path within the data folder. After a faulty restore, the file may have another segment's name. */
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
  /** How many of the valid batches exist only in the journal. */
  readonly tailBatches: number;
  readonly segments: readonly CheckedSegment[];
  /** End of the log's intact prefix; `undefined` if its first batch is lost. */
  readonly end: LogPosition | undefined;
  /** Like `end`, but without the batches that exist only in the journal; `undefined` if that leaves no batch. */
  readonly inSegments: SegmentPosition | undefined;
  /** Where the log would end if no batch were lost, as far as the segments and the journal show. */
  readonly knownEnd: { readonly index: number; readonly offset: number };
  readonly excess: readonly Excess[];
}

/** @throws {DataFolderError} A batch was written by a newer version. */
export async function checkLog(known: KnownLog, context: CheckContext): Promise<CheckedLog> {
  return await new LogCheck(known, context).run();
}

class LogCheck {
  readonly #known: KnownLog;
  readonly #context: CheckContext;
  readonly #segments: { firstIndex: number; sizeBytes: number; file: string }[] = [];
  readonly #found: LogFindings;
  readonly #files: ReadonlyMap<number, PlacedFile>;
  /** `#files` in the form that `proofOfCorruption` takes. */
  readonly #segmentFiles: readonly SegmentFile[];
  #intactInSegments: SegmentPosition | undefined;
  #tailBatches = 0;
  /** Corruption was found above the flushed position, so the check must not go back to the flushed position. */
  #isCorruptAboveFlushed = false;

  constructor(known: KnownLog, context: CheckContext) {
    const { base } = known;
    this.#known = known;
    this.#context = context;
    this.#files = context.places.segmentsOf(known);
    this.#segmentFiles = [...this.#files].map(([firstIndex, file]) => asSegmentFile(firstIndex, file));
    const start = { ...logBeginning(base.offset), index: base.index };
    // Batch 0 follows a digest of zeros. A log that begins at a later index begins with a checkpoint, which contains
    // the digest of its predecessor.
    const digest = base.index === 0 ? start.digest : undefined;
    this.#found = new LogFindings(known.group, { ...start, digest }, context);
  }

  async run(): Promise<CheckedLog> {
    let next: number | undefined = this.#known.base.index;
    while (next !== undefined) next = await this.#segment(next);
    await this.#journaledBatches();
    if (this.#context.isJournalCorrupt) await this.#detachedSegments();
    this.#found.closeGap(this.#known.flushed.end);
    const { all, counts, intactEnd, excess, end } = this.#found;
    return {
      known: this.#known,
      findings: all,
      ...counts,
      tailBatches: this.#tailBatches,
      segments: this.#segments,
      end: intactEnd,
      inSegments: this.#intactInSegments,
      excess,
      knownEnd: { index: end.index, offset: end.offset },
    };
  }

  /**
   * Checks the segment that begins at `first`. Returns the first index of the next segment; `undefined` if there is
   * none.
   */
  async #segment(first: number): Promise<number | undefined> {
    const { disk, path, hash } = this.#context;
    const { group } = this.#known;
    const ownName = segmentPath(this.#known, first);
    const placed = this.#files.get(first);
    const name = placed?.file ?? ownName;
    const file = await disk.open(`${path}/${name}`, { create: false });
    if (!file) {
      if (this.#isAboveFlushed) return undefined;
      this.#found.corruption(name, 0, "the file is missing");
      return this.#fileAfter(first);
    }
    try {
      const sizeBytes = await file.size();
      const journaled = async (index: number) =>
        this.#isAboveFlushed ? (await this.#known.journaled.at(index)).map(({ batch }) => batch.digest) : [];
      const index = new SegmentIndex();
      const segment = { file, group, firstIndex: first, sizeBytes, hash, journaled, name, index };
      if (placed && name !== ownName && this.#isAboveFlushed && !(await this.#continuesIn(segment, placed)))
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
    const { hash } = this.#context;
    const { file, name, firstIndex: first, sizeBytes, index } = segment;
    const { flushed, group, hasOpenTruncation } = this.#known;
    const misnamed = whyMisnamed(await firstHeader(file), { group, firstIndex: first }, hash);
    if (misnamed !== undefined && this.#isAboveFlushed) return undefined;
    const reader = new ChainReader(segment);
    const listed = { firstIndex: first, sizeBytes: 0, file: name };
    this.#segments.push(listed);
    if (misnamed !== undefined) {
      this.#found.corruption(name, 0, `the file ${misnamed}`);
      return this.#fileAfter(first);
    }
    const visit = (batch: StoredBatch, position: number) => {
      index.add(indexedBatch(batch, position));
      this.#found.take(batch, name, position);
      listed.sizeBytes = position + batchBytes(batch);
      const { intactEnd: end, isIntact } = this.#found;
      if (end && isIntact) this.#intactInSegments = { ...flushed, end, segment: first, position: listed.sizeBytes };
      // Pause the walk at the flushed position, so that the loop below can compare the chain's end with the journal.
      return this.#found.end.index !== flushed.end.index && !this.#isAtRecordedEnd;
    };
    for (let position = 0; ;) {
      if (this.#found.end.index === flushed.end.index && flushed.segment === first) this.#checkFlushed(name, position);
      if (position >= sizeBytes) return await this.#ended(segment);
      if (this.#isAtRecordedEnd) {
        const what = `${sizeBytes - position} bytes after the end of the log, which are ignored`;
        this.#found.note(hasOpenTruncation ? "crash" : "note", name, position, what);
        return undefined;
      }
      const { position: reached, invalid } = await this.#walk(reader, position, visit);
      position = reached;
      if (!invalid) continue;
      let limit = first === flushed.segment ? Math.min(flushed.position, sizeBytes) : sizeBytes;
      if (this.#isAboveFlushed) {
        if (!(await this.#wasSynced(segment, position))) return this.#torn(segment, position, invalid.why);
        this.#isCorruptAboveFlushed = true;
        limit = sizeBytes;
      }
      this.#found.corruption(name, position, invalid.why);
      const on = await this.#resumePosition(segment, { position, limit }, invalid.header);
      if (on === undefined) return this.#isCorruptAboveFlushed ? this.#laterFile(first) : this.#fileAfter(first);
      position = on;
    }
  }

  /** Whether a misplaced file continues the log above the flushed position. If not, the file is not part of the log. */
  async #continuesIn(segment: CheckedFile, { named }: PlacedFile): Promise<boolean> {
    if (this.#isAtRecordedEnd || named === undefined) return false;
    return (await this.#walk(new ChainReader(segment), 0, () => false)).position > 0;
  }

  /** Walks the chain as recovery does, and also checks the offset at which the log starts. */
  #walk(reader: ChainReader, position: number, visit: (batch: StoredBatch, position: number) => boolean) {
    const { base } = this.#known;
    const whyInvalid = ({ index, baseOffset }: StoredBatch) =>
      index === base.index && baseOffset !== base.offset
        ? `the log starts at offset ${baseOffset}, but the journal says ${base.offset}`
        : undefined;
    return reader.walk(position, this.#found.end, { whyInvalid, visit });
  }

  /** Handles the end of a segment's file. Returns the first index of the next segment. */
  async #ended(segment: CheckedFile): Promise<number | undefined> {
    const { name, firstIndex: first, sizeBytes } = segment;
    const { flushed, hasOpenTruncation } = this.#known;
    if (this.#isAboveFlushed) {
      // Any later segments are leftovers of an unfinished truncation.
      if (hasOpenTruncation) return undefined;
      if (await this.#wasSynced(segment, sizeBytes)) {
        this.#isCorruptAboveFlushed = true;
        this.#found.corruption(name, sizeBytes, "the file ends here, but a later segment exists");
        return this.#laterFile(first);
      }
      if (this.#found.end.index > first) return this.#found.end.index;
      const what = "an empty segment: nothing was written to it";
      this.#found.note("crash", name, 0, what);
      return undefined;
    }
    if (this.#isCorruptAboveFlushed) return this.#laterFile(first);
    if (first === flushed.segment) {
      this.#found.corruption(name, sizeBytes, `the file ends here, but ${flushed.position} bytes were synced`);
      return this.#fileAfter(first);
    }
    if (this.#found.end.index > first && this.#found.end.digest) return this.#found.end.index;
    if (this.#found.isInGap) return this.#fileAfter(first);
    this.#found.corruption(name, 0, "the file is empty");
    return this.#fileAfter(first);
  }

  /** Whether bytes at `position`, above the flushed position, are known to have been synced. */
  async #wasSynced(segment: CheckedFile, position: number): Promise<boolean> {
    return (await proofOfCorruption(segment, { end: this.#found.end, position }, this.#segmentFiles)) !== undefined;
  }

  /** Reports a torn write, which ends the file. Returns the first index of the next segment. */
  #torn({ name, firstIndex: first, sizeBytes }: CheckedFile, position: number, why: string): number | undefined {
    const what = `${sizeBytes - position} bytes of an interrupted write: ${why}`;
    this.#found.note("crash", name, position, what);
    return this.#found.end.index > first ? this.#found.end.index : undefined;
  }

  /** Position at which to continue after corruption; `undefined` if there is none below `limit`. */
  async #resumePosition(
    segment: CheckedFile,
    { position, limit }: { position: number; limit: number },
    header: BatchHeader | undefined,
  ): Promise<number | undefined> {
    const end = this.#found.end;
    if (header && header.index === end.index && header.baseOffset === end.offset && header.term >= end.term) {
      const next = position + batchBytes(header);
      if (next <= limit) {
        // The header is valid, so it gives the position of the next batch, and the digest from which the chain
        // continues.
        this.#found.end = positionAfter(header);
        return next;
      }
    }
    const found = await findBatch({ ...segment, sizeBytes: limit }, { end, position }, position + 1);
    if (found !== undefined) this.#found.end = { ...end, digest: undefined };
    return found;
  }

  /**
   * Returns the first index of the next segment after corruption. The search ends with the segment that contains the
   * flushed position. If it finds no segment, the check continues at the flushed position.
   */
  #fileAfter(first: number): number | undefined {
    const { flushed } = this.#known;
    const next = [...this.#files.keys()].find((index) => {
      return index > first && index >= this.#found.end.index && index <= flushed.segment;
    });
    if (next !== undefined) {
      // If the next file has the expected index, no batch is missing: the corrupt bytes followed the last batch.
      if (next !== this.#found.end.index) this.#found.end = { ...this.#found.end, digest: undefined };
      return next;
    }
    this.#found.closeGap(flushed.end);
    this.#found.end = flushed.end;
    return this.#files.has(flushed.end.index) ? flushed.end.index : undefined;
  }

  /** Returns the first index of the next segment, after corruption above the flushed position. */
  #laterFile(first: number): number | undefined {
    const { end } = this.#found;
    const next = [...this.#files.keys()].find((index) => index > first && index >= end.index);
    if (next === undefined) this.#found.forgetGap();
    else if (next !== end.index) this.#found.end = { ...end, digest: undefined };
    return next;
  }

  /** Checks the batches that exist only in the journal. */
  async #journaledBatches(): Promise<void> {
    const { journaled } = this.#known;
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
      this.#found.corruption(first?.file ?? "journal", first?.position ?? 0, why);
      await this.#skipTo(first ? this.#found.end.index + 1 : this.#found.end.index);
    }
  }

  /** Continues with the journal's first batch at or above `index`. */
  async #skipTo(index: number): Promise<void> {
    const { journaled } = this.#known;
    let next = index;
    while (next < journaled.endIndex && (await journaled.at(next)).length === 0) next += 1;
    this.#found.end = { ...this.#found.end, index: next, digest: undefined };
  }

  /**
   * Reports the segments that follow a missing one above the flushed position, and counts their batches as lost. A repair
   * must quarantine them: it writes the journaled batches to segments, which would overwrite them or end before them.
   */
  async #detachedSegments(): Promise<void> {
    if (!this.#found.isIntact || this.#known.hasOpenTruncation) return;
    const { disk, path, hash } = this.#context;
    const { group, base } = this.#known;
    const missing = this.#intactInSegments?.end.index ?? base.index;
    const detached = [...this.#files].filter(([first, { file, segment }]) => {
      return first > missing && segment !== undefined && file === segmentPath(this.#known, first);
    });
    if (detached.length === 0) return;
    this.#found.corruption(segmentPath(this.#known, missing), 0, "the file is missing, but a later segment exists");
    this.#found.end = { ...this.#found.end, digest: undefined };
    for (const [firstIndex, { file: name, sizeBytes }] of detached) {
      const visit = (batch: StoredBatch, position: number) => {
        if (batch.index >= this.#found.end.index) this.#found.take(batch, name, position);
        return true;
      };
      const start = { ...logBeginning(0), index: firstIndex, digest: undefined };
      await withFile(disk, `${path}/${name}`, (file) => {
        const segment = { file, group, firstIndex, sizeBytes, hash, journaled: async () => [] };
        return new ChainReader(segment).walk(0, start, { visit });
      });
    }
    this.#found.forgetGap();
  }

  /** Compares the end of the chain with the flushed position that the journal recorded. */
  #checkFlushed(file: string, position: number): void {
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
    this.#found.corruption(file, position, `the batches below ${end.index} don't match what the journal recorded`);
    this.#found.forgetGap();
  }

  /** Whether the check has reached an end that a clean stop or a truncation recorded. Bytes beyond it are ignored. */
  get #isAtRecordedEnd(): boolean {
    return this.#isAboveFlushed && (this.#context.isClean || this.#known.hasOpenTruncation);
  }

  get #isAboveFlushed(): boolean {
    return this.#found.end.index >= this.#known.flushed.end.index && !this.#found.isInGap;
  }
}

interface CheckedFile extends OpenSegment {
  /** Path within the data folder. */
  readonly name: string;
  /** Built from the valid batches, for comparison with the index file. */
  readonly index: SegmentIndex;
}
