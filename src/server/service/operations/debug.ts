/**
 * The operations of DebugService. Except for GetNodeReports, they don't need the streams or the cluster, so they work on
 * a node that is stuck during startup.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import type { Registry } from "prom-client";
import { present } from "../../../base/assert.ts";
import { sleepAtMost } from "../../../base/sleep.ts";
import { Waker } from "../../../base/waker.ts";
import type { LogLevel } from "../../../host/log-level.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { logLevelMaxS, logLevels } from "../../../model/log-levels.ts";
import { cpuProfileMaxMs } from "../../../model/profile-limits.ts";
import { redactedJson } from "../../../model/redact.ts";
import { askForReport, reportOf } from "../../../routing/node-reports.ts";
import {
  DebugService,
  type GetActivityRequest,
  type GetActivityResponse,
  GetActivityResponseSchema,
  type GetDiagnosticsRequest,
  type GetDiagnosticsResponse,
  GetDiagnosticsResponseSchema,
  type GetLogLevelRequest,
  type GetLogLevelResponse,
  GetLogLevelResponseSchema,
  type GetNodeReportsRequest,
  type GetNodeReportsResponse,
  GetNodeReportsResponseSchema,
  type GetRecentLogRequest,
  type GetRecentLogResponse,
  GetRecentLogResponseSchema,
  type LaggingConsumer,
  LaggingConsumerSchema,
  type LogLevel as LogLevelMessage,
  LogLevelSchema,
  type ProfileRequest,
  type ProfileResponse,
  ProfileResponseSchema,
  type SetLogLevelRequest,
  type SetLogLevelResponse,
  SetLogLevelResponseSchema,
} from "../../../wire/gen/tailrace/v1/debug_pb.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, type NodeState, openCluster } from "../context.ts";
import type { DebugContext } from "../debug-context.ts";
import { operationsOf } from "../operation.ts";
import { getServers } from "./cluster.ts";

const laggingConsumersMax = 20;

const observing = { of: "cluster", operation: "observe" } as const;
const administering = { of: "cluster", operation: "administer" } as const;

export const debugService = operationsOf(DebugService, {
  getActivity: { needs: observing, run: getActivity },
  getNodeReports: { needs: observing, run: getNodeReports },
  getDiagnostics: { needs: observing, run: getDiagnostics },
  getLogLevel: { needs: observing, run: getLogLevel },
  setLogLevel: { needs: administering, run: setLogLevel },
  // The log contains audit entries, which name callers.
  getRecentLog: { needs: administering, run: getRecentLog },
  profile: { needs: administering, run: profile },
});

async function getActivity(api: ApiContext, request: Pick<GetActivityRequest, "nodeId">): Promise<GetActivityResponse> {
  const { started, registry, inspection } = debugContext(api, request);
  // Reading the lags may wait for other nodes. Do it first, so that no wait separates the counters below from the
  // uptime.
  const laggingConsumers = await laggingConsumersIn(registry);
  const samples = (name: string) => samplesOf(registry, name);
  const sum = (some: readonly { value: number }[]) => some.reduce((total, { value }) => total + value, 0);
  const calls = await samples("calls_total");
  const diskAvailableBytes = await gaugeOf(registry, "disk_available_bytes");
  const diskSizeBytes = await gaugeOf(registry, "disk_size_bytes");
  const { cpuMicros, residentBytes } = inspection.usage();
  const { appendTimes } = api;
  return create(GetActivityResponseSchema, {
    started: fromMicros(started.micros),
    uptimeMs: toUint64(api.clock.monotonicMs() - started.monotonicMs),
    calls: toUint64(sum(calls)),
    failedCalls: toUint64(sum(calls.filter(({ labels }) => labels["code"] !== "ok" && labels["code"] !== "canceled"))),
    appendedRecords: toUint64(sum(await samples("appended_records_total"))),
    appendedBytes: toUint64(sum(await samples("appended_bytes_total"))),
    readRecords: toUint64(sum(await samples("read_records_total"))),
    readBytes: toUint64(sum(await samples("read_bytes_total"))),
    timedAppends: toUint64(appendTimes.count),
    appendMicros: toUint64(appendTimes.sumMs * 1000),
    cpuMicros: toUint64(cpuMicros),
    residentBytes: toUint64(residentBytes),
    diskAvailableBytes,
    diskSizeBytes,
    connections: sum(await samples("connections")),
    tails: sum(await samples("tails")),
    slowStreams: appendTimes
      .slowest()
      .map(({ stream, longestMs }) => ({ stream, longestAppendMicros: toUint64(longestMs * 1000) })),
    laggingConsumers,
  });
}

async function laggingConsumersIn(registry: Registry): Promise<LaggingConsumer[]> {
  const lags = await Promise.all(["cursor", "consumer_group"].map((of) => samplesOf(registry, `${of}_lag_records`)));
  const lagging = lags.flat().filter(({ value }) => value > 0);
  const largest = lagging.sort((a, b) => b.value - a.value).slice(0, laggingConsumersMax);
  return largest.map(({ labels: { stream, cursor, group }, value }) =>
    create(LaggingConsumerSchema, {
      stream: String(stream),
      name: String(cursor ?? group),
      isGroup: group !== undefined,
      records: toUint64(value),
    }),
  );
}

/** The samples of a metric. Empty during startup, until the metric is registered. */
async function samplesOf(registry: Registry, name: string) {
  return (await registry.getSingleMetric(`tailrace_${name}`)?.get())?.values ?? [];
}

