/**
 * Compares the archive with the cluster's logs, to find its stranded pieces (`../stranded.ts`). The sweep may delete
 * a piece only if its log has listed that range, and no other piece claims the range too. Trims and sweeps destroy the
 * evidence, so the owner notes its findings in the archive.
 * @module
 */

import { isBug } from "../../base/assert.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { hex } from "../../base/units.ts";
import { type ArchiveList, endOf, keptBytesOf, keptStartOf } from "../../model/archive-list.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { ArchiveError, type ArchiveWords } from "../archive-error.ts";
import { HeldRanges } from "../holds.ts";
import { readNote, writeNote } from "../notes.ts";
import { archiveFolder, rangeOfKey } from "../objects.ts";
import {
  archivedPieceOf,
  describeRun,
  type KeyedPiece,
  linkOf,
  listPieces,
  readReleases,
  readStrandedNote,
  type StrandedRun,
  streamOfNote,
  streamOfRelease,
  writeStrandedNotes,
} from "../stranded.ts";
import { readSweepNote, wholeStream } from "../sweep-note.ts";
import { type ClusterLogs, compareWithLog } from "./cluster-logs.ts";
import type { ArchiveContext } from "./context.ts";

export interface SurveyedStream {
  readonly streamId: number;
  /**
   * The index of the first batch that the log needs. 0 while its retention is paused, `wholeStream` if there is no log, and
   * undefined if it is unknown.
   */
  readonly keptIndex: number | undefined;
  readonly stranded: readonly KeyedPiece[];
  /** Stranded pieces whose loss an operator has accepted. They are not in `stranded`. */
  readonly discarded: readonly KeyedPiece[];
  /** Why nothing is known about this stream. */
  readonly failure?: ArchiveWords & { readonly name: string };
}

/** A stream's folder, in the listing of the whole archive. */
interface Folder {
  readonly streamId: number;
  readonly notes: string[];
  readonly releases: string[];
  bytes: number;
  firstEndIndex: number;
}

interface Findings {
  readonly keptIndex: number | undefined;
  readonly pieces: readonly KeyedPiece[];
  /** Those of `pieces` that the list is about to skip. Its leader notes them, unless they are its own failed uploads. */
  readonly skipped?: ReadonlySet<string>;
}

/** The facts that all streams of one survey share. */
interface Pass {
  readonly isOwner: boolean;
  /** Of the last sweep, by whichever cluster. */
  readonly bounds: ReadonlyMap<number, number>;
}

const countKey = `${archiveFolder}stranded`;

export class Survey {
  /** The number of stranded pieces, as this node has last counted or read it. */
  strandedCount = 0;
  readonly #context: ArchiveContext;
  readonly #streams: LocalStreams;
  readonly #logs: ClusterLogs;

  constructor(context: ArchiveContext, streams: LocalStreams, logs: ClusterLogs) {
    this.#context = context;
    this.#streams = streams;
    this.#logs = logs;
  }

