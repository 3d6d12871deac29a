/**
 * The most expensive forms of each operation that a user of the guide may call.
 * @module
 */
import { gzipSync } from "node:zlib";
import { concurrently } from "../../../src/base/concurrently.ts";
import type { Tailrace } from "../../../src/client/index.ts";
import { envelope } from "../../protocols/support/raw-call.ts";

export const greedyUser = "greedy";
const home = `users/${greedyUser}/`;
const listedStreams = 200;
const denseRecords = 250_000;

export interface FloodRequest {
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** The call is cancelled after this time. */
  readonly cancelMs?: number;
  /** Gives the request that follows a success, from its JSON response. */
  readonly next?: (response: { nextOffset?: string; accessToken?: { id: string } }) => FloodRequest;
}

export interface Flood {
  /** The operations that the flood calls. */
  readonly rpcs: readonly string[];
  /** The number of loops, which are spread over the nodes. */
  readonly loops: number;
  /** The status that shows that a node does the work. Default: 200. */
  readonly status?: number;
  /** Prepares the bodies, and returns the function that gives the requests that one loop repeats. */
  readonly prepare: () => (loop: number) => readonly FloodRequest[];
}

const times = <T>(length: number, make: (at: number) => T) => Array.from({ length }, (_, at) => make(at));
const listed = (at: number) => `${home}list/${at % listedStreams}`;
const records = (stream: string) => `/v1/streams/${home}${stream}/records`;
const json = { "content-type": "application/json" };
const denseArray = () => Buffer.from(`[${"1,".repeat(denseRecords - 1)}1]`);

function unary(rpc: string, request: object): FloodRequest {
  return { path: `/tailrace.v1.${rpc}`, headers: json, body: Buffer.from(JSON.stringify(request)) };
}

function streaming(rpc: string, requests: readonly object[]): FloodRequest {
  const envelopes = requests.map((request) => envelope(Buffer.from(JSON.stringify(request))));
  const headers = { "content-type": "application/connect+json" };
  return { path: `/tailrace.v1.${rpc}`, headers, body: Buffer.concat(envelopes) };
}

function events(streams: readonly string[], from = "latest"): FloodRequest {
  return { path: `/v1/events?heartbeat_ms=100&from=${from}&stream=${streams.join()}` };
}

/** All loops send the same requests, and begin with different ones. */
function same(rpcs: readonly string[], loops: number, make: () => readonly FloodRequest[]): Flood {
  const prepare = () => {
    const all = make();
    return (loop: number) => [...all.slice(loop % all.length), ...all.slice(0, loop % all.length)];
  };
  return { rpcs, loops, prepare };
}

function each(rpcs: readonly string[], loops: number, make: (loop: number) => readonly FloodRequest[]): Flood {
  return { rpcs, loops, prepare: () => make };
}

const smallAppend = (stream: string) => unary("LogService/Append", { stream, records: [{ value: "MQ==" }] });

