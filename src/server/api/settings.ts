/**
 * Settings of the API port, excluding the node's limits.
 * @module
 */
import type { PortSettings } from "../../http/port.ts";

export interface ApiSettings extends PortSettings {
  /**
   * Origins whose web pages may call the API; `*` allows all. If undefined, a node that listens on a loopback address
   * allows only loopback origins, and any other node allows all.
   */
  readonly corsOrigins?: readonly string[] | undefined;
  /** Whether the port serves the console at `/console/`. */
  readonly console: boolean;
  /** Time limit for receiving the body of a unary request, or one message of a streaming call. */
  readonly bodyTimeoutMs: number;
  /** Limit for the bytes of all requests that are being received or served. A node's default is its `appendQueueMaxBytes`. */
  readonly requestBodiesMaxBytes: number;
  /** How long calls may continue when the node stops. Then they are aborted. */
  readonly drainGraceMs: number;
}

export const defaultApiSettings: ApiSettings = {
  console: true,
  connectionsMax: 10_000,
  callsPerConnectionMax: 1_000,
  headersMaxBytes: 64 << 10,
  idleTimeoutMs: 75_000,
  bodyTimeoutMs: 60_000,
  requestBodiesMaxBytes: 256 << 20,
  pingIntervalMs: 20_000,
  windowBytes: 8 << 20,
  drainGraceMs: 20_000,
};
