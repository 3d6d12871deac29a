/**
 * The options and the result of `createNode`.
 * @module
 */

import type { Hono } from "hono";
import type { Logger } from "pino";
import type { JwtSettings } from "../access/jwt.ts";
import type { ArchiveContext } from "../archive/live/context.ts";
import type { TlsOptions } from "../base/tls-options.ts";
import type { LogOptions } from "../log/state/settings.ts";
import type { ClusterOptions } from "../model/cluster-options.ts";
import type { AcceptedExposure } from "../model/exposure.ts";
import type { Limits } from "../model/limits.ts";
import type { StreamSettings } from "../model/stream-settings.ts";
import type { Thresholds } from "../model/thresholds.ts";
import type { TracingOptions } from "../model/trace.ts";
import type { ApiSettings } from "../server/api/settings.ts";
import type { DebugContext } from "../server/service/debug-context.ts";

/** Options of `createNode`. */
export interface NodeOptions {
  /** Path of the data folder. It is created if it doesn't exist. */
  readonly dataFolder: string;
  /**
   * Address of the API port; port 0 picks a free one. Without it the node opens no API port, and clients reach it
   * through `app`.
   */
  readonly listen?: { readonly host: string; readonly port: number };
  /** Certificate of the API port. Without it, clients connect without TLS. */
  readonly tls?: TlsOptions;
  /**
   * Settings for bearer tokens (JWT). With them, or with a CA for client certificates, every caller must authenticate.
   */
  readonly tokens?: JwtSettings;
  /**
   * Addresses and CIDR ranges of proxies that terminate TLS. If set, only these proxies may connect without TLS, and
   * only their `X-Forwarded-For` is trusted.
   */
  readonly trustedProxies?: readonly string[];
  /** Addresses and CIDR ranges of proxies that forward TCP, and report the client's address by the PROXY protocol. */
  readonly proxyProtocolFrom?: readonly string[] | undefined;
  /** Silences the security warnings, for a node that is intentionally open to anyone who can reach it. */
  readonly insecure?: AcceptedExposure;
  /** By default, warnings and errors go to standard error as JSON lines. */
  readonly logger?: Logger;
  /**
   * Where to send OpenTelemetry traces. Without it, the node records no traces and doesn't load the tracing library.
   */
  readonly tracing?: TracingOptions | undefined;
  /** Returns the number of log lines that were dropped, for `/metrics`. Without it, dropped lines aren't counted. */
  readonly lostLogLines?: () => number;
  /**
   * Data sources for DebugService. `tailrace serve` provides them. Without them the service shows no settings or log
   * lines, and a request to change the log level applies to `logger`.
   */
  readonly debug?: Pick<DebugContext, "logLevel" | "recentLog" | "settings">;
  /** The node's id. It is stored when the data folder is first used, and can't change. Defaults to the stored id. */
  readonly nodeId?: string;
  /** Options for running in a cluster. Without them the node is standalone and has no peer port. */
  readonly cluster?: ClusterOptions;
  /** Enables subscriptions, which push records to HTTP endpoints. */
  readonly push?: PushOptions | undefined;
  /** Enables local retention, which moves old segments to a bucket or a shared folder. */
  readonly archive?: ArchiveOptions | undefined;
  /** Whether an append creates a stream that doesn't exist. Default: true. */
  readonly createOnAppend?: boolean;
  /** Limits on clients and their requests. */
  readonly limits?: Partial<Limits>;
  /** Defaults for the settings of new streams. */
  readonly streamDefaults?: Partial<StreamSettings>;
  /** Minimum time between two retention checks of a stream. Default: 10,000. */
  readonly retentionIntervalMs?: number;
  /** Rate at which the node checks its stored data for corruption; 0 turns that off. Default: 8 MiB. */
  readonly scrubBytesPerS?: number;
  /** Settings of the journal, memory and file handles. */
  readonly log?: Omit<LogOptions, "appendQueueMaxBytes">;
  readonly api?: Partial<Omit<ApiSettings, "drainGraceMs">>;
  /** @internal */
  readonly thresholds?: Partial<Thresholds> | undefined;
  /** Time limit for `close`. Open calls get most of this time to finish. Default: 25,000. */
  readonly shutdownGraceMs?: number;
}

/** The settings of push. All nodes of a cluster need the same ones. */
export interface PushOptions {
  /** Path of the file with the keys that seal the secrets of subscriptions: one on each line, and the first one seals. */
  readonly keyFile: string;
  /** Addresses and CIDR ranges that subscriptions may call besides public addresses, also by plain HTTP. */
  readonly allow?: readonly string[] | undefined;
}

/** The settings of the archive. */
export interface ArchiveOptions {
  /**
   * `s3://BUCKET/PREFIX`, or the path of a folder. All nodes of a cluster need the same one. A bucket's endpoint and
   * credentials come from the environment, as for AWS's own tools.
   */
  readonly location: string;
  /** Memory for objects that were read from the archive: 16 MiB or more. Default: 64 MiB, or less on a node with little memory. */
  readonly cacheBytes?: number | undefined;
  /** Deleted records leave the archive after one or two of these intervals. Default: one day. */
  readonly sweepIntervalMs?: number | undefined;
  /** The sizes of the objects. @internal */
  readonly sizes?: ArchiveContext["sizes"] | undefined;
}

/** A running node. */
export interface TailraceNode extends AsyncDisposable {
  /**
   * The node's routes, to mount in your own server: `server.route("/log", node.app)` in Hono, or `node.app.fetch`
   * anywhere.
   */
  readonly app: Hono;
  /** The URL at which the node listens, such as `http://127.0.0.1:8400`. Empty without `listen`. */
  readonly url: string;
  /** The IP addresses that the node listens on: a host name may have several. */
  readonly addresses: readonly string[];
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  /**
   * Resolves when `/readyz` first returns 200. A node in a cluster may serve requests before that, for example while
   * the cluster has no leader.
   */
  readonly ready: Promise<void>;
  /**
   * Resolves with the error after a fatal failure, such as a failed sync. The node then acknowledges no more appends,
   * and must be closed.
   */
  readonly failed: Promise<Error>;
  /**
   * Prepares for shutdown: the node stops reporting that it is ready, asks clients to reconnect, and transfers
   * leadership of its streams to other nodes. It keeps serving until `close`.
   */
  prepareToStop(): void;
  /**
   * Tells tailing clients to reconnect, lets accepted appends finish, then closes the log and the ports. `await using`
   * calls this method.
   */
  close(): Promise<void>;
}