  /** The streams that have objects, in the order of their ids. @throws {ArchiveError} */
  async *streams(firstId = 0): AsyncGenerator<SurveyedStream> {
    const { store, ownership } = this.#context;
    const standing = await ownership.checkReadable();
    const [note, folders] = [await readSweepNote(store), await this.#folders()];
    if (folders.length === 0 && this.strandedCount === 0) return;
    // After the listing, so that the catalogue has each stream that has uploaded one of these objects.
    await this.#logs.caughtUp().catch((error: unknown) => {
      throw isBug(error)
        ? error
        : new ArchiveError({ why: errorMessageOf(error), hint: 'See "tailrace cluster status"' });
    });
    const pass = { isOwner: standing === "owned", bounds: new Map(note?.bounds) };
    let [count, isComplete] = [0, firstId === 0];
    for (const folder of folders.filter(({ streamId }) => streamId >= firstId)) {
      const surveyed = await this.#survey(folder, pass).catch((error: unknown) => {
        if (isBug(error) || error instanceof ArchiveError) throw error;
        const name = this.#streams.catalogue.peek(folder.streamId)?.name ?? "";
        const why = `Cannot compare ${archiveFolder}${folder.streamId}/ with its stream. ${errorMessageOf(error)}`;
        return {
          streamId: folder.streamId,
          keptIndex: undefined,
          stranded: [],
          discarded: [],
          failure: { name, why, hint: "Try again once it has a leader" },
        };
      });
      count += surveyed.stranded.length;
      isComplete &&= surveyed.failure === undefined;
      yield surveyed;
    }
    if (!pass.isOwner) return;
    await this.readCount();
    if (isComplete || count > this.strandedCount) await this.#writeCount(count);
  }

  /** Learns of the surveys and discards of other nodes. @throws {ArchiveError} */
  async readCount(): Promise<void> {
    const note = await readNote<{ count: number }>(
      this.#context.store,
      countKey,
      "Remove it: the next survey writes it again",
    );
    this.strandedCount = note?.count ?? 0;
  }

  async #writeCount(count: number): Promise<void> {
    const { store } = this.#context;
    if (count === this.strandedCount) return;
    await (count === 0 ? store.remove(countKey) : writeNote(store, countKey, { count }));
    this.strandedCount = count;
  }

  /** Lets the sweep delete all pieces that are stranded now. @throws {ArchiveError} */
  async discard(): Promise<void> {
    const { store, ownership } = this.#context;
    await ownership.check();
    for await (const { streamId, stranded, failure } of this.streams()) {
      if (failure !== undefined) throw new ArchiveError(failure);
      const keys = stranded.map(({ key }) => key);
      await writeStrandedNotes(store, streamId, { keys, discardedBy: ownership.self.clusterId });
    }
    await this.#writeCount(0);
  }

  describe(chain: readonly KeyedPiece[]): Promise<StrandedRun> {
    return describeRun(this.#context.store, chain, async ({ group, index, digest }) => {
      const stream = this.#streams.byId(group);
      return (
        stream !== undefined && (await compareWithLog(this.#logs, stream, { index, digest: hex(digest) })) === "same"
      );
    });
  }

  async #folders(): Promise<Folder[]> {
    const folders = new Map<number, Folder>();
    for await (const page of this.#context.store.scan(archiveFolder)) {
      for (const { key } of page) {
        const range = rangeOfKey(key);
        const streamId = range?.streamId ?? streamOfNote(key) ?? streamOfRelease(key);
        if (streamId === undefined) continue;
        const folder = folders.get(streamId) ?? {
          streamId,
          notes: [],
          releases: [],
          bytes: 0,
          firstEndIndex: wholeStream,
        };
        folders.set(streamId, folder);
        if (range === undefined) (streamOfNote(key) === undefined ? folder.releases : folder.notes).push(key);
        else folder.firstEndIndex = Math.min(folder.firstEndIndex, range.endIndex);
        folder.bytes += archivedPieceOf(key)?.bytes ?? 0;
      }
    }
    return [...folders.values()].sort((a, b) => a.streamId - b.streamId);
  }

  async #survey(folder: Folder, pass: Pass): Promise<SurveyedStream> {
    const { store, ownership } = this.#context;
    const { streamId, notes } = folder;
    const [noted, accepted] = [new Set<string>(), new Set<string>()];
    for (const noteKey of notes) {
      const note = await readStrandedNote(store, noteKey);
      if (note === undefined) continue;
      for (const key of note.keys) noted.add(key);
      for (const key of note.discardedBy === ownership.self.clusterId ? note.keys : []) accepted.add(key);
    }
    const entry = this.#streams.catalogue.stream(streamId);
    // Clients don't find these, and neither does a call to their leader.
    const isHidden = entry?.isDeleting || entry?.lifetime?.hasExpired || entry?.fork?.isDraft;
    const stream = isHidden ? undefined : this.#streams.byId(streamId);
    const { keptIndex, pieces, skipped } = await (stream
      ? this.#withLog(stream, folder, noted)
      : this.#withoutLog(streamId, noted, pass));
    if (pass.isOwner) {
      const keys = pieces.map(({ key }) => key).filter((key) => !noted.has(key) && !skipped?.has(key));
      // rule note-stranded-pieces: after a trim or a deletion, they look like any other unneeded piece
      await writeStrandedNotes(store, streamId, { keys });
      const isEmptied = entry === undefined && folder.firstEndIndex === wholeStream;
      if (pieces.length === 0 && (isEmptied || accepted.size === noted.size))
        for (const key of notes) await store.remove(key);
      // The release of a stream that exists stems from a lost history.
      if (isEmptied || entry !== undefined) for (const key of folder.releases) await store.remove(key);
    }
    const stranded = pieces.filter(({ key }) => !accepted.has(key));
    const discarded = pieces.filter(({ key }) => accepted.has(key));
    return { streamId, keptIndex: entry?.isRetentionPaused ? 0 : keptIndex, stranded, discarded };
  }

  async #withoutLog(streamId: number, noted: ReadonlySet<string>, { bounds }: Pass): Promise<Findings> {
    const { store } = this.#context;
    const keptIndex = this.#streams.isDeleted(streamId) ? wholeStream : undefined;
    // A deletion that is under way has no release yet, and no bound either.
    const isUnderWay = this.#streams.catalogue.stream(streamId) !== undefined;
    const mayHaveNew = !isUnderWay && bounds.get(streamId) !== wholeStream;
    if (!mayHaveNew && noted.size === 0) return { keptIndex, pieces: [] };
    const [all, releases] = [await listPieces(store, streamId), await readReleases(store, streamId)];
    const own = new Set([...ancestorsOf(releases, all).keys, ...releases.flatMap(({ keys }) => keys)]);
    const listEnd = Math.max(0, ...releases.map(({ index }) => index));
    const contested = overlapping(all.filter(({ key }) => !noted.has(key)));
    // rule delete-only-released: the deleted log may have been older than its archive
    const isUnproven = ({ key, endIndex }: KeyedPiece) => endIndex > listEnd || contested.has(key);
    const pieces = all.filter((piece) => noted.has(piece.key) || (mayHaveNew && isUnproven(piece)));
    return { keptIndex, pieces: pieces.filter(({ key }) => !own.has(key)) };
  }

  async #withLog(stream: LocalStream, folder: Folder, noted: ReadonlySet<string>): Promise<Findings> {
    const known = await this.#logs.partOf(stream);
    // Most folders have exactly the listed pieces. Their streams need no leader.
    const isListed = known?.bytes === folder.bytes && known.startIndex < folder.firstEndIndex;
    // A replica may still have the list from before a recovery.
    const mayBeOutdated = stream.log.stored.soleVoter !== undefined;
    if (noted.size === 0 && isListed && !mayBeOutdated) return { keptIndex: known.startIndex, pieces: [] };
    const { part, list } = await this.#logs.historyOf(stream);
    const keptIndex = list ? keptStartOf(list).index : part?.startIndex;
    const [listStart, listEnd] = [keptIndex ?? 0, list ? endOf(list).index : (keptIndex ?? 0)];
    const hasGap = part === undefined || part.localStart > part.endOffset;
    const candidates = await this.#candidates(stream.id, list);
    const positions = list ? [keptStartOf(list), ...list.entries.map(({ end }) => end)] : [];
    const own = ancestorsOf(
      positions.map(({ index, digest }) => ({ index, digest: hex(digest) })),
      candidates,
    );
    const contested = overlapping(candidates.filter(({ key }) => !noted.has(key)));
    /** The ends of the pieces of other histories. */
    const diverged = new Set<string>();
    const compare = async (piece: KeyedPiece) => {
      const { key, startIndex, endIndex } = piece;
      if (own.keys.has(key)) return "same";
      const isMiscut = startIndex < listStart && listStart < endIndex;
      if (isMiscut || own.ranges.has(piece) || diverged.has(linkOf(startIndex, piece.startDigest))) return "other";
      // A missing piece breaks the chain. The listed pieces before it must not be discarded.
      if (endIndex <= listEnd) return endIndex > listStart ? "same" : "unknown";
      return await compareWithLog(this.#logs, stream, { index: endIndex - 1, digest: piece.endDigest });
    };
    const pieces: KeyedPiece[] = [];
    const skipped = new Set<string>();
    for (const piece of candidates) {
      const { key, endIndex } = piece;
      const relation = await compare(piece);
      if (relation === "other") diverged.add(linkOf(endIndex, piece.endDigest));
      if (relation === "same" && endIndex > listStart) continue;
      const mayBeLost = (hasGap && endIndex > listEnd) || contested.has(key);
      if (noted.has(key) || relation === "other" || (relation === "unknown" && mayBeLost)) pieces.push(piece);
      else if (relation === "unknown" && endIndex > listEnd) {
        pieces.push(piece);
        skipped.add(key);
      }
    }
    return { keptIndex, pieces, skipped };
  }

  /** A stream may have millions of pieces. Those within its list are left out if their sizes add up. */
  async #candidates(streamId: number, list: ArchiveList | undefined): Promise<KeyedPiece[]> {
    const { store } = this.#context;
    let missingBytes = list ? keptBytesOf(list) : 0;
    const outside = await listPieces(store, streamId, ({ startIndex, endIndex, bytes }) => {
      const isWithin = list && startIndex >= keptStartOf(list).index && endIndex <= endOf(list).index;
      if (isWithin) missingBytes -= bytes;
      return !isWithin;
    });
    return missingBytes === 0 ? outside : await listPieces(store, streamId);
  }
}

