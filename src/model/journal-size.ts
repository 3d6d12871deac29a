/**
 * The size of a node's journal. Each journal file begins with a snapshot of all streams that are not packed, so the
 * files must grow with `formerStreamsMax`.
 * @module
 */

import { roundUp } from "../base/bytes.ts";
import { formerStreamsMax } from "./limits.ts";

interface JournalSize {
  readonly journalFiles?: number;
  readonly journalFileBytes?: number;
  readonly journalUnitBytes?: number;
}

const mebibyte = 1 << 20;
export const defaultJournalFiles = 4;
export const defaultJournalFileBytes = 64 * mebibyte;
/** Positions in the journal have 32 bits. */
export const journalMaxBytes = 2 ** 32;
/** A journal takes at most this share of its volume. */
const volumeShare = 1 / 16;

/**
 * Bytes of a journal file for each stream, whose state must fit into a quarter of the file. `least` is enough for three
 * replicas with node ids of 16 characters, and `wanted` for five replicas with longer ids.
 */
export const fileBytesPerStream = { least: 1536, wanted: 2048 };

/** The default size of journal files for a node with this `streams_max`. */
export function journalFileBytesFor(streamsMax: number, journalFiles = defaultJournalFiles): number {
  const wanted = roundUp(formerStreamsMax(streamsMax) * fileBytesPerStream.wanted, mebibyte);
  const most = Math.floor(journalMaxBytes / journalFiles / mebibyte) * mebibyte;
  return Math.max(Math.min(wanted, most), defaultJournalFileBytes);
}

/** The size of new journal files: as configured, or less on a small volume, but at least one unit. */
export function fileBytesOnVolume(options: JournalSize, volumeBytes: number): number {
  const {
    journalFiles = defaultJournalFiles,
    journalFileBytes = defaultJournalFileBytes,
    journalUnitBytes = mebibyte,
  } = options;
  const share = Math.floor((volumeBytes * volumeShare) / journalFiles / journalUnitBytes) * journalUnitBytes;
  return Math.min(journalFileBytes, Math.max(share, journalUnitBytes));
}

/** The smallest volume that allows journal files of this size. */
export function volumeBytesFor({ journalFiles = defaultJournalFiles }: JournalSize, fileBytes: number): number {
  return (journalFiles * fileBytes) / volumeShare;
}
