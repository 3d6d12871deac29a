import type { Logger } from "pino";
import { every } from "../../../base/every.ts";
import type { Clock, Timer } from "../../../host/clock.ts";
import { type AuditEntry, type AuditedFacts, entryFields, entryMessage, sanitized } from "./entry.ts";
import { type AuditedClient, Repetitions } from "./repetitions.ts";

/** Repeated calls are aggregated into one entry per interval. */
export const intervalMs = 60_000;

export interface AuditLogOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The id of this node. */
  readonly node: () => string;
  /** Stores an entry, given as JSON. */
  readonly store: (entry: string) => void;
}

/** Ids for the log line. An aggregated entry has none. */
export interface RequestIds {
  readonly requestId?: string | undefined;
  readonly traceId?: string | undefined;
}

/**
 * A node's audit trail. Each entry is written both as a line of the node's log and as a record of the stream `_audit`.
 */
export class AuditLog {
  readonly #options: AuditLogOptions;
  readonly #repetitions = new Repetitions();
  /** Has its own level, so that a quieter log keeps its audit lines. */
  readonly #lines: Logger;
  #timer: Timer | undefined;

  constructor(options: AuditLogOptions) {
    this.#options = options;
    this.#lines = options.logger.child({}, { level: "info" });
  }

  add(facts: AuditedFacts, client: AuditedClient, ids?: RequestIds): void {
    const { clock } = this.#options;
    const entry = this.#repetitions.add(sanitized(facts), client, clock.nowMicros());
    if (entry !== undefined) this.#write(entry, ids);
    this.#timer ??= every(clock, intervalMs, () => this.#endInterval());
  }

  /** Writes the pending aggregated entries. */
  close(): void {
    this.#timer?.cancel();
    for (const entry of this.#repetitions.endInterval(true)) this.#write(entry);
  }

  #endInterval(): void {
    for (const entry of this.#repetitions.endInterval()) this.#write(entry);
    if (!this.#repetitions.isEmpty) return;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #write(entry: AuditEntry, ids?: RequestIds): void {
    const { logger, node, store } = this.#options;
    const fields = entryFields(entry, node());
    if (logger.level !== "silent") this.#lines.info({ ...ids, audit: fields }, entryMessage(entry));
    store(JSON.stringify(fields));
  }
}
