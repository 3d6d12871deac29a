import type { ClientUsage } from "../../../model/client-usage.ts";

/** The link between a call and its client. It hides the rest of an HTTP exchange from operations. */
export interface Channel {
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
  mayPause: boolean;
  /** From when on a blocked response means that the client isn't reading. Undefined if the response isn't blocked. */
  readonly blockedSinceMs: number | undefined;
  /** Counts the bytes of a blocked response. Undefined if a reservation covers them. */
  unsent: { count(channel: Channel, bytes: number): void } | undefined;
  /** The size of the request's URL and headers. */
  readonly headBytes: number;
  /** Whether the whole request has arrived. */
  readonly isReceived: boolean;
  /** Whether the response is complete, or the client is gone. */
  readonly isClosed: boolean;
  /** The call's metadata with this lower-case name. */
  header(name: string): string | undefined;
  /** Calls `listener` once: with true if the response is complete, with false if the client left before. */
  whenClosed(listener: (isComplete: boolean) => void): void;
  /** Disconnects the client if it reads nothing for `maxMs`. */
  shortenStallLimit(maxMs: number): void;
  /** Breaks off the response, as if its client had stalled for too long. */
  breakOff(): void;
}
