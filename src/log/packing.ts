/**
 * Packing makes room in the journal's snapshots. Once half of the room is used, a *round* does this:
 *
 * 1. It flushes the logs that were listed first, and copies the state of each to its row.
 * 2. It writes all rows to a new table.
 * 3. One frame names that table, and marks the logs that still equal their rows as packed.
 *
 * Appends continue meanwhile. A round that fails has changed nothing that recovery reads.
 * @module
 */
import { shellWord } from "../base/shell-word.ts";
import { asError } from "../base/thrown.ts";
import type { Timer } from "../host/clock.ts";
import type { Disk, DiskFile } from "../host/disk.ts";
import { snapshotRoom } from "../model/disk-advice.ts";
import { DataFolderError, DiskError, isBadMedium, NoSpaceError } from "../model/disk-errors.ts";
import { createFile } from "./disk/files.ts";
import type { FolderLogs } from "./folder-logs.ts";
import { RecordKind, tableBody } from "./format/format.ts";
import { type FrameBuilder, recordBytes } from "./format/frame-writer.ts";
import type { JournaledLog } from "./group-log.ts";
import type { JournalReplay } from "./journal/journal-replay.ts";
import type { RingPlace } from "./journal/ring-place.ts";
import {
  addTableRecord,
  readTable,
  type TableName,
  tableNumbers,
  tablePath,
  writeTable,
} from "./journal/table-file.ts";
import { isInSnapshots, type LogState } from "./state/log-state.ts";
import type { Listings, LogContext } from "./write/context.ts";

const roundLogsMax = 20_000;
/** While writes wait for room, a round flushes no further logs once it has this many, and this share of all rows. */
const urgentLogsMin = 1000;
const urgentRowsShare = 1 / 200;
/** These logs are written before most of them are synced, so that the file system commits them together. */
const jointFlushLogs = 256;
/** After a round that has made no room, writes that need room are rejected for this long. */
const retryMs = 1000;
/** After a round whose logs were mostly busy, the next one waits this many times its duration, unless room runs out. */
const backOffFactor = 10;
/**
 * After a delay, a round runs for this many rows with new hints, or for this many listed logs. Both would cost the next
 * start far more than a row does.
 */
const hintedRowsMin = 1000;
const listedLogsMin = 5000;
const tidyDelayMs = 5 * 60_000;

interface Waiter {
  readonly state: LogState;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

export class Packing implements Listings {
  readonly #context: LogContext;
  readonly #logs: FolderLogs;
  readonly #place: RingPlace & { readonly disk: Disk };
  /** Undefined until packing is allowed. */
  #staysListed: ((group: number) => boolean) | undefined;
  /** At most one for each log. */
  #waiters: Waiter[] = [];
  /** Whether a write has found no room since the last round. */
  #isRoomWanted = false;
  #running: Promise<void> | undefined;
  #stoppedBy: Error | undefined;
  #corruptTable: TableName | undefined;
  #hintedRows = 0;
  #tidyTimer: Timer | undefined;
  #isTidyingDue = false;
  /** The error of the last round, if that made no room. */
  #failure: { readonly error: NoSpaceError; readonly untilMs: number } | undefined;
  #backOffUntilMs = 0;

  constructor(context: LogContext, logs: FolderLogs, place: RingPlace) {
    this.#context = context;
    this.#logs = logs;
    this.#place = { ...place, disk: context.disk };
  }

  /** @throws {DataFolderError} The table that the journal names is missing or corrupt. */
  async load({ table, gone }: JournalReplay): Promise<void> {
    if (table === undefined) return;
    const { folder } = this.#place;
    const isIntact = await readTable(this.#place, table, { into: this.#logs.packed });
    // rule corrupt-table-stops-start: a replica without its row would forget its vote, and lose its folder
    if (!isIntact) throw corruptTable(folder, table);
    this.#logs.table = table;
    for (const group of gone) this.#logs.deleteRow(group);
  }

  /** Removes the files that a crash has left. The journal's newest frame must be synced. */
  async removeOtherTables(): Promise<void> {
    const { disk, folder } = this.#place;
    for (const number of await tableNumbers(disk, folder)) {
      if (number !== this.#logs.table?.number) await disk.remove(tablePath(folder, number));
    }
  }

  allow(staysListed: (group: number) => boolean): void {
    this.#staysListed = staysListed;
    this.step();
  }

  get isAllowed(): boolean {
    return this.#staysListed !== undefined;
  }

  admit(state: LogState): boolean {
    return this.#logs.admit(state);
  }

  waitForRoom(state: LogState): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiters.push({ state, resolve, reject });
      this.#isRoomWanted = true;
      this.step();
    });
  }

  noRoom(): NoSpaceError {
    this.#isRoomWanted = true;
    this.step();
    return noRoom();
  }

