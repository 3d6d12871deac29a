/**
 * All logs of a data folder: their objects, their rows, and their room in the journal's snapshots.
 *
 * - A *listed* log is in each snapshot, and has objects.
 * - A *packed* log is only a row of the table. It gets objects on demand, and loses them when it is no longer used.
 * - A log never has two live objects: dropped ones reject every use.
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import { frameHeader, RecordKind, tableBody } from "./format/format.ts";
import { type FrameBuilder, recordBytes } from "./format/frame-writer.ts";
import { JournaledLog } from "./group-log.ts";
import { addTableRecord, type TableName } from "./journal/table-file.ts";
import { Segments } from "./segments/segments.ts";
import { stateBytes, writeState } from "./state/group-state.ts";
import { groupStateOf, isInSnapshots, type LogState, logStateOf } from "./state/log-state.ts";
import { PackedLogs } from "./state/packed-logs.ts";
import type { LogFacts, SegmentSize } from "./state/types.ts";
import { UnflushedBatches } from "./state/unflushed.ts";
import type { LogContext } from "./write/context.ts";

/** The share of the room that new logs may fill. The rest is for packed logs, because a deletion needs an election. */
const newLogsShare = 3 / 4;

export class FolderLogs {
  /** The logs that have objects. */
  readonly loaded = new Map<number, JournaledLog>();
  readonly packed = new PackedLogs();
  /** The table in force. */
  table: TableName | undefined;
  /** The size of the states of all listed logs. */
  listedBytes = 0;
  listedCount = 0;
  readonly #context: LogContext;
  readonly #withoutRow = new IdRows();
  /** How many logs were added to that set. */
  #additions = 0;
  /** Packed logs without objects whose folder was missing at the start. */
  readonly #lost = new IdRows();
  /** Deleted groups that may have a row in the table in force. */
  #gone = new Set<number>();
  /** The same for the table that is being written. */
  #goneFromNext = new Set<number>();
  /** Packed logs with objects, but probably without a state machine. The least recently used one is first. */
  readonly #unused = new Set<JournaledLog>();
  #isDropDue = false;

  constructor(context: LogContext) {
    this.#context = context;
  }

  get count(): number {
    return this.#withoutRow.size + this.packed.rows.size;
  }

  *groups(startId: number): Iterable<number> {
    const { rows } = this.packed;
    let [other, additions] = [-1, this.#additions];
    for (let id = startId; ; id++) {
      const row = rows.next(id) ?? Number.POSITIVE_INFINITY;
      // Few logs lack a row, so the search for the next one rarely has to be repeated.
      if (other <= row || additions !== this.#additions) {
        other = this.#withoutRow.next(id) ?? Number.POSITIVE_INFINITY;
        additions = this.#additions;
      }
      id = Math.min(row, other);
      if (id === Number.POSITIVE_INFINITY) return;
      yield id;
    }
  }

  peek(group: number): LogFacts | undefined {
    return this.loaded.get(group) ?? this.packed.peek(group, this.#lossOf(group));
  }

  get(group: number): JournaledLog | undefined {
    const log = this.loaded.get(group) ?? this.#load(group);
    if (log?.state.listing === "packed") this.mayDrop(log);
    return log;
  }

  #load(group: number): JournaledLog | undefined {
    const row = this.packed.get(group);
    if (row === undefined) return undefined;
    const state = logStateOf(group, row.logNumber, row.state, new UnflushedBatches(row.state.end.index));
    state.listing = "packed";
    state.corruption = this.#lossOf(group);
    this.#lost.delete(group);
    return this.add(state, row.segments, row.hints);
  }

  #lossOf(group: number): string | undefined {
    return this.#lost.size > 0 && this.#lost.has(group) ? `groups/${group} is missing` : undefined;
  }

  get lostCount(): number {
    return this.#lost.size;
  }

  *corruptGroups(): Iterable<number> {
    yield* this.#context.activeLogs.corruptGroups();
    yield* this.#lost;
  }

  /**
   * Compares the rows with the folders in `groups/` at the start. Returns the folders that belong to no packed log.
   * @param folders Ascending.
   */
  matchFolders(folders: Float64Array, listed: { has(group: number): boolean }): Set<number> {
    const { rows } = this.packed;
    const others = new Set<number>();
    let at = 0;
    for (let id = rows.next(0); id !== undefined; id = rows.next(id + 1)) {
      if (listed.has(id)) continue;
      for (; (folders[at] ?? id) < id; at++) others.add(folders[at] ?? id);
      // rule row-needs-folder: otherwise the replica would report batches that it has lost
      if (folders[at] !== id) this.#lost.add(id);
      // rule row-keeps-folder: otherwise the start would remove it as a leftover
      while (folders[at] === id) at++;
    }
    for (const group of folders.subarray(at)) others.add(group);
    return others;
  }

