import type { Logger } from "pino";
import type { Clock, Timer } from "../../host/clock.ts";
import { type AuditEntry, type AuditedFacts, entryFields, entryWords, shortened } from "./entry.ts";
import { Repetitions } from "./repetitions.ts";

/** How long repeated calls are counted until they become an entry. */
export const intervalMs = 60_000;

export interface AuditLogOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The id of this node. */
  readonly node: () => string;
  /** Stores an entry, which is JSON. */
  readonly store: (entry: string) => void;
}

/** For the line in the log. An entry that counts several calls has none. */
export interface RequestIds {
  readonly requestId?: string | undefined;
  readonly traceId?: string | undefined;
}

/** The audit of a node. Each entry is a line of its log and a record of the stream `_audit`. */
export class AuditLog {
  readonly #options: AuditLogOptions;
  readonly #repetitions = new Repetitions();
  #timer: Timer | undefined;

  constructor(options: AuditLogOptions) {
    this.#options = options;
  }

  /** @param client The subject or the network that the call counts for. */
  add(facts: AuditedFacts, client: string, ids?: RequestIds): void {
    const { clock } = this.#options;
    const entry = this.#repetitions.add(shortened(facts), client, clock.nowMicros());
    if (entry !== undefined) this.#write(entry, ids);
    this.#timer ??= clock.after(intervalMs, () => this.#endInterval());
  }

  /** Writes what was only counted until now. */
  close(): void {
    this.#timer?.cancel();
    for (const entry of this.#repetitions.endInterval()) this.#write(entry);
  }

  #endInterval(): void {
    this.#timer = undefined;
    for (const entry of this.#repetitions.endInterval()) this.#write(entry);
    if (!this.#repetitions.isEmpty) this.#timer = this.#options.clock.after(intervalMs, () => this.#endInterval());
  }

  #write(entry: AuditEntry, ids?: RequestIds): void {
    const { logger, node, store } = this.#options;
    const fields = entryFields(entry, node());
    logger.info({ ...ids, audit: fields }, entryWords(entry));
    store(JSON.stringify(fields));
  }
}
