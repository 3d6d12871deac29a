/**
 * Counts the events of a run by observing the log from outside: its disk calls, its results, and the frames (groups of
 * journal records) that it writes. `mustHappen` lists the events that a large set of runs must cover. If one is
 * missing, the runs don't test what they should.
 * @module
 */
import { getU64, viewOf } from "../../base/bytes.ts";
import { FrameKind, frameHeader, RecordKind, recordHeader } from "../../log/format/format.ts";
import { type FrameRecord, recordsOf } from "../../log/format/frame-reader.ts";
import type { RecoveryReport } from "../../log/state/types.ts";
import type { Tally } from "../storage/disk.ts";

/** The keys of `RecordKind` in `log/format/format.ts`, and the two variants that `nameOf` distinguishes. */
const recordNames = [
  "base",
  "batch",
  "batch, relocated",
  "cut",
  "cut into segments",
  "cutDone",
  "floor",
  "gone",
  "life",
  "log",
  "made",
  "mark",
  "note",
  "placed",
  "state",
  "vote",
] as const;

const ways = ["flip", "truncate", "remove"] as const;

/** An event so rare that even 10,000 runs may miss it. The profile `full` must produce it. */
export const rarest = "removal rejected";

/** Events that must occur at least once in a set of runs. */
export const mustHappen: readonly string[] = [
  // Journal records that the log wrote, and journal records that it replayed at startup.
  ...recordNames.map((name) => `record written: ${name}`),
  ...recordNames.map((name) => `record replayed: ${name}`),
  "frame written: frame",
  "frame written: snapshot",
  "frame written: clean",
  "journal file reused",
  "journal file reclaimed",
  // Startup.
  "start: clean",
  "start: clean, with the journal's index",
  "start: clean, without the journal's index",
  "outdated journal index left behind",
  "start: created",
  "start: recovered",
  "start: bytes above a flushed position kept",
  "start: torn bytes truncated",
  "start: unflushed batches in the journal",
  "start: segment bytes rewritten",
  "start: segment truncated",
  "start: segment file removed",
  "start: obsolete log removed",
  "start: folder of a group removed",
  "start: truncation repeated",
  "start: flushed position moved",
  "start: continued in another journal file",
  "state loaded from the last checkpoint",
  // Requests to the log.
  "append",
  "append after space was freed",
  "follower received a checkpoint",
  "follower rejected a batch: wrong position",
  "rolled back",
  "read of unsynced batches",
  "read by terms",
  "hard state saved",
  "changed: truncate suffix",
  "changed: truncate prefix",
  "changed: install",
  "changed: rebuild",
  "group removed",
  "journal purged",
  "read by headers",
  "read by index",
  "read by offset",
  "read by time",
  "closed",
  // Rejections.
  "append rejected",
  "creation rejected",
  rarest,
  "change rejected: truncate suffix",
  "change rejected: truncate prefix",
  "change rejected: install",
  "rejected: ENOSPC",
  "rejected: free_space_reserve",
  "rejected: no space",
  "rejected: stream_not_found",
  "rejected: append_queue_max_bytes",
  "rejected: journaled_batch_max_bytes",
  "start rejected: no space",
  // Faults.
  "process ended during its workload",
  "process ended in recovery",
  "power cut",
  "power cut that lost sectors",
  "failed sync",
  "volume full",
  "write failed: no space",
  "write-back failed",
  "write-back failed without an open file",
  ...["segment", "index", "journal", "id"].flatMap((file) => ways.map((way) => `corruption planted: ${file}, ${way}`)),
  "corruption: start rejected",
  "corruption: reported at startup",
  "corruption: reported by a read",
  "corruption: found by a self-check",
  "corruption: repaired",
];

/** Events that only the profile `packed` produces. */
export const packingEvents: readonly string[] = [
  ...["table", "packed"].flatMap((name) => [`record written: ${name}`, `record replayed: ${name}`]),
  "corruption planted: table, flip",
  "objects of a packed log dropped",
  "rejected: journal_snapshot_max_bytes",
  "rejected: ENOSPC_INODES",
];

/** Events so rare that a few thousand runs may miss them. */
export const seldom: readonly string[] = [
  ...[rarest, "change rejected: truncate suffix", "change rejected: truncate prefix", "change rejected: install"],
  ...["rejected: no space", "start rejected: no space"],
];

/** Counts for one run. */
export class Coverage {
  readonly #tally: Tally;
  /** The records of each frame, by frame number, as they would be replayed at startup. */
  readonly #frames = new Map<number, { readonly crc: number; readonly names: readonly string[] }>();
  readonly #filesWritten = new Set<string>();
  #freed = 0;
  /** The next frame is the first one of a process. */
  #isFirst = true;

