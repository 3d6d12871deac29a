/**
 * An API port over in-memory streams, for protocol tests. Appends can be delayed or rejected.
 * @module
 */

import { pino } from "pino";
import { Registry } from "prom-client";
import type { JwtVerifier } from "../../../src/access/jwt.ts";
import type { TlsPaths } from "../../../src/base/tls-options.ts";
import { type EventLoop, systemClock } from "../../../src/host/clock.ts";
import { TlsFiles } from "../../../src/host/tls-files.ts";
import { defaultLimits, type Limits } from "../../../src/model/limits.ts";
import type { MemoryBudgets } from "../../../src/model/memory-budgets.ts";
import type { ClusterView } from "../../../src/routing/cluster-view.ts";
import type { Api } from "../../../src/server/api/api.ts";
import type { ApiSettings } from "../../../src/server/api/settings.ts";
import { StandaloneCluster } from "../../../src/server/api/standalone-cluster.ts";
import { AuditLog } from "../../../src/server/service/audit/audit-log.ts";
import type { OpenCalls } from "../../../src/server/service/auth/open-calls.ts";
import type { Permissions } from "../../../src/server/service/auth/permissions.ts";
import type { NodeState } from "../../../src/server/service/context.ts";
import type { LocalStreams } from "../../../src/stream/local-streams.ts";
import { builtInSettings } from "../../../src/stream/settings.ts";
import type { Streams } from "../../../src/stream/types.ts";
import { ampleBudgets } from "../../support/ample-budgets.ts";
import { createTestApi } from "../../support/api.ts";
import { MemoryFolder } from "../../support/memory-folder.ts";
import { streamsOf } from "../../support/streams.ts";

export interface TestNode {
  readonly url: string;
  readonly port: number;
  readonly folder: MemoryFolder;
  readonly streams: Streams;
  readonly meta: LocalStreams["meta"];
  /** A test may change the state. */
  state: NodeState;
  /** Lines of the log, parsed. */
  readonly logged: { msg: string; callId?: string; err?: { message: string } }[];
  /** Entries of the audit log, if `isAudited` is set. */
  readonly audited: Record<string, unknown>[];
  readonly api: Api;
  readonly registry: Registry;
  close(): Promise<void>;
}

export interface TestNodeOptions {
  readonly limits?: Partial<Limits>;
  readonly budgets?: MemoryBudgets;
  readonly settings?: Partial<ApiSettings>;
  readonly createOnAppend?: boolean;
  /** The clock for the API's waits and deadlines. */
  readonly apiClock?: EventLoop;
  /** By default, a free port. */
  readonly port?: number;
  /** Wraps the streams that the API uses. */
  readonly wrap?: (streams: Streams) => Streams;
  /** The cluster that the node reports. By default, it is a standalone node. */
  readonly cluster?: ClusterView;
  readonly tls?: TlsPaths;
  readonly tokens?: JwtVerifier;
  readonly permissions?: Permissions;
  readonly openCalls?: OpenCalls;
  readonly isAudited?: boolean;
}

export async function startTestNode(options: TestNodeOptions = {}): Promise<TestNode> {
  const limits = { ...defaultLimits, ...options.limits };
  const folder = new MemoryFolder();
  const { createOnAppend = true } = options;
  const inner = await streamsOf(folder, { limits, createOnAppend });
  const streams = options.wrap?.(inner) ?? inner;
  const registry = new Registry();
  const logged: TestNode["logged"] = [];
  const logger = pino({ level: "info" }, { write: (line: string) => void logged.push(JSON.parse(line)) });
  const standalone = { id: "n1", clusterId: "00", apiUrl: "http://n1:8400", version: "0.0.0-test", streams: inner };
  const cluster = options.cluster ?? new StandaloneCluster({ ...standalone, health: () => ({ kind: "serving" }) });
  const node: { state: NodeState } = { state: { kind: "serving", streams, cluster } };
  const { tls, tokens, permissions, openCalls } = options;
  const files = tls && (await TlsFiles.open(tls, { clock: systemClock, onUnusable: (error) => logger.error(error) }));
  const audited: TestNode["audited"] = [];
  const store = (entry: string) => void audited.push(JSON.parse(entry));
  const audit = options.isAudited ? new AuditLog({ clock: systemClock, logger, node: () => "n1", store }) : undefined;
  const api = createTestApi({
    budgets: options.budgets ?? ampleBudgets,
    state: () => node.state,
    limits,
    newStreamSettings: createOnAppend ? builtInSettings : undefined,
    clock: options.apiClock ?? systemClock,
    logger,
    registry,
    version: "0.0.0-test",
    settings: { drainGraceMs: 2000, ...options.settings },
    tls: files && { files, isRequired: true },
    tokens,
    ...(audit && { audit }),
    ...(permissions === undefined ? {} : { permissions }),
    ...(openCalls === undefined ? {} : { openCalls }),
  });
  const { url, port } = await api.listen({ host: "127.0.0.1", port: options.port ?? 0 });
  const close = async () => {
    await api.close();
    audit?.close();
    files?.close();
    tokens?.close();
  };
  return Object.assign(node, { url, port, folder, streams, meta: inner.meta, logged, audited, api, registry, close });
}
