/**
 * Owns the objects of the streams that have any, the *resident* ones. Any other stream is only rows: its entry in the
 * catalogue, its log's state, and what this process must not forget about it.
 * - A stream never has two sets of objects. Its replica is opened and dropped together with them.
 * - Above `residentMax`, the objects of streams that haven't been used lately are dropped.
 * See also: the rows of replicas (`replica/idle-replicas.ts`), what a log's row says (`hints.ts`).
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { keptBytesOf } from "../model/archive-list.ts";
import type { Thresholds } from "../model/thresholds.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { closeIn, hasArchiveList } from "./hints.ts";
import { LocalStream, type StreamArchive } from "./local-stream.ts";
import { type StreamContext, StreamLog } from "./stream-log.ts";
import type { CopyFacts } from "./types.ts";

export interface ResidentStreamsOptions {
  readonly context: StreamContext;
  readonly meta: { readonly catalogue: CatalogueView };
  readonly archive: StreamArchive | undefined;
  readonly clock: Clock;
  readonly thresholds: Pick<Thresholds, "residentMax" | "residentMinMs">;
}

/** A round ends after this many streams that are in use, because there may be many more than `residentMax`. */
const inUsePerRoundMax = 2_000;

export class ResidentStreams {
  /** How many streams have been made resident, and how many have been dropped again. */
  readonly counts = { opened: 0, dropped: 0 };
  readonly #options: ResidentStreamsOptions;
  /** In the order in which the next round visits them. */
  readonly #byId = new Map<number, LocalStream>();
  readonly #byName = new Map<string, LocalStream>();
  /** `StreamLog.lastOffsets` of the dropped streams whose local copy doesn't reach them. */
  readonly #seen = new IdRows("logStart", "highWatermark");
  /** Of the dropped streams that had loaded a list of archived pieces. */
  readonly #archived = new IdRows("bytes");
  readonly #reopen = (id: number) => this.get(id);
  #mayDrop = false;
  #timer: Timer | undefined;

  constructor(options: ResidentStreamsOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#byId.size;
  }

  resident(id: number): LocalStream | undefined {
    return this.#byId.get(id);
  }

  /** Makes the stream resident. Undefined unless the catalogue has it. */
  get(id: number): LocalStream | undefined {
    const known = this.#byId.get(id);
    if (known) return used(known);
    const stored = this.#options.meta.catalogue.stream(id);
    return stored && this.open(stored);
  }

  /** Like `get`. Drafts count. */
  named(name: string): LocalStream | undefined {
    const known = this.#byName.get(name);
    if (known) return used(known);
    const id = this.#options.meta.catalogue.idOf(name);
    return id === undefined ? undefined : this.get(id);
  }

  /** Creates nothing. Drafts count. */
  idOf(name: string): number | undefined {
    return this.#byName.get(name)?.id ?? this.#options.meta.catalogue.idOf(name);
  }

  /** Creates nothing. Undefined unless this node has a copy of the stream. */
  peek(id: number): CopyFacts | undefined {
    const { logs } = this.#options.context;
    const log = this.#byId.get(id)?.log;
    const storage = log ? log.replica?.storage : logs.idle(id);
    if (storage === undefined) return undefined;
    const { durableEnd, base } = storage;
    const isCommitted = logs.isStandalone || storage.knownCommit >= durableEnd.index;
    const idleCommit = isCommitted ? durableEnd : { index: storage.knownCommit, offset: base.offset };
    return {
      commit: log?.replica?.commit ?? idleCommit,
      baseOffset: base.offset,
      storedBytes: storage.storedBytes,
      appendTimeMicros: durableEnd.appendTimeMicros,
      leadingTerm: log ? log.replica?.status.leadingTerm : logs.isStandalone ? durableEnd.term + 1 : undefined,
      close: log?.isLoaded ? (log.closeReason ?? "open") : closeIn(storage.hints),
    };
  }

  /** The size of a copy's archived records. Undefined until the stream has been loaded, unless it has none. */
  archivedBytesOf(id: number): number | undefined {
    const log = this.#byId.get(id)?.log;
    if (log?.isLoaded) return keptBytesIn(log) ?? 0;
    const hints = this.#options.context.logs.peek(id)?.hints;
    if (hints === undefined) return undefined;
    if (!hasArchiveList(hints)) return 0;
    return this.#archived.has(id) ? this.#archived.get(id, "bytes") : undefined;
  }