/** The pieces of one history never overlap. @param pieces In the order of their starts. */
function overlapping(pieces: readonly KeyedPiece[]): Set<string> {
  const keys = new Set<string>();
  let furthest: KeyedPiece | undefined;
  for (const piece of pieces) {
    if (furthest !== undefined && piece.startIndex < furthest.endIndex) keys.add(furthest.key).add(piece.key);
    if (piece.endIndex > (furthest?.endIndex ?? 0)) furthest = piece;
  }
  return keys;
}

/** The pieces whose names chain up to one of a log's positions. They are the log's own history. */
export function ancestorsOf(
  positions: readonly { index: number; digest: string }[],
  pieces: readonly KeyedPiece[],
): { keys: Set<string>; ranges: HeldRanges } {
  const [keys, ranges] = [new Set<string>(), new HeldRanges()];
  const byEnd = new Map(pieces.map((piece) => [linkOf(piece.endIndex, piece.endDigest), piece]));
  for (const { index, digest } of positions.toReversed()) {
    let first: KeyedPiece | undefined;
    let piece = byEnd.get(linkOf(index, digest));
    while (piece !== undefined && !keys.has(piece.key)) {
      keys.add(piece.key);
      first = piece;
      piece = byEnd.get(linkOf(piece.startIndex, piece.startDigest));
    }
    if (first !== undefined) ranges.add({ streamId: first.streamId, startIndex: first.startIndex, endIndex: index });
  }
  return { keys, ranges };
}
