/** Each stream has two replicas, so the three nodes are its leader, a follower and a node without a copy. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import type { Reason } from "../../src/model/errors.ts";
import { reasonOf } from "../../src/protocol/errors.ts";
import { formatOffset } from "../../src/server/front/durable-streams/offsets.ts";
import { allCallers, type Caller } from "../protocols/support/callers.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { callRpc } from "./support/dormancy.ts";

const options = { timeout: 120_000 };
const records = [{ value: btoa("1") }];
const producer = { id: btoa("0123456789abcdef"), epoch: 1 };
const otherDigest = btoa("x".repeat(32));
/** One caller for each protocol and encoding. */
const protocols = /^(gRPC|gRPC-Web over HTTP\/1.1|Connect over HTTP\/2|Connect JSON over HTTP\/2, by GET.*)$/;
const json = { "content-type": "application/json" };
const produced = (epoch: number, sequence: number, id = "p") => ({
  "producer-id": id,
  "producer-epoch": `${epoch}`,
  "producer-seq": `${sequence}`,
});

type Request =
  | { readonly rpc: string; readonly message: JsonObject }
  | { readonly line: string; readonly body: string | null; readonly headers: Record<string, string> };

const rpc = (name: string, message: JsonObject): Request => ({ rpc: name, message });
const web = (line: string, body: string | null = null, headers = {}): Request => ({ line, body, headers });
const appends = (fields: JsonObject) =>
  ["Append", "AppendStream"].map((name) => rpc(`LogService/${name}`, { stream: "open", records, ...fields }));
const reads = (fields: JsonObject) => [
  rpc("LogService/Read", { stream: "open", ...fields }),
  rpc("LogService/Tail", { streams: [{ stream: "open", ...fields }] }),
];

/** These depend on the node that answers, or on its faults. `forwarded-errors.test.ts` forwards them too. */
type OfOneNode = "not_leader" | "not_ready" | "fate_unknown" | "disk_full" | "damaged" | "unauthenticated" | "denied";

const rejected: Record<Exclude<Reason, OfOneNode>, readonly Request[]> = {
  invalid_field: [
    ...appends({ records: [{ value: btoa("{") }] }),
    web("POST streams/open/records", "{"),
    web("PATCH streams/open", '{"contentType":"text/plain"}'),
    web("POST stream/open", "1", { "content-type": "text/plain" }),
  ],
  stream_not_found: [...reads({ stream: "none" }), web("DELETE streams/none"), web("POST stream/none", "1")],
  stream_replaced: [...appends({ streamId: 1 }), ...reads({ streamId: 1 }), web("DELETE streams/open?stream_id=1")],
  group_not_found: [rpc("ConsumerService/ReceiveRecords", { stream: "open", group: "none", mustExist: true })],
  subscription_not_found: [web("GET subscriptions/none")],
  snapshot_not_found: [web("GET snapshots/closed")],
  stream_exists: [
    rpc("StreamService/CreateStream", { name: "open" }),
    web("PUT streams/open"),
    web("PUT stream/open", null, { "content-type": "text/plain" }),
  ],
  below_log_start: [
    rpc("LogService/Read", { stream: "open", start: { offset: 0 } }),
    rpc("StreamService/ForkStream", { name: "fork", source: "open", endOffset: 0 }),
    web("GET streams/open/records?from=0"),
    web(`GET stream/open?offset=${formatOffset(0)}`),
  ],
  past_end: [
    ...reads({ start: { offset: 99 } }),
    rpc("StreamService/TrimStream", { name: "fenced", logStart: 99 }),
    rpc("StreamService/SetSnapshot", { name: "open", offset: 99 }),
    rpc("ConsumerService/CommitCursor", { stream: "open", cursor: "c", offset: 99 }),
    web("GET streams/open/records?from=99"),
    web(`GET stream/open?offset=${formatOffset(99)}`),
  ],
  history_changed: [
    ...reads({ start: { offset: 3 }, previousDigest: otherDigest }),
    rpc("StreamService/SetSnapshot", { name: "open", offset: 4, previousDigest: otherDigest }),
  ],
  limit: [
    ...appends({ records: [{ value: btoa("1".repeat(2000)) }] }),
    web("POST streams/open/records?split=lines", "1".repeat(2000)),
    web("POST stream/open", "1".repeat(2000)),
  ],
  not_built: appends({ records: [], batch: btoa("x"), codec: 1 }),
  settings_changed: [
    rpc("StreamService/UpdateStream", { name: "open", settings: { retentionAgeS: 1 }, expectedSettingsVersion: 1 }),
    web("PATCH streams/open?expected_version=1", '{"retentionAgeS":1}'),
  ],
  offset_taken: [...appends({ expectedOffset: 0 }), web("POST streams/open/records?expected_offset=0", "1")],
  fenced: [...appends({ stream: "fenced" }), web("POST streams/fenced/records", "1"), web("POST stream/fenced", "1")],
  stream_closed: [
    ...appends({ stream: "closed" }),
    rpc("StreamService/KeepAlive", { name: "closed" }),
    web("POST streams/closed/records", "1"),
    web("POST stream/closed", "1"),
  ],
  stale_writer_sequence: [
    ...appends({ writerSequence: btoa("a") }),
    web("POST stream/open", "1", { "stream-seq": "a" }),
  ],
  stale_snapshot: [
    rpc("StreamService/SetSnapshot", { name: "open", offset: 2 }),
    web("PUT snapshots/open?offset=2", "1"),
  ],
  trim_past_snapshot: [
    rpc("StreamService/TrimStream", { name: "open", logStart: 4 }),
    web("DELETE streams/open/records?before=4"),
  ],
  stale_epoch: [...appends({ producer: { ...producer, epoch: 0 } }), web("POST stream/open", "1", produced(0, 0))],
  sequence_gap: [...appends({ producer: { ...producer, sequence: 9 } }), web("POST stream/open", "1", produced(1, 9))],
  unknown_producer: [
    ...appends({ producer: { id: btoa("x".repeat(16)), sequence: 9 } }),
    web("POST stream/open", "1", produced(1, 9, "other")),
  ],
  cluster_refused: [rpc("ClusterService/TransferLeadership", { stream: "_meta", to: "none" })],
  policy_changed: [
    rpc("AccessService/SetPolicy", {
      policy: '{"rules":[{"subject":"anonymous","allow":["administer"]}]}',
      expectedVersion: 9,
    }),
  ],
};