  /** Includes all streams for which `archivedBytesOf` is above 0. */
  *mayBeArchived(): Iterable<number> {
    yield* this.#byId.keys();
    for (const id of this.#archived) if (!this.#byId.has(id)) yield id;
  }

  /** Creates the objects of a stream that has none. */
  open(stored: StoredStream): LocalStream {
    const { context, archive } = this.#options;
    const { id } = stored;
    const log = new StreamLog(stored, undefined, context);
    // The node's usage has counted the log all along.
    log.countedBytes = context.logs.peek(id)?.storedBytes ?? 0;
    if (this.#seen.has(id)) {
      log.saw({ logStart: this.#seen.get(id, "logStart"), highWatermark: this.#seen.get(id, "highWatermark") });
      this.#seen.delete(id);
    }
    const stream = this.add(new LocalStream(log, archive, this.#reopen));
    this.counts.opened += 1;
    log.open();
    if (log.replica === undefined) log.recount();
    return stream;
  }

  add(stream: LocalStream): LocalStream {
    this.#byId.set(stream.id, stream);
    this.#byName.set(stream.name, stream);
    this.#schedule();
    return stream;
  }

  /** Called when a stream was deleted. */
  remove({ id, creation: { name } }: StoredStream): void {
    if (this.#byName.get(name)?.id === id) this.#byName.delete(name);
    this.#byId.delete(id);
    this.#seen.delete(id);
    this.#archived.delete(id);
  }

  /** Has the effects of `StreamLog.changed` for a recovery, on a stream that is not resident. */
  recovered(id: number): void {
    // rule idle-recovery-voids-seen-end: otherwise a node would keep reporting the end of the lost copies
    this.#seen.delete(id);
    this.#options.context.logs.recovered(id);
  }

  allowDrops(): void {
    this.#mayDrop = true;
    this.#schedule();
  }

  stop(): void {
    this.#mayDrop = false;
    this.#timer?.cancel();
  }

  #schedule(): void {
    const { clock, thresholds } = this.#options;
    if (this.#timer || !this.#mayDrop || this.size <= thresholds.residentMax) return;
    this.#timer = clock.after(thresholds.residentMinMs, () => {
      this.#timer = undefined;
      this.#round();
      this.#schedule();
    });
  }

  /** The clock algorithm: a stream that was used since its last visit gets another round. */
  #round(): void {
    let [visitsLeft, inUse] = [this.size, 0];
    for (const [id, stream] of this.#byId) {
      if (visitsLeft-- === 0 || inUse === inUsePerRoundMax || this.size <= this.#options.thresholds.residentMax) return;
      const { log } = stream;
      if (log.wasUsed) log.wasUsed = false;
      else if (this.#drop(stream)) continue;
      else inUse += 1;
      this.#byId.delete(id);
      this.#byId.set(id, stream);
    }
  }

  #drop(stream: LocalStream): boolean {
    const { log, id } = stream;
    if (log.isInUse) return false;
    const archivedBytes = log.isLoaded ? keptBytesIn(log) : undefined;
    const { replica, isLoaded } = log;
    const { logStart, highWatermark } = log.seenOffsets;
    const isCovered = highWatermark <= (replica?.commit.offset ?? 0);
    // A follower may have got another list without loading it.
    if (!isLoaded && replica?.storage.hints === undefined) this.#archived.delete(id);
    stream.drop();
    // rule seen-offsets-outlive-objects: otherwise a lagging copy could take this node's readers back
    if (!isCovered) {
      this.#seen.set(id, "logStart", logStart);
      this.#seen.set(id, "highWatermark", highWatermark);
    }
    if (archivedBytes !== undefined) this.#archived.set(id, "bytes", archivedBytes);
    this.#byId.delete(id);
    if (this.#byName.get(stream.name) === stream) this.#byName.delete(stream.name);
    this.counts.dropped += 1;
    return true;
  }
}

function used(stream: LocalStream): LocalStream {
  stream.log.wasUsed = true;
  return stream;
}

function keptBytesIn({ machine }: StreamLog): number | undefined {
  const { archive } = machine.facts;
  return archive && keptBytesOf(archive);
}