  hintsChanged(state: LogState): void {
    const log = this.#logs.loaded.get(state.group);
    if (log?.state !== state || (state.listing !== "packed" && state.listing !== "packing")) return;
    this.#logs.setRow(log);
    this.#hintedRows += 1;
    this.#tidyLater();
  }

  #tidyLater(): void {
    if (this.#tidyTimer || this.#stoppedBy || !this.#isUntidy) return;
    this.#tidyTimer = this.#context.clock.after(tidyDelayMs, () => {
      this.#tidyTimer = undefined;
      this.#isTidyingDue = this.#isUntidy;
      this.step();
    });
  }

  get #isUntidy(): boolean {
    return this.#hintedRows >= hintedRowsMin || this.#logs.listedCount >= listedLogsMin;
  }

  detached(group: number): void {
    const log = this.#logs.loaded.get(group);
    if (log) this.#logs.mayDrop(log);
  }

  /** Reads the table in force. A corrupt one is replaced, because all its rows are in memory. */
  async checkTable(pace?: (bytes: number) => Promise<void>): Promise<void> {
    const { table } = this.#logs;
    if (table === undefined) return;
    const isIntact = await readTable(this.#place, table, { pace }).catch((error: unknown) => {
      if (error instanceof DiskError && isBadMedium(error.code)) return false;
      throw error;
    });
    // rule scrub-rewrites-table: otherwise the next start would need a repair
    if (!isIntact) this.#corruptTable = table;
    this.step();
  }

  /** The path of the table in force within the data folder, if it is known to be corrupt. */
  get corruption(): string | undefined {
    const table = this.#corruptTable;
    return table !== undefined && table === this.#logs.table ? tablePath("journal", table.number) : undefined;
  }

  /** Begins a round if one is due. Called after each frame. */
  step(): void {
    if (this.#running || !this.isAllowed) return;
    this.#tidyLater();
    const isNeeded = this.#isRoomWanted || this.#needsTable;
    if (!isNeeded && !this.#logs.isHalfFull) return;
    const nowMs = this.#context.clock.monotonicMs();
    const recent = this.#failure && nowMs < this.#failure.untilMs ? this.#failure.error : undefined;
    const error = this.#stoppedBy ?? this.#context.failure() ?? recent;
    if (error) this.#wake(error);
    else if (isNeeded || nowMs >= this.#backOffUntilMs) this.#begin();
  }

  #begin(): void {
    const logs = this.#candidates();
    if (logs.length + this.#logs.goneCount > 0 || this.#needsTable) this.#running = this.#run(logs);
    else if (this.#isRoomWanted) this.#wake(noRoom());
  }

  /** Rejects the waiting writes, and resolves when no round is running. */
  async stop(reason: Error): Promise<void> {
    this.#stoppedBy ??= reason;
    this.#tidyTimer?.cancel();
    this.#wake(reason);
    await this.#running;
  }

  get #needsTable(): boolean {
    return this.#isTidyingDue || this.corruption !== undefined;
  }

  async #run(logs: readonly JournaledLog[]): Promise<void> {
    const { clock, failed } = this.#context;
    const { goneCount } = this.#logs;
    const startMs = clock.monotonicMs();
    let packedCount: number | undefined;
    let error: NoSpaceError | undefined;
    try {
      packedCount = await this.#round(logs);
    } catch (thrown) {
      if (thrown instanceof NoSpaceError) error = thrown;
      else failed(asError(thrown));
    }
    const nowMs = clock.monotonicMs();
    if (packedCount === undefined || packedCount + goneCount === 0)
      this.#failure = { error: error ?? noRoom(), untilMs: nowMs + retryMs };
    else if (packedCount < logs.length / 2 && !this.#isRoomWanted)
      this.#backOffUntilMs = nowMs + backOffFactor * (nowMs - startMs);
    this.#running = undefined;
    this.#wake();
    this.step();
  }

  /** Admits the waiting logs for which there is room. Without `error`, the others keep waiting. */
  #wake(error?: Error): void {
    for (const waiter of this.#waiters.splice(0)) {
      const isRemoved = this.#logs.loaded.get(waiter.state.group)?.state !== waiter.state;
      if (isRemoved || this.#logs.admit(waiter.state)) waiter.resolve();
      else if (error) waiter.reject(error);
      else this.#waiters.push(waiter);
    }
    this.#isRoomWanted = this.#waiters.length > 0;
  }

  #candidates(): JournaledLog[] {
    const countMax = Math.min(roundLogsMax, this.#context.settings.frameMaxBytes / 2 / recordBytes(0));
    const logs: JournaledLog[] = [];
    for (const log of this.#logs.loaded.values()) {
      const { state } = log;
      if (logs.length >= countMax) break;
      if (isInSnapshots(state) && state.corruption === undefined && !this.#staysListed?.(state.group)) logs.push(log);
    }
    return logs;
  }

  /** Returns the number of packed logs, or undefined if no table was worth writing. */
  async #round(candidates: readonly JournaledLog[]): Promise<number | undefined> {
    const { disk, folder } = this.#place;
    const { journal, counters } = this.#context;
    // rule new-table-number: until the journal names the new table, recovery needs the old one
    const number = journal.nextNumber;
    const path = tablePath(folder, number);
    // The file comes first, because the flushes may use up the inodes.
    const file = await createFile(disk, path);
    const old = this.#logs.table;
    try {
      const packed = await this.#packInto({ file, number }, candidates).finally(() => file.close());
      if (packed === undefined) {
        await disk.remove(path);
        return undefined;
      }
      counters.packings += 1;
      counters.packedLogs += packed;
      if (old) await disk.remove(tablePath(folder, old.number));
      return packed;
    } catch (error) {
      // After any other error, the journal may name the file.
      if (error instanceof NoSpaceError && this.#logs.table === old) await disk.remove(path);
      throw error;
    }
  }

  async #packInto(
    target: { file: DiskFile; number: number },
    candidates: readonly JournaledLog[],
  ): Promise<number | undefined> {
    const commits = await this.#takeRows(candidates);
    // At a stop too, or the next start would have to check the files of all logs that were just flushed.
    const isWorthIt = commits.size + this.#logs.goneCount > 0;
    if (this.#context.failure() || !(isWorthIt || this.#needsTable)) return undefined;
    this.#logs.beginTable();
    this.#hintedRows = 0;
    this.#isTidyingDue = false;
    const table = await writeTable(this.#place, target, this.#logs.packed);
    this.#context.counters.syncs.other += 1;
    this.#context.counters.syncs.folder += 1;
    return await this.#record(table, commits);
  }

  /** Flushes the logs, and sets the rows of those that are then at rest. Returns the commit index in each row. */
  async #takeRows(candidates: readonly JournaledLog[]): Promise<Map<JournaledLog, number>> {
    const commits = new Map<JournaledLog, number>();
    let isFull = false;
    const { loaded, packed } = this.#logs;
    const take = async (log: JournaledLog) => {
      if (loaded.get(log.group) !== log) return;
      // A busy log must not hold up the others in the next round.
      loaded.delete(log.group);
      loaded.set(log.group, log);
      if (isFull && log.state.unflushed.count > 0) return;
      await log.prepareToPack();
      if (!log.isAtRest || loaded.get(log.group) !== log) return;
      log.state.listing = "packing";
      this.#logs.setRow(log);
      commits.set(log, log.state.committed);
    };
    const urgentCount = Math.max(urgentLogsMin, packed.rows.size * urgentRowsShare);
    for (let at = 0; at < candidates.length && !this.#stoppedBy; at += jointFlushLogs) {
      if (this.#isRoomWanted && commits.size >= urgentCount) break;
      for (const outcome of await Promise.allSettled(candidates.slice(at, at + jointFlushLogs).map(take))) {
        if (outcome.status === "fulfilled") continue;
        if (!(outcome.reason instanceof NoSpaceError)) throw outcome.reason;
        isFull = true;
      }
    }
    return commits;
  }

  #record(table: TableName, commits: ReadonlyMap<JournaledLog, number>): Promise<number> {
    const { journal } = this.#context;
    let packed: JournaledLog[] = [];
    const contribute = (frame: FrameBuilder) => {
      if (!frame.fits(tableBody.bytes + commits.size * recordBytes(0))) return false;
      // rule pack-only-unchanged: the journal has the only copy of a later vote or batch
      packed = [...commits.keys()].filter((log) => log.state.listing === "packing" && log.isAtRest);
      addTableRecord(frame, table);
      for (const { state } of packed) frame.add(RecordKind.packed, state.group, state.logNumber, 0);
      return true;
    };
    const settled = new Promise<number>((resolve, rejected) => {
      const written = () => {
        for (const log of packed) log.state.savedCommit = commits.get(log) ?? 0;
        this.#logs.tableRecorded(table, packed);
        resolve(packed.length);
      };
      journal.submit({ contribute, written, rejected });
    });
    // If the journal has failed, `settled` stays pending. So also wait for `idle()`, which throws the failure.
    return Promise.race([settled, journal.idle().then(() => settled)]);
  }
}

function noRoom(): NoSpaceError {
  return new NoSpaceError("the journal has no room for another stream until idle ones are packed", snapshotRoom);
}

function corruptTable(folder: string, { number }: TableName): DataFolderError {
  return new DataFolderError(
    `The journal is corrupt: its table ${tablePath(folder, number)} is missing, or does not match its checksum`,
    `Back up the folder, then run "tailrace repair ${shellWord(folder.slice(0, folder.lastIndexOf("/")))}", also in a cluster. ` +
      "It keeps the records that no other node has, and the node copies the rest",
  );
}
