/**
 * What clients were promised about one stream, and the checks of those promises:
 * - no acknowledged record vanishes before its time, by expiry or by retention;
 * - each batch is stored once, and nothing follows a close;
 * - a deleted stream never accepts an append again.
 * Times are true times, in virtual milliseconds.
 * @module
 */
import type { AppendResult } from "../../stream/types.ts";
import { must } from "../common/must.ts";
import type { CatalogueProcess } from "./node.ts";

/** How long a stream must be kept. At most one is above 0. */
export interface Keeping {
  readonly idleMs: number;
  readonly untilMs: number;
  readonly retentionMs: number;
}

/** An acknowledged append. */
export interface Acknowledged {
  readonly result: AppendResult;
  /** The offset after the batch, if the writer's batches are stored once each. */
  readonly expectedEnd: number;
  /** When the first attempt began, and when the acknowledged one did. */
  readonly firstSentMs: number;
  readonly sentMs: number;
  /** The leader had no agreed time, so the batch may have the time of a wrong clock. */
  readonly mayBeMisdated: boolean;
}

/** Right clocks differ from the true time by at most this much. */
export const clockErrorMaxMs = 100;

export class Ledger {
  readonly id: number;
  readonly keeping: Keeping;
  /** When a node first knew that the stream had expired or was deleted. */
  goneAtMs: number | undefined;
  /** The end of the stream, once a client or a node has seen its close. */
  closedAt: number | undefined;
  /** A batch may have the time of a wrong clock, which can make the stream forget its producer. */
  mayBeMisdated = false;
  #deletedAtMs = Number.POSITIVE_INFINITY;
  #keptUntilMs: number;
  #end = 0;
  /** The end of each acknowledged batch, and until when retention must keep it. */
  readonly #retained: { readonly end: number; readonly untilMs: number }[] = [];

  constructor(id: number, keeping: Keeping, createdMs: number) {
    this.id = id;
    this.keeping = keeping;
    const { idleMs, untilMs } = keeping;
    this.#keptUntilMs = idleMs > 0 ? createdMs + idleMs : untilMs - clockErrorMaxMs;
  }

  get expires(): boolean {
    return this.keeping.idleMs + this.keeping.untilMs > 0;
  }

  acknowledged({ result, expectedEnd, firstSentMs, sentMs, mayBeMisdated }: Acknowledged): void {
    const { id, keeping } = this;
    must(
      result.duplicate === true || sentMs < this.#deletedAtMs,
      `an append to the deleted stream ${id} was acknowledged`,
    );
    if (result.startOffset === undefined) return;
    must(result.nextOffset === expectedEnd, `a batch of stream ${id} ends at ${result.nextOffset}, not ${expectedEnd}`);
    this.#reached(result.nextOffset, result.closeReason !== undefined);
    if (keeping.idleMs > 0) this.#keptUntilMs = Math.max(this.#keptUntilMs, firstSentMs + keeping.idleMs);
    const untilMs = firstSentMs + keeping.retentionMs - 2 * clockErrorMaxMs;
    if (!mayBeMisdated && result.nextOffset > result.startOffset)
      this.#retained.push({ end: result.nextOffset, untilMs });
    this.#checkKept();
  }

  /** Checks what a node would tell its clients now. */
  check({ streams }: CatalogueProcess, nowMs: number): void {
    const { id, keeping } = this;
    const stream = streams.byId(id);
    if (streams.isDeleted(id)) this.#deletedAtMs = Math.min(this.#deletedAtMs, nowMs);
    if (streams.isDeleted(id) || stream?.log.hasExpired) this.goneAtMs ??= nowMs;
    this.#checkKept();
    if (stream?.log.isLoaded !== true) return;
    this.#reached(stream.highWatermark, stream.closed);
    const lost = this.#retained.find(
      ({ end, untilMs }) => end <= stream.logStart && (keeping.retentionMs === 0 || nowMs < untilMs),
    );
    must(lost === undefined, `records of stream ${id} below ${lost?.end} vanished before their time`);
  }

  #reached(end: number, isClosed: boolean): void {
    this.#end = Math.max(this.#end, end);
    if (isClosed) this.closedAt = Math.min(this.closedAt ?? end, end);
    must(
      this.#end <= (this.closedAt ?? this.#end),
      `records follow the close of stream ${this.id} at ${this.closedAt}`,
    );
  }

  #checkKept(): void {
    const earlyMs = (this.expires ? this.#keptUntilMs : Number.POSITIVE_INFINITY) - (this.goneAtMs ?? Number.NaN);
    must(!(earlyMs > 0), `stream ${this.id} vanished before its time, by ${earlyMs} ms`);
  }
}
