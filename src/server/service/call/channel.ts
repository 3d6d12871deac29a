import type { Caller } from "../../../access/caller.ts";
import type { ClientUsage } from "../../../model/client-usage.ts";

/** The link between a call and its client. An HTTP exchange is one, and so is `LocalChannel`. */
export interface Channel {
  /** Set for a call from within the process, which needs no credential. */
  readonly caller?: Caller;
  /** Empty if it is unknown. */
  readonly clientAddress: string;
  /** Another node forwarded the call. */
  readonly isForwarded: boolean;
  /** The client has too many connections. */
  readonly isExcess: boolean;
  /** The client connected directly, although only trusted proxies may. */
  readonly hasBypassedProxies: boolean;
  /** The client that the call counts against. Undefined if no per-client limits apply. */
  client: ClientUsage | undefined;
  /** Whether a client that has stopped reading may stay connected. By default, it may not. */
  mayPause: (() => boolean) | undefined;
  /** Whether the response is complete, or the client is gone. */
  readonly isClosed: boolean;
  /** The call's metadata with this lower-case name. */
  header(name: string): string | undefined;
  /** Calls `listener` once: with true if the response is complete, with false if the client left before. */
  whenClosed(listener: (isComplete: boolean) => void): void;
  /** Disconnects the client if it reads nothing for `maxMs`. */
  shortenStallLimit(maxMs: number): void;
}

/** The channel of a call from within the process. */
export class LocalChannel implements Channel {
  readonly caller: Caller;
  readonly certificate = undefined;
  readonly clientAddress = "";
  readonly isForwarded = false;
  readonly isExcess = false;
  readonly hasBypassedProxies = false;
  client: ClientUsage | undefined;
  mayPause: (() => boolean) | undefined;
  isClosed = false;
  readonly #listeners: ((isComplete: boolean) => void)[] = [];

  constructor(caller: Caller) {
    this.caller = caller;
  }

  header(): undefined {
    return undefined;
  }

  whenClosed(listener: (isComplete: boolean) => void): void {
    if (this.isClosed) listener(false);
    else this.#listeners.push(listener);
  }

  shortenStallLimit(): void {}

  close(): void {
    this.isClosed = true;
    for (const listener of this.#listeners.splice(0)) listener(true);
  }
}