/** Undefined while the value is unknown. */
async function gaugeOf(registry: Registry, name: string): Promise<bigint | undefined> {
  const [sample] = await samplesOf(registry, name);
  return sample && Number.isFinite(sample.value) ? toUint64(sample.value) : undefined;
}

async function getNodeReports(
  api: ApiContext,
  request: GetNodeReportsRequest,
  call: Call,
): Promise<GetNodeReportsResponse> {
  const { peers } = openCluster(api);
  const status = await getServers(api, request, call);
  const self = present(
    status.servers.find(({ isSelf }) => isSelf),
    "a node lists itself",
  );
  const own = reportOf(self.id, status, getActivity(api, { nodeId: "" }));
  const others = status.servers
    .filter((server) => server !== self)
    .map((server) =>
      askForReport(present(peers, "a node that knows others has peers"), server, request.namesMax, call),
    );
  const reports = await call.race(Promise.all([own, ...others]));
  return create(GetNodeReportsResponseSchema, { reports, now: fromMicros(api.clock.nowMicros()) });
}

async function getDiagnostics(
  api: ApiContext,
  request: GetDiagnosticsRequest,
  call: Call,
): Promise<GetDiagnosticsResponse> {
  const debug = debugContext(api, request);
  const facts = debug.inspection.facts();
  const volume = await call.race(debug.inspection.volume());
  return create(GetDiagnosticsResponseSchema, {
    nodeId: debug.nodeId(),
    version: debug.version,
    state: stateText(api.state()),
    started: fromMicros(debug.started.micros),
    now: fromMicros(api.clock.nowMicros()),
    logLevel: levelMessage(debug.logLevel),
    process: {
      ...facts,
      memoryMaxBytes: toUint64(facts.memoryMaxBytes),
      memoryAvailableBytes: toUint64(facts.memoryAvailableBytes),
      residentBytes: toUint64(facts.residentBytes),
      heapUsedBytes: toUint64(facts.heapUsedBytes),
    },
    ...(volume && {
      volume: {
        fileSystemType: volume.fileSystemType,
        sizeBytes: toUint64(volume.sizeBytes),
        freeBytes: toUint64(volume.freeBytes),
        freeInodes: toUint64(Math.min(volume.freeInodes, Number.MAX_SAFE_INTEGER)),
      },
    }),
    settings: [...(debug.settings?.() ?? [])],
    metrics: await call.race(debug.registry.metrics()),
  });
}

async function getLogLevel(api: ApiContext, request: GetLogLevelRequest): Promise<GetLogLevelResponse> {
  const { logLevel } = debugContext(api, request);
  return create(GetLogLevelResponseSchema, { logLevel: levelMessage(logLevel) });
}

