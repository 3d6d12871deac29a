/**
 * Creates, opens and removes the logs of this node until they match the catalogue. It keeps track of the streams and
 * logs that may need something, so a pass costs nothing while all is in order.
 * @module
 */
import { sleep } from "../base/sleep.ts";
import type { Clock } from "../host/clock.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { type MetaLog, metaGroup } from "./meta-log.ts";
import type { StreamLog } from "./stream-log.ts";

export interface LocalLogsOptions {
  readonly logs: Replicas;
  readonly meta: Pick<MetaLog, "catalogue">;
  readonly clock: Clock;
  readonly logOf: (id: number) => StreamLog | undefined;
  /** Receives the errors of work that no caller awaits. */
  readonly failed: (error: unknown) => void;
}

/** Maximum number of logs that a pass creates or removes at once, and that changes of the catalogue create at once. */
export const logsAtOnceMax = 256;
/** A pass lets other tasks run after this many batches. */
const batchesPerTask = 16;

export class LocalLogs {
  readonly #options: LocalLogsOptions;
  /** Streams without a replica that may need one. */
  readonly #unsettled = new Set<number>();
  /** Streams without a replica that may need one once the catalogue is current. */
  readonly #deferred = new Set<number>();
  /** Logs that the catalogue doesn't list. */
  readonly #strays = new Set<number>();
  /** The end of the catalogue when no stray log could be removed. */
  #straysCheckedAt: number | undefined;
  #creating = 0;
  #pass: Promise<void> | undefined;
  #isStopped = false;

  constructor(options: LocalLogsOptions) {
    this.#options = options;
    for (const group of options.logs.groups())
      if (group !== metaGroup && options.meta.catalogue.stream(group) === undefined) this.#strays.add(group);
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Must be called when a stream is added, when its entry changes, and when it loses its replica. */
  check(log: StreamLog): void {
    if (log.replica === undefined) this.#unsettled.add(log.stored.id);
  }

  /** Called when the log of a deleted stream could not be removed. */
  removeLater(group: number): void {
    this.#strays.add(group);
    this.#straysCheckedAt = undefined;
  }

  /**
   * In a cluster a log is created at once, because other nodes depend on it. A standalone node leaves that to `create`
   * or to the first append. Logs beyond `logsAtOnceMax` wait for a pass.
   */
  createIfPlaced(log: StreamLog): void {
    const { logs, failed } = this.#options;
    const { stored } = log;
    if (this.#creating >= logsAtOnceMax || stored.nodes.length === 0 || log.replica !== undefined) return;
    // If the log exists but could not be opened yet, leave it to a pass.
    if (!logs.holds(stored) || logs.isHere(stored.id)) return;
    this.#creating += 1;
    void succeeds(log.createLog())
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
    await this.#inBatches([...this.#unsettled], (ids) => this.#open(ids));
    logs.known(meta.catalogue.end);
    await this.#inBatches([...this.#unsettled], (ids) => this.#create(ids));
  }

  async #removeStrays(): Promise<void> {
    const { logs, meta } = this.#options;
    const { catalogue } = meta;
    if (catalogue.end === this.#straysCheckedAt) return;
    const leftovers: number[] = [];
    for (const group of this.#strays) {
      if (catalogue.stream(group) !== undefined || !logs.isHere(group)) this.#strays.delete(group);
      else if ((logs.isStandalone && logs.isCatalogueCurrent) || group < catalogue.end) leftovers.push(group);
    }
    if (leftovers.length === 0) this.#straysCheckedAt = catalogue.end;
    await this.#inBatches(leftovers, async (groups) => {
      await Promise.all(groups.map((group) => succeeds(logs.remove(group))));
      return true;
    });
  }

  /** Opens the logs that exist, after rebuilding those that are corrupt. */
  async #open(ids: readonly number[]): Promise<boolean> {
    const { logs } = this.#options;
    const here = this.#withoutReplica(ids).filter(({ stored }) => logs.isHere(stored.id) && logs.holds(stored));
    await succeeds(logs.prepare(here.map(({ stored }) => stored)));
    for (const log of here) if (log.replica === undefined && !log.isDeleted) log.open();
    return true;
  }

  /** Creates the logs that are missing. Resolves with false if one could not be created. */
  async #create(ids: readonly number[]): Promise<boolean> {
    const { logs } = this.#options;
    const creations: Promise<boolean>[] = [];
    for (const log of this.#withoutReplica(ids)) {
      const { stored } = log;
      const isCurrent = logs.isCatalogueCurrent;
      // A stream that stays unsettled goes to the end, so that it doesn't hold up the others in the next pass.
      this.#unsettled.delete(stored.id);
      if (logs.holds(stored)) {
        this.#unsettled.add(stored.id);
        if (!logs.isHere(stored.id)) creations.push(succeeds(log.createLog()));
      } else if (!isCurrent) this.#deferred.add(stored.id);
    }
    return (await Promise.all(creations)).every(Boolean);
  }

  /** The streams among `ids` that have no replica. The others are settled. */
  #withoutReplica(ids: readonly number[]): StreamLog[] {
    return ids.flatMap((id) => {
      const log = this.#options.logOf(id);
      if (log !== undefined && log.replica === undefined && !log.isDeleted) return [log];
      this.#unsettled.delete(id);
      return [];
    });
  }

  /** @param work Resolves with whether to continue. */
  async #inBatches(ids: readonly number[], work: (ids: readonly number[]) => Promise<boolean>): Promise<void> {
    for (let batch = 0; batch * logsAtOnceMax < ids.length && !this.#isStopped; batch++) {
      if (batch > 0 && batch % batchesPerTask === 0) await sleep(this.#options.clock, 0);
      if (!(await work(ids.slice(batch * logsAtOnceMax, (batch + 1) * logsAtOnceMax)))) return;
    }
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