  add(state: LogState, segments: readonly SegmentSize[], hints?: LogFacts["hints"]): JournaledLog {
    const { group, logNumber } = state;
    const folder = `${this.#context.groupsFolder}/${group}/${logNumber}`;
    const log = new JournaledLog(state, new Segments(group, folder, segments, this.#context), this.#context, hints);
    this.loaded.set(group, log);
    if (segments.length === 0) this.#context.withoutFolder.add(group);
    if (!this.packed.rows.has(group)) {
      this.#withoutRow.add(group);
      this.#additions += 1;
    }
    if (isInSnapshots(state)) this.#count(state, 1);
    return log;
  }

  /** Removes the objects of a log. */
  drop(log: JournaledLog): void {
    if (this.loaded.get(log.group) !== log) return;
    this.loaded.delete(log.group);
    this.#withoutRow.delete(log.group);
    this.#unused.delete(log);
    this.#context.withoutFolder.delete(log.group);
    log.removed();
    // rule forget-lost-position: the group's next log must not inherit this log's flushed position
    this.#context.flushedPositions.forget(log.group);
    if (isInSnapshots(log.state)) this.#count(log.state, -1);
  }

  /** The journal has recorded the deletion of a group. */
  deleteRow(group: number): void {
    if (!this.packed.rows.delete(group)) return;
    this.#gone.add(group);
    this.#goneFromNext.add(group);
  }

  /** Drops a packed log's objects later, unless it is used. Never at once, because the caller may be holding several. */
  mayDrop(log: JournaledLog): void {
    this.#unused.delete(log);
    if (log.isAttached || log.state.listing !== "packed" || this.loaded.get(log.group) !== log) return;
    this.#unused.add(log);
    if (this.#isDropDue || this.#unused.size <= this.#context.settings.unusedLogsMax) return;
    this.#isDropDue = true;
    void Promise.resolve().then(() => this.#dropUnused());
  }

  #dropUnused(): void {
    this.#isDropDue = false;
    for (const log of this.#unused) {
      if (this.#unused.size <= this.#context.settings.unusedLogsMax) return;
      const { state } = log;
      if (log.isAttached || state.listing !== "packed" || state.corruption !== undefined) this.#unused.delete(log);
      else if (log.retire()) {
        if (log.knownCommit !== this.packed.peek(log.group)?.knownCommit) this.setRow(log);
        this.drop(log);
      }
    }
  }

  /** The log must be at rest, or equal to its row except for its commit index and hints. */
  setRow(log: JournaledLog): void {
    const { state, hints } = log;
    const { group, logNumber } = state;
    this.packed.set(group, { logNumber, state: groupStateOf(state), segments: log.segmentSizes(), hints });
    this.#withoutRow.delete(group);
  }

  /** Must be called before the first row is written to a new table. */
  beginTable(): void {
    this.#goneFromNext = new Set();
  }

  /** The journal has recorded a new table, and that these logs are packed. */
  tableRecorded(table: TableName, packed: readonly JournaledLog[]): void {
    this.table = table;
    // rule gone-outlasts-table: the new table may have got a row before its group was deleted
    this.#gone = new Set(this.#goneFromNext);
    for (const log of packed) {
      // A log that has begun a change meanwhile lists itself again.
      if (log.state.listing !== "packing" || this.loaded.get(log.group) !== log) continue;
      log.state.listing = "packed";
      this.#count(log.state, -1);
      this.mayDrop(log);
    }
  }

  /** The number of bytes that a snapshot may have for states and `gone` records. */
  get roomBytes(): number {
    return this.#context.settings.snapshotMaxBytes - frameHeader.bytes;
  }

  get usedBytes(): number {
    return this.listedBytes + this.#gone.size * recordBytes(0) + (this.table ? recordBytes(tableBody.bytes) : 0);
  }

  get goneCount(): number {
    return this.#gone.size;
  }

  get isHalfFull(): boolean {
    const records = this.listedCount + this.#gone.size;
    return this.usedBytes >= this.roomBytes / 2 || records >= this.#context.settings.packAtLogs;
  }

  /** See `Listings.admit`. */
  admit(state: LogState): boolean {
    // rule change-cancels-packing: the row lacks the change, and the journal would forget it
    if (state.listing === "packing") state.listing = "admitted";
    if (isInSnapshots(state)) return true;
    const isNew = state.listing === "new";
    if (this.usedBytes + recordBytes(stateBytes(state)) > this.roomBytes * (isNew ? newLogsShare : 1)) return false;
    // A `made` record lists a new log.
    state.listing = isNew ? "listed" : "admitted";
    this.#count(state, 1);
    return true;
  }

  #count(state: LogState, sign: 1 | -1): void {
    this.listedBytes += sign * recordBytes(stateBytes({ note: state.note, openTruncation: undefined }));
    this.listedCount += sign;
  }

  /** Unlike `usedBytes`, this includes unfinished truncations. */
  snapshotBytes(): number {
    let bytes = this.usedBytes - this.listedBytes;
    for (const { state } of this.loaded.values()) if (isInSnapshots(state)) bytes += recordBytes(stateBytes(state));
    return bytes;
  }

  writeSnapshot(frame: FrameBuilder): void {
    if (this.table) addTableRecord(frame, this.table);
    // rule snapshot-repeats-gone: otherwise the table would bring a deleted log back
    for (const group of this.#gone) frame.add(RecordKind.gone, group, 1, 0);
    for (const { state } of this.loaded.values()) {
      if (!isInSnapshots(state)) continue;
      // rule snapshot-has-unflushed-groups: a group that was never flushed exists only in the journal, so the snapshot
      // must include it
      if (!isJournaled(state)) continue;
      const group = groupStateOf(state);
      const at = frame.add(RecordKind.state, state.group, state.logNumber, stateBytes(group));
      writeState(frame.bytes, at, group);
    }
  }
}

/** Whether the group is in the journal: its batch 0 is durable. */
function isJournaled(state: LogState): boolean {
  return state.durable.index > 0;
}