export const floods: Readonly<Record<string, Flood>> = {
  "event streams on missing names": each(["Tail"], 600, (loop) => [
    events(times(100, (at) => `${home}no/${loop}-${at}`)),
  ]),
  "heartbeats of event streams": same(["Tail"], 600, () => [events(times(100, listed))]),
  "cancelled event streams": each(["Tail"], 150, (loop) => [
    { ...events(times(100, listed)), ...(loop >= 3 && { cancelMs: 300 }) },
  ]),
  "tails and long polls that their user wakes": each(["Tail", "Read"], 1_500, (loop) => {
    if (loop < 15) return [smallAppend(listed(0))];
    return [loop % 2 ? events([listed(0)]) : { path: `${records("list/0")}?from=latest&wait_ms=30000` }];
  }),
  "tails of tiny records": same(["Tail"], 64, () => [
    { path: `${records("dense")}?follow=true&from=0&end=${denseRecords}` },
    streaming("LogService/Tail", [
      { streams: [{ stream: `${home}dense`, start: { offset: 0 }, endOffset: denseRecords }] },
    ]),
  ]),
  "reads of tiny records": same(["Read"], 64, () => [
    unary("LogService/Read", { stream: `${home}dense`, start: { offset: 0 } }),
    unary("LogService/Read", { stream: `${home}headers`, start: { offset: 0 } }),
    { path: `${records("dense")}?from=0&values=json` },
    { path: `/v1/stream/${home}dense?offset=-1` },
  ]),
  "compressed reads of large records and snapshots": same(["Read", "GetSnapshot"], 100, () =>
    [
      unary("LogService/Read", { stream: `${home}large`, start: { offset: 0 }, maxBytes: 4 << 20 }),
      unary("StreamService/GetSnapshot", { name: `${home}saved` }),
    ].map((request) => ({ ...request, headers: { ...json, "accept-encoding": "gzip" } })),
  ),
  listings: same(["ListStreams"], 100, () => [
    unary("StreamService/ListStreams", { pageSize: 1_000, previewBytes: 1_024, order: "STREAM_ORDER_NEWEST" }),
    unary("StreamService/ListStreams", { pageSize: 1_000 }),
  ]),
  "previews of a large batch": same(["GetStream"], 300, () => [
    unary("StreamService/GetStream", { name: `${home}large`, previewBytes: 1_024 }),
  ]),
  "watches, creations, closes and deletions": each(
    ["Watch", "CreateStream", "CloseStream", "DeleteStream"],
    900,
    (loop) =>
      loop >= 100
        ? [streaming("StreamService/Watch", [{ heartbeatMs: 100 }])]
        : ["Create", "Create", "Close", "Delete"].map((verb) =>
            unary(`StreamService/${verb}Stream`, { name: `${home}new/${loop}` }),
          ),
  ),
  "compressed requests with a large unknown field": same(["Read"], 60, () => {
    const { path, body = "" } = unary("LogService/Read", {
      stream: listed(1),
      start: { latest: true },
      junk: "x".repeat(6e6),
    });
    return [{ path, headers: { ...json, "content-encoding": "gzip" }, body: gzipSync(body) }];
  }),
  "small appends": each(["Append"], 900, (loop) => [smallAppend(listed(loop))]),
  "pipelined appends": each(["AppendStream"], 150, (loop) => [
    streaming("LogService/AppendStream", Array(200).fill({ stream: listed(loop), records: [{ value: "MQ==" }] })),
  ]),
  "joined appends": same(["AppendMany"], 30, () =>
    [
      times(250, (at) => ({ stream: listed(at), records: [{ value: "MQ==" }] })),
      times(4, (at) => ({ stream: listed(at), records: Array(10_000).fill({}) })),
    ].map((appends) => streaming("LogService/AppendMany", [{ appends }])),
  ),
  "appends of tiny records": same(["Append"], 16, () => [
    unary("LogService/Append", { stream: `${home}dense`, records: Array(denseRecords).fill({ value: "MQ==" }) }),
    { path: `/v1/stream/${home}dense`, headers: json, body: denseArray() },
    { path: `${records("dense")}?split=array`, headers: json, body: denseArray() },
    {
      path: `${records("lines")}?split=lines`,
      headers: { "content-type": "text/plain", "content-encoding": "gzip" },
      body: gzipSync(Buffer.alloc(8_000_000, "\n")),
    },
  ]),
  "appends of large records": same(["Append"], 32, () => {
    const body = Buffer.alloc(1_000_000, "x");
    return times(32, (at) => ({ path: records(`bulk/${at}`), headers: { "content-type": "text/plain" }, body }));
  }),
  "fences and trims": each(["Fence", "TrimStream"], 600, (loop) => [
    unary("LogService/Fence", { stream: listed(loop) }),
    {
      ...smallAppend(listed(loop)),
      next: ({ nextOffset }) => unary("StreamService/TrimStream", { name: listed(loop), logStart: nextOffset }),
    },
  ]),
  "keep-alives": each(["KeepAlive"], 900, (loop) => [
    unary("StreamService/KeepAlive", { name: listed(loop), waitMs: 1 }),
  ]),
  "joined keep-alives": same(["KeepAliveMany"], 30, () => [
    streaming("StreamService/KeepAliveMany", [{ keepAlives: times(500, (at) => ({ name: listed(at), waitMs: 1 })) }]),
  ]),
  "access tokens": same(["CreateToken", "ListTokens", "RevokeToken", "GetCaller"], 300, () => [
    {
      ...unary("AccessService/CreateToken", { allow: ["view"], streams: times(20, listed) }),
      next: ({ accessToken }) => unary("AccessService/RevokeToken", { id: accessToken?.id }),
    },
    unary("AccessService/ListTokens", {}),
    unary("AccessService/GetCaller", {
      probedUrl: "http://balancer",
      knownUrls: times(500, (at) => `http://node${at}`),
    }),
  ]),
  "usage and lists of consumers": same(["GetQuotaUsage", "ListCursors", "ListGroups", "ListSubscriptions"], 900, () => [
    unary("StreamService/GetQuotaUsage", { prefix: home }),
    unary("ConsumerService/ListCursors", {}),
    unary("ConsumerService/ListGroups", {}),
    unary("PushService/ListSubscriptions", {}),
  ]),
  // A fork needs `read`, which users lack.
  "denied calls": {
    ...each(["ForkStream"], 900, (loop) => [
      unary("StreamService/ForkStream", { name: `${home}fork`, source: listed(loop) }),
      { path: "/v1/streams/users/other/notes/records", headers: json, body: Buffer.alloc(2_000, "1") },
    ]),
    status: 403,
  },
};

/** Creates the streams that the floods use. */
export async function prepareFloods({ services: { log, streams } }: Tailrace): Promise<void> {
  const value = Buffer.from("1");
  await concurrently(times(listedStreams, listed), 16, async (stream) => {
    await log.append({ stream, records: [{ value }] });
  });
  const repeated = (record: readonly number[], count: number) =>
    Buffer.alloc(record.length * count, Buffer.from(record));
  const settings = { contentType: "application/json" };
  await log.append({ stream: `${home}dense`, settings, batch: repeated([0x0a, 3, 0x1a, 1, 0x31], denseRecords) });
  const headers = times(100, () => ({ name: "a" }));
  await log.append({ stream: `${home}headers`, records: times(1_000, () => ({ headers })) });
  const large = Buffer.alloc(1_000_000, "large");
  await log.append({ stream: `${home}large`, records: times(4, () => ({ value: large })) });
  await log.append({ stream: `${home}saved`, records: [{ value }] });
  await streams.setSnapshot({ name: `${home}saved`, offset: 1n, value: large });
}
