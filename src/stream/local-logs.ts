/**
 * Creates, opens and removes the logs of this node until they match the catalogue. It keeps track of the streams and
 * logs that may need something, so a pass costs nothing while all is in order.
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import { sleep } from "../base/sleep.ts";
import type { Clock } from "../host/clock.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import type { Thresholds } from "../model/thresholds.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { type MetaLog, metaGroup } from "./meta-log.ts";
import type { ResidentStreams } from "./resident-streams.ts";
import type { Usage } from "./usage.ts";

export interface LocalLogsOptions {
  readonly logs: Replicas;
  readonly meta: Pick<MetaLog, "catalogue">;
  readonly clock: Clock;
  readonly thresholds: Pick<Thresholds, "logsAtOnceMax">;
  readonly residents: Pick<ResidentStreams, "get" | "resident">;
  /** Counts the logs of the streams that are not resident, and the stray ones. */
  readonly usage: Pick<Usage, "add">;
  /** Receives the errors of work that no caller awaits. */
  readonly failed: (error: unknown) => void;
}

/** A pass lets other tasks run after this many batches. */
const batchesPerTask = 16;
/** A cluster node's first pass delays its start, so it leaves further missing logs to the next one. */
const startBatchesMax = 4;

export class LocalLogs {
  readonly #options: LocalLogsOptions;
  /** Streams without a replica that may need one. */
  readonly #unsettled = new IdRows();
  /** Streams without a replica that may need one once the catalogue is current. */
  readonly #deferred = new IdRows();
  /** Logs that the catalogue doesn't list. */
  readonly #strays = new IdRows();
  /** The end of the catalogue when no stray log could be removed. */
  #straysCheckedAt: number | undefined;
  /** Where the next pass begins to create logs. A log that can't be created must not hold up the later ones. */
  #createFromId = 0;
  #creating = 0;
  #isFirstPass = true;
  #pass: Promise<void> | undefined;
  #isStopped = false;

  constructor(options: LocalLogsOptions) {
    const { logs, meta, usage } = options;
    this.#options = options;
    let storedBytes = 0;
    for (const group of logs.groups()) {
      if (group === metaGroup) continue;
      storedBytes += logs.peek(group)?.storedBytes ?? 0;
      if (!meta.catalogue.has(group)) this.#strays.add(group);
    }
    usage.add(storedBytes);
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Must be called when a stream is added, when its entry changes, and when it gets or loses its replica. */
  check(id: number): void {
    const { logs, residents } = this.#options;
    this.#strays.delete(id);
    if (residents.resident(id)?.log.replica ?? logs.idle(id)) this.#unsettled.delete(id);
    else this.#unsettled.add(id);
  }

  /** Must be called when a stream is deleted. */
  forget(id: number): void {
    this.#unsettled.delete(id);
    this.#deferred.delete(id);
  }

  /** Called when the log of a deleted stream has not been removed. */
  removeLater(group: number): void {
    this.#strays.add(group);
    this.#straysCheckedAt = undefined;
  }

  /**
   * In a cluster a log is created at once, because other nodes depend on it. A standalone node leaves that to `create`
   * or to the first append. Logs beyond `logsAtOnceMax` wait for a pass.
   */
  createIfPlaced(id: number): void {
    const { logs, meta, thresholds, failed } = this.#options;
    // If the log exists but could not be opened yet, leave it to a pass.
    if (this.#creating >= thresholds.logsAtOnceMax || logs.isStandalone || logs.isHere(id)) return;
    const stored = meta.catalogue.stream(id);
    if (stored === undefined || stored.nodes.length === 0 || !logs.holds(stored)) return;
    this.#creating += 1;
    void this.#createLog(id)
      .catch(failed)
      .finally(() => {
        this.#creating -= 1;
      });
  }

  /** Makes a pass, or joins the one that is running. Work that fails for lack of space is left to the next pass. */
  reconcile(): Promise<void> {
    this.#pass ??= this.#reconcile().finally(() => {
      this.#pass = undefined;
    });
    return this.#pass;
  }