let cluster: Cluster;
let nodes: { readonly url: string; readonly callers: Caller[] }[] = [];
let openId = "";

before(async () => {
  cluster = await startCluster({ nodes: 3 });
  nodes = cluster.urls.map((url) => ({ url, callers: allCallers(url) }));
  const call = (name: string, message: JsonObject) => callRpc(cluster.node(0), name, message);
  const names = ["closed", "fenced", "open"];
  const settings = { replicationFactor: 2, contentType: "application/json" };
  for (const stream of names) {
    openId = (
      await call("LogService/Append", { stream, settings, producer, records: [...records, ...records, ...records] })
    ).streamId;
  }
  await call("StreamService/CloseStream", { name: "closed", closeReason: "CLOSE_REASON_STOPPED" });
  await call("LogService/Fence", { stream: "fenced", token: btoa("token") });
  const headers = { ...json, ...produced(1, 0), "stream-seq": "b" };
  assert.ok((await fetch(`${cluster.node(0).url}/v1/stream/open`, { method: "POST", body: "1", headers })).ok);
  await call("StreamService/UpdateStream", { name: "open", settings: { recordMaxBytes: 1024, retentionAgeS: 3000 } });
  await call("StreamService/SetSnapshot", { name: "open", offset: 3, value: btoa("1") });
  await call("StreamService/TrimStream", { name: "open", logStart: 1 });
  for (const node of cluster.nodes)
    for (const stream of names)
      await callRpc(node, "LogService/Read", { stream, consistency: "CONSISTENCY_LINEARIZABLE" });
}, options);
after(async () => {
  for (const { callers } of nodes) for (const caller of callers) caller.close();
  await cluster.close();
});

for (const [reason, requests] of Object.entries(rejected)) {
  test(`every node gives the same error on every front: ${reason}`, options, async () => {
    for (const request of requests) await compare(request, reason);
  });
}

test("every node gives the same response", options, async () => {
  for (const request of [
    ...appends({ producer: { ...producer, wantLastSequence: true } }),
    ...appends({ stream: "closed", records: [], close: true }),
    rpc("StreamService/GetSnapshot", { name: "open" }),
    rpc("StreamService/KeepAlive", { name: "open" }),
    web("POST stream/open", "1", produced(1, 0)),
    ...["open", "closed"].flatMap((name) => [
      rpc("LogService/Read", { stream: name, previousDigest: "" }),
      web(`GET streams/${name}/records?format=json`),
      web(`HEAD streams/${name}`),
      web(`HEAD stream/${name}`),
      web(`GET stream/${name}?offset=-1`),
    ]),
    web(`GET streams/open/records?from=1&end=3&format=json&stream_id=${openId}`),
  ]) {
    await compare(request, undefined);
  }
});

async function compare(request: Request, reason: string | undefined): Promise<void> {
  const [first = [], ...others] = await Promise.all(nodes.map((node) => answersTo(request, node)));
  for (const answer of first) assert.equal(answer.reason, reason, JSON.stringify(comparable([request, answer])));
  for (const other of others) assert.deepEqual(comparable([request, other]), comparable([request, first]));
}

async function answersTo(request: Request, { url, callers }: (typeof nodes)[number]): Promise<{ reason: unknown }[]> {
  if ("rpc" in request) {
    const able = callers
      .filter(({ name }) => protocols.test(name))
      .filter((caller) => caller.canStreamRequests || !request.rpc.endsWith("AppendStream"));
    return await Promise.all(
      able.map(async (caller) => {
        const { answers, error } = await caller.call(request.rpc, request.message, { timeoutMs: 30_000 });
        return {
          reason: error && ((error.detail && reasonOf(error.detail)) ?? error.code),
          front: caller.name,
          error,
          answers,
        };
      }),
    );
  }
  const [method = "", target] = request.line.split(" ");
  const response = await fetch(`${url}/v1/${target}`, {
    method,
    body: request.body,
    headers: { ...json, ...request.headers },
  });
  const content = await response.text();
  const body = /^\{.*\}$/.test(content.trim()) ? JSON.parse(content) : content;
  const answer = { status: response.status, headers: Object.fromEntries(response.headers), body };
  return [{ reason: response.ok ? undefined : body.type.split(":").at(-1), ...answer }];
}

/** Leaves out what differs from call to call. */
function comparable(value: unknown): unknown {
  const kept = (key: string, part: unknown) => {
    if (/request-?id|lag-?ms|^date$|^content-length$/i.test(key)) return undefined;
    return typeof part === "bigint" ? `${part}` : part;
  };
  return JSON.parse(JSON.stringify(value, kept));
}
