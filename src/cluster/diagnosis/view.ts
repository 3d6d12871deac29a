/**
 * The data that `tailrace top` and the console show, computed from two samples. `top --json` prints it unchanged.
 * @module
 */

import { type Server, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { GetActivityResponse as Activity } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { type Finding, findingsOf, observedState } from "./findings.ts";
import type { Overview } from "./overview.ts";
import { lagReasonName, roleWords } from "./words.ts";

export interface Sample {
  /** Milliseconds since 1970. */
  readonly atMs: number;
  readonly overview: Overview;
  /** Keyed by node id. */
  readonly activities: ReadonlyMap<string, AskedActivity>;
}

export type AskedActivity =
  { readonly ok: true; readonly value: Activity } | { readonly ok: false; readonly why: string };

export interface View {
  readonly time: string;
  readonly cluster: {
    readonly id: string;
    readonly leader: string | null;
    readonly streams: number;
    readonly systemStreams: number;
    readonly streamsUnknown: boolean;
  };
  readonly findings: readonly Finding[];
  readonly nodes: readonly NodeView[];
  /** The slowest first. */
  readonly slowStreams: readonly SlowStream[];
  /** For each follower that lags, the stream in which it lags most. The longest lag first. */
  readonly laggingFollowers: readonly LaggingFollower[];
  /** The largest lag first. */
  readonly laggingConsumers: readonly LaggingConsumer[];
}

export interface NodeView {
  readonly id: string;
  readonly role: string;
  readonly state: string;
  readonly version: string;
  readonly leads: number;
  readonly holds: number;
  /** Explains why `usage` and `rates` are missing. */
  readonly error?: string | undefined;
  readonly usage?: Usage;
  /** Absent until the node has answered twice since it started. */
  readonly rates?: Rates | undefined;
}

export interface Usage {
  readonly uptimeMs: number;
  readonly residentBytes: number;
  readonly diskAvailableBytes: number | undefined;
  readonly diskSizeBytes: number | undefined;
  readonly connections: number;
  readonly tails: number;
}

export interface Rates {
  readonly callsPerS: number;
  readonly failedCallsPerS: number;
  readonly appendedRecordsPerS: number;
  readonly appendedBytesPerS: number;
  readonly readRecordsPerS: number;
  readonly readBytesPerS: number;
  readonly appendsPerS: number;
  /** Undefined if there were no appends. */
  readonly meanAppendMs: number | undefined;
  /** 100 means one fully used core. */
  readonly cpuPercent: number;
}

export interface SlowStream {
  readonly stream: string;
  /** The node that measured it. */
  readonly node: string;
  readonly longestAppendMs: number;
}

export interface LaggingFollower {
  readonly stream: string;
  readonly node: string;
  readonly batches: number | undefined;
  readonly ms: number | undefined;
  readonly reason: string;
  /** Number of streams in which the node lags. */
  readonly streams: number;
}

export interface LaggingConsumer {
  readonly stream: string;
  readonly kind: "cursor" | "group";
  readonly name: string;
  readonly records: number;
}

/** Maximum number of rows in each list. */
const listedMax = 20;

export function viewOf(sample: Sample, previous: Pick<Sample, "activities"> | undefined): View {
  const { atMs, overview } = sample;
  const { id, leader, streams, systemStreams, streamsUnknown } = overview.cluster;
  const activities = [...sample.activities].flatMap(([node, asked]) => (asked.ok ? [{ node, ...asked.value }] : []));
  const slow = activities.flatMap(({ node, slowStreams }) =>
    slowStreams.map(({ stream, longestAppendMicros }) => {
      return { stream, node, longestAppendMs: Number(longestAppendMicros) / 1000 };
    }),
  );
  const followers = overview.servers.flatMap(laggingFollower);
  const consumers = activities.flatMap(({ laggingConsumers }) =>
    laggingConsumers.map(({ stream, isGroup, name, records }): LaggingConsumer => {
      return { stream, kind: isGroup ? "group" : "cursor", name, records: Number(records) };
    }),
  );
  return {
    time: new Date(atMs).toISOString(),
    cluster: {
      id,
      leader: leader === "" ? null : leader,
      streams: Number(streams),
      systemStreams: Number(systemStreams),
      streamsUnknown,
    },
    findings: findingsOf(overview, atMs),
    nodes: overview.servers.map((server) => nodeView(server, sample, previous)),
    slowStreams: largest(slow, (row) => [row.stream, row.longestAppendMs]),
    laggingFollowers: largest(followers, (row) => [row.node, row.ms ?? Number.MAX_SAFE_INTEGER]),
    laggingConsumers: largest(consumers, (row) => [`${row.stream} ${row.kind} ${row.name}`, row.records]),
  };
}

/** Sorts by descending size, and keeps only the largest row for each key. */
function largest<Row>(rows: readonly Row[], rank: (row: Row) => [key: string, size: number]): Row[] {
  const byKey = new Map<string, Row>();
  for (const row of rows.toSorted((a, b) => rank(b)[1] - rank(a)[1])) {
    const [key] = rank(row);
    if (!byKey.has(key)) byKey.set(key, row);
  }
  return [...byKey.values()].slice(0, listedMax);
}

function nodeView(server: Server, sample: Sample, previous: Pick<Sample, "activities"> | undefined): NodeView {
  const { id, version } = server;
  const known = {
    id,
    role: roleWords(server),
    state: observedState(sample.overview, server, sample.atMs),
    version,
    leads: Number(server.leads),
    holds: Number(server.holds),
  };
  const [asked, before] = [sample.activities.get(id), previous?.activities.get(id)];
  if (asked === undefined) {
    return { ...known, error: server.state === ServerState.LEFT ? "the node was stopped" : "the node has just joined" };
  }
  if (!asked.ok) return { ...known, error: asked.why };
  return { ...known, usage: usageOf(asked.value), rates: before?.ok ? ratesOf(asked.value, before.value) : undefined };
}

function usageOf({ uptimeMs, residentBytes, diskAvailableBytes, diskSizeBytes, connections, tails }: Activity): Usage {
  return {
    uptimeMs: Number(uptimeMs),
    residentBytes: Number(residentBytes),
    diskAvailableBytes: numberOf(diskAvailableBytes),
    diskSizeBytes: numberOf(diskSizeBytes),
    connections,
    tails,
  };
}

type Counter = { [Field in keyof Activity]-?: Activity[Field] extends bigint ? Field : never }[keyof Activity];

/**
 * Computes the rates between two samples. Time is measured by the node's uptime, so that network delays don't distort
 * the rates. Undefined if the node restarted between the samples.
 */
function ratesOf(now: Activity, before: Activity): Rates | undefined {
  const grown = (counter: Counter) => Number(now[counter] - before[counter]);
  const isSameRun = now.started?.seconds === before.started?.seconds && now.started?.nanos === before.started?.nanos;
  if (!isSameRun || grown("uptimeMs") === 0) return undefined;
  const perS = (counter: Counter) => rounded((1000 * grown(counter)) / grown("uptimeMs"));
  const appends = grown("timedAppends");
  return {
    callsPerS: perS("calls"),
    failedCallsPerS: perS("failedCalls"),
    appendedRecordsPerS: perS("appendedRecords"),
    appendedBytesPerS: perS("appendedBytes"),
    readRecordsPerS: perS("readRecords"),
    readBytesPerS: perS("readBytes"),
    appendsPerS: perS("timedAppends"),
    meanAppendMs: appends === 0 ? undefined : rounded(grown("appendMicros") / appends / 1000),
    cpuPercent: rounded(perS("cpuMicros") / 10_000),
  };
}

function laggingFollower({ id: node, lag }: Server): LaggingFollower[] {
  if (lag === undefined) return [];
  const [batches, ms] = [numberOf(lag.batches), numberOf(lag.ms)];
  return [{ stream: lag.stream, node, batches, ms, reason: lagReasonName(lag.reason), streams: Number(lag.streams) }];
}

function numberOf(value: bigint | undefined): number | undefined {
  return value === undefined ? undefined : Number(value);
}

function rounded(value: number): number {
  return Math.round(value * 1000) / 1000;
}
