/**
 * The binary formats of a data folder: byte positions and constants, named as in docs/internals/format.md. The code
 * that reads these formats and the code that writes them share only this module.
 * @module
 */
import { BatchFlag, batchHeaderBytes } from "../../model/batch.ts";

/** Version of all formats. Readers reject newer ones. */
export const formatVersion = 1;

/** Batch header (docs/internals/format.md, "Batch"). */
export const batchHeader = {
  bytes: batchHeaderBytes,
  crcAt: 0,
  magicAt: 4,
  versionAt: 6,
  kindAt: 7,
  codecAt: 8,
  paddingAt: 9,
  flagsAt: 10,
  payloadBytesAt: 12,
  groupAt: 16,
  indexAt: 24,
  baseOffsetAt: 32,
  recordsAt: 40,
  offsetSpanAt: 44,
  termAt: 48,
  appendTimeAt: 56,
  producerIdAt: 64,
  sequenceAt: 80,
  producerEpochAt: 88,
  payloadCrcAt: 92,
  digestAt: 96,
  /** "TR". */
  magic: 0x5254,
  /** The unknown flags that a reader must reject: those in bits 8 to 15. It may ignore bits 0 to 7. */
  flagsToKnow: 0xff00 & ~BatchFlag.final,
} as const;

/** Bytes of a producer's id. */
export const producerIdBytes = 16;

/** Bytes of a digest: SHA-256. */
export const digestBytes = 32;

/** Size of the prefix of a checkpoint's payload, which holds the term and digest of the preceding batch. */
export const checkpointPrefixBytes = 40;

/** Maximum size of a batch, header included. Also the maximum size of a flush. */
export const batchMaxBytes = 8 << 20;

/** Frame header (docs/internals/format.md, "Journal"). */
export const frameHeader = {
  bytes: 64,
  crcAt: 0,
  magicAt: 4,
  lengthAt: 8,
  versionAt: 12,
  kindAt: 13,
  /** u16: the number of journal files. */
  filesAt: 14,
  numberAt: 16,
  incarnationAt: 24,
  freedAt: 32,
  diskIdAt: 40,
  recordsAt: 56,
  /** u32: the synced size of the frame's file before the frame was written. 0 in frames of version 0.1.0. */
  allocatedAt: 60,
  /** "TRJF". */
  magic: 0x464a5254,
  /** Frames begin at multiples of this. */
  border: 4096,
} as const;

/** Kinds of frames. */
export const FrameKind = { frame: 0, snapshot: 1, clean: 2 } as const;
export type FrameKind = (typeof FrameKind)[keyof typeof FrameKind];

/** Record header within a frame. */
export const recordHeader = {
  bytes: 16,
  kindAt: 0,
  flagsAt: 1,
  logNumberAt: 2,
  lengthAt: 4,
  groupAt: 8,
  /** Flag: the batch was relocated, so it is a copy of one in an older frame. */
  carried: 1,
  /** Flag of a `cut` record: the truncation reaches into the segments. */
  cutsSegments: 2,
} as const;

/** Kinds of records within a frame. */
export const RecordKind = {
  batch: 1,
  made: 2,
  vote: 3,
  life: 4,
  floor: 5,
  note: 6,
  mark: 7,
  placed: 8,
  cut: 9,
  cutDone: 10,
  log: 11,
  base: 12,
  gone: 13,
  state: 14,
  table: 15,
  packed: 16,
} as const;
export type RecordKind = (typeof RecordKind)[keyof typeof RecordKind];

/** Body of a vote record: term, then disk id and generation of the replica voted for, or zeros if none. */
export const voteBody = { bytes: 32, termAt: 0, diskIdAt: 8, generationAt: 24 } as const;

/**
 * Body of `mark` (flushed position) and `cut` (truncation) records: a position in the segments, with the term, time and
 * digest of the preceding batch.
 */
export const segmentPositionBody = {
  bytes: 88,
  endAt: 0,
  segmentAt: 8,
  positionAt: 16,
  nextOffsetAt: 24,
  appendTimeAt: 32,
  termAt: 40,
  commitAt: 48,
  digestAt: 56,
} as const;

/** Body of a base record: the first batch that is kept, and its offset. */
export const baseBody = { bytes: 16, indexAt: 0, offsetAt: 8 } as const;

/**
 * Body of a `log` record, which replaces a group's log: the base and the end of the new log. The new log's number is in
 * the record header.
 */
export const logBody = { bytes: 104, baseAt: 0, flushedAt: 16 } as const;

/** Body of `life` records: the replica generation. */
export const generationBody = { bytes: 8, generationAt: 0 } as const;

/** Body of a `floor` record: the position that a replica's log must reach again before the replica may campaign. */
export const floorBody = { bytes: 16, termAt: 0, indexAt: 8 } as const;

/** Body of a `state` record in a snapshot: the whole state of a group, followed by its note (the group's voters). */
export const stateBody = {
  bytes: 232,
  flagsAt: 0,
  generationAt: 4,
  voteAt: 8,
  floorAt: 40,
  baseAt: 56,
  flushedAt: 72,
  /** End of the journaled batches: index, next offset, append time, term and digest. */
  endAt: 160,
  noteBytesAt: 224,
  noteAt: 232,
  /** Flag: the folder and the first segment exist. */
  placed: 1,
  /**
   * Flag: a truncation of segments might not have been applied to the files yet. The truncation's position (88 bytes)
   * follows the note, at the next multiple of 8.
   */
  openCut: 2,
} as const;