async function setLogLevel(api: ApiContext, request: SetLogLevelRequest, call: Call): Promise<SetLogLevelResponse> {
  const { logLevel } = debugContext(api, request);
  const { level, durationS } = request;
  if (!logLevels.some((known) => known === level)) {
    throw invalidField("level", "it is not a log level", `Use one of ${logLevels.join(", ")}`);
  }
  if (durationS > logLevelMaxS) {
    const hint = "Use a shorter time, or 0 for no limit";
    throw invalidField("duration_s", `${durationS} is more than ${logLevelMaxS}`, hint);
  }
  call.target = durationS === 0 ? `log level ${level}` : `log level ${level} for ${durationS} s`;
  logLevel.set(level, { cause: `set by call ${call.id}`, durationS: durationS === 0 ? undefined : durationS });
  return create(SetLogLevelResponseSchema, { logLevel: levelMessage(logLevel) });
}

async function getRecentLog(api: ApiContext, request: GetRecentLogRequest): Promise<GetRecentLogResponse> {
  const { recentLog } = debugContext(api, request);
  if (recentLog === undefined) throw embedded("Cannot return the recent log");
  const { lines, omitted } = recentLog.read();
  return create(GetRecentLogResponseSchema, {
    lines: lines.map((line) => redactedJson(JSON.parse(line))),
    omitted: toUint64(omitted),
  });
}

async function profile(api: ApiContext, request: ProfileRequest, call: Call): Promise<ProfileResponse> {
  const { inspection } = debugContext(api, request);
  const { kind } = request;
  switch (kind.case) {
    case "cpuMs": {
      if (kind.value < 1 || kind.value > cpuProfileMaxMs) {
        const why = `${kind.value} is not between 1 and ${cpuProfileMaxMs}`;
        throw invalidField("cpu_ms", why, "Use a time in that range");
      }
      call.target = `CPU profile of ${kind.value} ms`;
      const cpuProfile = await inspection.profileCpu(() => sleep(api, kind.value, call));
      if (call.ended !== undefined) throw call.ended;
      call.authorize();
      return create(ProfileResponseSchema, { cpuProfile });
    }
    case "heap": {
      if (!kind.value) throw invalidField("heap", "it is false", "Set it to true, or set cpu_ms");
      call.target = "heap summary";
      const types = await inspection.summarizeHeap();
      call.authorize();
      const heapTypes = types.map(({ name, count, bytes }) => ({
        name,
        count: toUint64(count),
        bytes: toUint64(bytes),
      }));
      return create(ProfileResponseSchema, { heapTypes });
    }
    case undefined:
      throw invalidField("kind", "it is missing", "Set one of cpu_ms and heap");
  }
}

/** Resolves early if the client disconnects or the node stops. */
async function sleep(api: ApiContext, delayMs: number, call: Call): Promise<void> {
  const waker = new Waker();
  const stops = [call.onEnd(waker.wake), api.drain.onDrain(waker.wake)];
  await sleepAtMost(api.clock, waker, delayMs);
  for (const stop of stops) stop();
}

/** @throws {TailraceError} The request is meant for another node. */
function debugContext(api: ApiContext, { nodeId }: { nodeId: string }): DebugContext {
  const { debug } = api;
  if (debug === undefined) throw embedded("Cannot inspect the node");
  const own = debug.nodeId();
  if (nodeId === "" || nodeId === own) return debug;
  throw new TailraceError("cluster_refused", {
    what: `Cannot inspect node ${JSON.stringify(nodeId.slice(0, 63))}`,
    why:
      own === "" ? "the request reached a node that is opening its data folder" : `the request reached node "${own}"`,
    todo: "Connect to the node directly, not through a load balancer",
  });
}

function embedded(what: string): TailraceError {
  const why = "the node is embedded in another program";
  return new TailraceError("not_built", { what, why, todo: "Use the tools of that program" });
}

function stateText(state: NodeState): string {
  switch (state.kind) {
    case "serving": {
      const why = state.notReadyFor?.();
      return why === undefined ? "serving" : `not ready: ${why}`;
    }
    case "recovering":
      return `starting: ${state.progress}`;
    case "failed":
      return `failed: ${state.why}`;
  }
}

function levelMessage({ state: { level, limit } }: LogLevel): LogLevelMessage {
  if (limit === undefined) return create(LogLevelSchema, { level });
  return create(LogLevelSchema, { level, until: fromMicros(limit.untilMicros), returnsTo: limit.returnsTo });
}

function toUint64(value: number): bigint {
  return BigInt(Math.max(Math.round(value), 0));
}