  constructor(tally: Tally) {
    this.#tally = tally;
  }

  count(what: string): void {
    this.#tally.set(what, (this.#tally.get(what) ?? 0) + 1);
  }

  /** A process has started. */
  began(): void {
    this.#isFirst = true;
  }

  /** The log has opened. */
  started({ kind, isIndexed, keptBytes, truncatedBytes, unflushedBatches }: RecoveryReport): void {
    this.count(`start: ${kind}`);
    if (kind === "clean")
      this.count(isIndexed ? "start: clean, with the journal's index" : "start: clean, without the journal's index");
    if (keptBytes > 0) this.count("start: bytes above a flushed position kept");
    if (truncatedBytes > 0) this.count("start: torn bytes truncated");
    if (unflushedBatches > 0) this.count("start: unflushed batches in the journal");
  }

  /** The log makes a disk call. */
  called(what: string, path: string, phase: "start" | "work"): void {
    if (phase === "work" || !path.startsWith("/data/groups/")) return;
    const isSegment = path.endsWith(".log");
    if (what === "write" && isSegment) this.count("start: segment bytes rewritten");
    if (what === "truncate" && isSegment) this.count("start: segment truncated");
    if (what !== "remove") return;
    const depth = path.split("/").length;
    if (isSegment) this.count("start: segment file removed");
    else if (depth === 5) this.count("start: obsolete log removed");
    else if (depth === 4) this.count("start: folder of a group removed");
  }

  /** Called before each write. */
  written(path: string, parts: readonly Uint8Array[], at: number): void {
    const [bytes] = parts;
    if (!bytes || !path.startsWith("/data/journal/") || bytes.length < frameHeader.bytes) return;
    const view = viewOf(bytes);
    if (view.getUint32(frameHeader.magicAt, true) !== frameHeader.magic) return;
    const length = view.getUint32(frameHeader.lengthAt, true);
    if (length > bytes.length) return;
    const number = getU64(view, frameHeader.numberAt);
    const crc = view.getUint32(frameHeader.crcAt, true);
    // At startup, the log writes the newest frame again. Don't count it twice.
    if (this.#frames.get(number)?.crc === crc) return;
    const kind = bytes[frameHeader.kindAt];
    this.#frame({ number, crc, freed: getU64(view, frameHeader.freedAt), kind }, bytes.subarray(0, length));
    if (kind === FrameKind.snapshot && at === 0) {
      if (this.#filesWritten.has(path)) this.count("journal file reused");
      this.#filesWritten.add(path);
    }
  }

  #frame(header: { number: number; crc: number; freed: number; kind: number | undefined }, bytes: Uint8Array): void {
    const { number, crc, freed, kind } = header;
    const frameKind = kind === FrameKind.snapshot ? "snapshot" : kind === FrameKind.clean ? "clean" : "frame";
    const frame = {
      kind: FrameKind.frame,
      number,
      incarnation: 0,
      freed,
      files: 0,
      allocatedBytes: 0,
      position: 0,
      bytes,
    };
    const names = [...recordsOf(frame)].map(nameOf);
    this.count(`frame written: ${frameKind}`);
    for (const name of names) this.count(`record written: ${name}`);
    if (freed > this.#freed) this.count("journal file reclaimed");
    this.#freed = freed;
    if (this.#isFirst) this.#firstOfProcess(number, frameKind, names);
    this.#isFirst = false;
    this.#frames.set(number, { crc, names });
    for (const old of this.#frames.keys()) if (old <= freed) this.#frames.delete(old);
  }

  #firstOfProcess(number: number, frameKind: string, names: readonly string[]): void {
    for (const [before, replayed] of this.#frames) {
      if (before >= number) this.#frames.delete(before);
      else for (const name of replayed.names) this.count(`record replayed: ${name}`);
    }
    if (frameKind === "snapshot" && number > 1) this.count("start: continued in another journal file");
    if (names.includes("cutDone")) this.count("start: truncation repeated");
    if (names.includes("mark")) this.count("start: flushed position moved");
  }
}

function nameOf({ kind, flags }: FrameRecord): string {
  const [name = "unknown"] = Object.entries(RecordKind).find(([, value]) => value === kind) ?? [];
  if (kind === RecordKind.batch && (flags & recordHeader.carried) !== 0) return `${name}, relocated`;
  if (kind === RecordKind.cut && (flags & recordHeader.cutsSegments) !== 0) return `${name} into segments`;
  return name;
}