/** Body of a `table` record: the number of the table's file, its size, and the CRC of its last block. */
export const tableBody = { bytes: 20, numberAt: 0, sizeAt: 8, crcAt: 16 } as const;

/** The table of logs, a file in the journal's folder: blocks that each begin with their CRC and length. */
export const tableFile = { prefix: "packed.", blockHeaderBytes: 8, crcAt: 0, lengthAt: 4 } as const;

/** Once logs are packed, a smaller segment has no index file, and may outlive its age limit. Each file takes an inode. */
export const smallSegmentBytes = 64 << 10;

/** A position in a log, with the term, time and digest of the preceding batch. */
export const positionBody = { bytes: 64, indexAt: 0, offsetAt: 8, timeAt: 16, termAt: 24, digestAt: 32 } as const;

/** Maximum size of a group's note. The note holds the group's voters, and is opaque to the log. */
export const noteMaxBytes = 1024;

/** Body of note records: the note's length, then the note. */
export const noteBody = { bytesAt: 0, noteAt: 4 } as const;

/** A segment's index file: a header, then entries. */
export const indexFile = {
  headerBytes: 40,
  crcAt: 0,
  magicAt: 4,
  versionAt: 8,
  controlsAt: 12,
  groupAt: 16,
  segmentAt: 24,
  countAt: 32,
  /** "TRIX". */
  magic: 0x58495254,
  /** Version 1 had no list of control batches. Such files are rebuilt. */
  version: 2,
  entryBytes: 32,
  entryOffsetAt: 0,
  entryIndexAt: 8,
  entryTimeAt: 16,
  entryPositionAt: 24,
  /** Smallest distance between two entries, in bytes of the segment. */
  interval: 4096,
  /** The entries are followed by the log index of each control batch (a batch without records). */
  controlBytes: 8,
} as const;

/** The file with the number of the journal's newest synced frame. */
export const syncedFrameFile = {
  /** File name within the journal's folder. */
  name: "synced",
  bytes: 16,
  crcAt: 0,
  magicAt: 4,
  numberAt: 8,
  /** "TRJS". */
  magic: 0x534a5254,
} as const;

/** The file in the journal's folder with the time of its last purge. */
export const purgedFile = { name: "purged", bytes: 8 } as const;

/** The journal's index: a header, an entry per journal file, then each log's unflushed batches, if any. */
export const journalIndexFile = {
  /** File name within the journal's folder. */
  name: "unflushed.index",
  /** Enough for a journal of 4 GiB: the index takes less than 20 bytes per 144 bytes of journal. */
  maxBytes: 1 << 30,
  headerBytes: 32,
  crcAt: 0,
  magicAt: 4,
  versionAt: 8,
  fingerprintAt: 12,
  journalFileBytesAt: 16,
  slotAt: 20,
  positionAt: 24,
  filesAt: 28,
  /** "TRJX". */
  magic: 0x584a5254,
  version: 1,
  /** Entry for a journal file: the file's number, then the number of its first frame. */
  fileBytes: 16,
  firstFrameAt: 8,
  /** Size of the group id that precedes each log's unflushed batches. */
  groupBytes: 8,
  /** The fingerprint (a CRC of parts of the journal) covers this many bytes after the frame of a clean stop. */
  behindBytes: 64 << 10,
} as const;

/** The unflushed batches of one log in the journal's index: a header, their entries, then the control batches. */
export const unflushedList = {
  headerBytes: 32,
  startIndexAt: 0,
  originOffsetAt: 8,
  originMsAt: 16,
  countAt: 24,
  controlsAt: 28,
  entryBytes: 16,
  /** A control batch is stored as twice its entry number, plus 1 for a checkpoint. */
  controlBytes: 4,
} as const;

/** The `id` file. */
export const idFile = {
  bytes: 128,
  crcAt: 0,
  magicAt: 4,
  versionAt: 8,
  crcKeyAt: 12,
  diskIdAt: 16,
  nodeIdBytesAt: 32,
  nodeIdAt: 33,
  /** "TRID". */
  magic: 0x44495254,
} as const;

/** Path of a group's file within the data folder. Error messages show only this part of the path. */
export function inDataFolder(path: string): string {
  return path.slice(path.lastIndexOf("/groups/") + 1);
}

/** Name of a segment's file: the index of its first batch, 20 digits. */
export function segmentName(firstIndex: number): string {
  return `${String(firstIndex).padStart(20, "0")}.log`;
}

/** Name of a segment's index file. */
export function indexName(firstIndex: number): string {
  return `${String(firstIndex).padStart(20, "0")}.index`;
}

/** Parses the first index from a segment's file name; `undefined` for other names. */
export function parseSegmentName(name: string): number | undefined {
  const digits = /^(\d{20})\.log$/.exec(name)?.[1];
  if (digits === undefined) return undefined;
  const index = Number(digits);
  return Number.isSafeInteger(index) ? index : undefined;
}

/** Whether this is the name of a segment or of a segment's index. */
export function isSegmentFile(name: string): boolean {
  return /^\d{20}\.(log|index)$/.test(name);
}

/** Name of the staging folder in which `tailrace restore` builds a data folder. */
export const restoreDraftName = "restore.new";

/** See `log/peers-marker.ts`. */
export const peersMarkerName = "peers";
/** See `log/members-file.ts`. */
export const membersFileName = "members";
/** See `offline/repair-count.ts`. */
export const repairCountName = "repair-count";
/** See `repaired-marker.ts`. */
export const repairedMarkerName = "repaired";