  async #reconcile(): Promise<void> {
    const { logs, meta } = this.#options;
    await this.#removeStrays();
    if (logs.isCatalogueCurrent) {
      for (const id of this.#deferred) this.#unsettled.add(id);
      this.#deferred.clear();
    }
    // Open all logs before any is created: a group that isn't open counts as absent once the catalogue is known.
    await this.#inBatches(this.#unsettled, 0, (ids) => this.#open(ids));
    logs.known(meta.catalogue.end);
    let batchesLeft = this.#isFirstPass && !logs.isStandalone ? startBatchesMax : Number.POSITIVE_INFINITY;
    this.#isFirstPass = false;
    const create = async (ids: readonly number[]) => (await this.#create(ids)) && --batchesLeft > 0;
    this.#createFromId = await this.#inBatches(this.#unsettled, this.#createFromId, create);
  }

  async #removeStrays(): Promise<void> {
    const { logs, meta } = this.#options;
    const { end } = meta.catalogue;
    if (end === this.#straysCheckedAt) return;
    this.#straysCheckedAt = end;
    await this.#inBatches(this.#strays, 0, async (groups) => {
      const leftovers = logs.isStandalone && logs.isCatalogueCurrent ? groups : groups.filter((group) => group < end);
      await Promise.all(leftovers.map((group) => this.#removeStray(group)));
      return true;
    });
  }

  async #removeStray(group: number): Promise<void> {
    const { logs, usage } = this.#options;
    const storedBytes = logs.peek(group)?.storedBytes;
    if (storedBytes !== undefined) await succeeds(logs.remove(group));
    if (logs.isHere(group)) return this.removeLater(group);
    this.#strays.delete(group);
    usage.add(-(storedBytes ?? 0));
  }

  /** Opens the logs that exist, after rebuilding those that are corrupt. */
  async #open(ids: readonly number[]): Promise<boolean> {
    const { logs, residents } = this.#options;
    const here = this.#withoutReplica(ids.filter((id) => logs.isHere(id))).filter((stored) => logs.holds(stored));
    // The usage must see a rebuild through the stream's objects.
    const streams = here.flatMap(({ id }) => residents.get(id)?.log ?? []);
    const preparing = succeeds(logs.prepare(streams.flatMap(({ replica, stored }) => (replica ? [] : stored))));
    for (const log of streams) log.pinned(preparing);
    await preparing;
    for (const log of streams) if (log.replica === undefined && !log.isDeleted) log.open();
    return true;
  }

  /** Creates the logs that are missing. Resolves with false if one could not be created. */
  async #create(ids: readonly number[]): Promise<boolean> {
    const { logs } = this.#options;
    const creations: Promise<boolean>[] = [];
    for (const stored of this.#withoutReplica(ids)) {
      const isCurrent = logs.isCatalogueCurrent;
      if (!logs.holds(stored)) {
        this.#unsettled.delete(stored.id);
        if (!isCurrent) this.#deferred.add(stored.id);
      } else if (!logs.isHere(stored.id)) creations.push(this.#createLog(stored.id));
    }
    return (await Promise.all(creations)).every(Boolean);
  }

  #createLog(id: number): Promise<boolean> {
    return succeeds(this.#options.residents.get(id)?.log.createLog() ?? Promise.resolve());
  }

  /** The streams among `ids` that have no open replica. The others are settled. */
  #withoutReplica(ids: readonly number[]): StoredStream[] {
    const { meta, residents } = this.#options;
    return ids.flatMap((id) => {
      const stored = residents.resident(id)?.log.replica ? undefined : meta.catalogue.stream(id);
      if (stored === undefined) this.#unsettled.delete(id);
      return stored ?? [];
    });
  }

  /**
   * Goes through the ids from `startId` on. Returns where to continue, or 0 at the end.
   * @param work Resolves with whether to continue.
   */
  async #inBatches(all: IdRows, startId: number, work: (ids: readonly number[]) => Promise<boolean>): Promise<number> {
    const { logsAtOnceMax } = this.#options.thresholds;
    let nextId = all.next(startId) === undefined ? 0 : startId;
    // Ids that are added meanwhile must not keep the pass from ending.
    for (let batch = 1, left = all.size; left > 0 && !this.#isStopped; batch++, left -= logsAtOnceMax) {
      const ids: number[] = [];
      for (let id = all.next(nextId); id !== undefined && ids.length < logsAtOnceMax; id = all.next(nextId)) {
        ids.push(id);
        nextId = id + 1;
      }
      if (ids.length === 0) break;
      if (!(await work(ids))) return nextId;
      if (batch % batchesPerTask === 0) await sleep(this.#options.clock, 0);
    }
    return 0;
  }
}

/**
 * Resolves with false after an error that a later attempt can overcome. A full disk may regain space, and if this node
 * has reached a limit, the stream's other nodes can still hold the stream.
 */
export async function succeeds(work: Promise<void>): Promise<boolean> {
  try {
    await work;
    return true;
  } catch (error) {
    const isLimit = error instanceof TailraceError && error.reason === "limit";
    if (!isLimit && !(error instanceof NoSpaceError)) throw error;
    return false;
  }
}
