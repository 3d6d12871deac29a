/** Each stream has two replicas, so the three nodes are its leader, a follower and a node without a copy. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import type { JsonObject } from "@bufbuild/protobuf";
import type { Reason } from "../../../src/model/errors.ts";
import { reasonOf } from "../../../src/protocol/errors.ts";
import { formatOffset, nextCursor } from "../../../src/server/front/durable-streams/offsets.ts";
import { ReasonSchema } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { allCallers, type Caller } from "../../protocols/support/callers.ts";
import { audience, Credentials, issuer } from "../../protocols/support/secured-node.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { signToken } from "../../support/key-server.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { callRpc } from "../support/dormancy.ts";
import { lead } from "../support/servers.ts";
import { changeBatch, fillStream, flipBit } from "../support/stored-batches.ts";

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

/** An append on each front. */
const writes = (stream: string) => [
  ...appends({ stream }),
  web(`POST streams/${stream}/records`, "1"),
  web(`POST stream/${stream}`, "1"),
];
/** It continues a live read, and so needs no leader. */
const longPoll = (stream: string, streamId: number) =>
  `stream/${stream}?live=long-poll&offset=${formatOffset(0)}&cursor=${nextCursor(0, { streamId, nextOffset: 0 }, Date.now() * 1000)}`;
const wholeReads = (stream: string, streamId = 0) => [
  ...reads({ stream, start: { offset: 0 } }),
  web(`GET streams/${stream}/records?from=0`),
  web(`GET ${longPoll(stream, streamId)}`),
];
const restProducer = (epoch: number, sequence: number, id = producer.id) =>
  web(`POST streams/open/records?producer_id=${hexOf(id)}&producer_epoch=${epoch}&producer_sequence=${sequence}`, "1");
const hexOf = (base64: string) => Buffer.from(base64, "base64").toString("hex");

const fronts = ["RPC", "REST", "Durable Streams"] as const;
const frontOf = (request: Request) =>
  "rpc" in request ? "RPC" : / stream\//.test(request.line) ? "Durable Streams" : "REST";

/** Why a front never gives an error. */
const impossible: Record<(typeof fronts)[number], Partial<Record<Reason, string>>> = {
  RPC: { snapshot_not_found: "GetSnapshot succeeds without a snapshot" },
  REST: {
    group_not_found: "it has no routes for groups",
    policy_changed: "it has no route for the policy",
  },
  "Durable Streams": {
    group_not_found: "it has no groups",
    subscription_not_found: "it has no subscriptions",
    snapshot_not_found: "it has no snapshots",
    stale_snapshot: "it has no snapshots",
    trim_past_snapshot: "it can't trim",
    settings_changed: "it can't change settings",
    offset_taken: "it has no expected offset",
    not_leader: "it always forwards",
    policy_changed: "it can't set the policy",
    history_changed: "it sends no digest, and a recovery during a response breaks the connection",
    cluster_refused: "it has no administration, and all these nodes have the same features",
  },
};

/** These need a credential, a role or a fault, so each has its own test. */
const provoked = {
  unauthenticated: [...writes("open"), ...wholeReads("fenced")],
  denied: [...writes("open"), ...wholeReads("fenced")],
  not_leader: [
    ...appends({ routing: "ROUTING_REFUSE", expectedOffset: 0 }),
    web("POST streams/open/records?routing=refuse&expected_offset=0", "1"),
  ],
  get damaged() {
    return wholeReads("corrupt", corruptId);
  },
  disk_full: writes("led"),
  fate_unknown: [...writes("led"), ...writes("followed")],
  not_ready: [...writes("led"), ...writes("followed")],
};

const rejected: Record<Exclude<Reason, keyof typeof provoked | "stale_stamp">, readonly Request[]> = {
  invalid_field: [
    ...appends({ records: [{ value: btoa("{") }] }),
    web("POST streams/open/records", "{"),
    web("PATCH streams/open", '{"contentType":"text/plain"}'),
    web("POST stream/open", "1", { "content-type": "text/plain" }),
  ],
  stream_not_found: [...reads({ stream: "none" }), web("DELETE streams/none"), web("POST stream/none", "1")],
  stream_replaced: [
    ...appends({ streamId: 1 }),
    ...reads({ streamId: 1 }),
    web("DELETE streams/open?stream_id=1"),
    web(`GET stream/open?offset=${formatOffset(1)}&cursor=10000009999`),
  ],
  group_not_found: [rpc("ConsumerService/ReceiveRecords", { stream: "open", group: "none", mustExist: true })],
  subscription_not_found: [rpc("PushService/GetSubscription", { name: "none" }), web("GET subscriptions/none")],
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
    web(`GET streams/open/records?from=3&previous_digest=${hexOf(otherDigest)}`),
  ],
  limit: [
    ...appends({ records: [{ value: btoa("1".repeat(2000)) }] }),
    web("POST streams/open/records?split=lines", "1".repeat(2000)),
    web("POST stream/open", "1".repeat(2000)),
  ],
  not_built: [
    ...appends({ records: [], batch: btoa("x"), codec: 1 }),
    ...["streams/open/records", "stream/open"].map((target) =>
      web(`POST ${target}`, "1", { "content-encoding": "lzma" }),
    ),
  ],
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
    web("POST streams/open/records?writer_sequence=a", "1"),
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
  stale_epoch: [
    ...appends({ producer: { ...producer, epoch: 0 } }),
    web("POST stream/open", "1", produced(0, 0)),
    restProducer(0, 0),
  ],
  sequence_gap: [
    ...appends({ producer: { ...producer, sequence: 9 } }),
    web("POST stream/open", "1", produced(1, 9)),
    restProducer(1, 9),
  ],
  unknown_producer: [
    ...appends({ producer: { id: btoa("x".repeat(16)), sequence: 9 } }),
    web("POST stream/open", "1", produced(1, 9, "other")),
    restProducer(0, 9, btoa("x".repeat(16))),
  ],
  cluster_refused: [
    rpc("ClusterService/TransferLeadership", { stream: "_meta", to: "none" }),
    web("PATCH streams/open", '{"localRetentionBytes":1048576}'),
  ],
  policy_changed: [
    rpc("AccessService/SetPolicy", {
      policy: '{"rules":[{"subject":"anonymous","allow":["administer"]}]}',
      expectedVersion: 9,
    }),
  ],
};

let cluster: Cluster;
let nodes: { readonly id: string; readonly url: string; readonly callers: Caller[] }[] = [];
let openId = "";
let corruptId = 0;
// Hooks run in order, and the nodes must stop before their volume is unmounted.
after(async () => {
  for (const { callers } of nodes) for (const caller of callers) caller.close();
  await cluster.close();
});
const keys = temporaryFolder();
const volume = SmallVolume.mount(256 << 20);
const call = (name: string, message: JsonObject) => callRpc(cluster.node(0), name, message);

before(async () => {
  cluster = await startCluster({ nodes: 3, ...(volume instanceof SmallVolume && { folder: volume.folder }) });
  nodes = cluster.nodes.map(({ id, url }) => ({ id, url, callers: allCallers(url) }));
  const names = ["closed", "fenced", "led", "followed", "open"];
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

test("each reason is compared on each front, unless that front can't give it", () => {
  const all: Record<string, readonly Request[]> = { ...rejected, ...provoked };
  const reasons = ReasonSchema.values.slice(1).map(({ localName }) => localName.toLowerCase());
  // The stamp in this error changes with each change, so the nodes' answers differ. See late-requests.test.ts.
  reasons.splice(reasons.indexOf("stale_stamp"), 1);
  for (const front of fronts) {
    const untried = reasons.filter((reason) => !all[reason]?.some((request) => frontOf(request) === front));
    assert.deepEqual(untried.sort(), Object.keys(impossible[front]).sort(), front);
  }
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

test("the cache time of a long poll follows the current retention at every node", options, async () => {
  await call("StreamService/CreateStream", { name: "cached", settings: { replicationFactor: 2 } });
  await call("StreamService/UpdateStream", { name: "cached", settings: { retentionAgeS: 59 } });
  const { streamId } = await call("LogService/Append", { stream: "cached", records });
  for (const { url } of nodes) {
    const { headers } = await fetch(`${url}/v1/${longPoll("cached", Number(streamId))}`);
    assert.equal(headers.get("cache-control"), "public, max-age=59");
  }
});

test("every node gives the same error on every front: unauthenticated and denied", options, async () => {
  const rules = [
    { subject: "anonymous", allow: ["administer", "observe"] },
    { subject: "anonymous", allow: ["read", "append", "create", "configure"], streams: ["*"] },
  ];
  await call("AccessService/SetPolicy", { policy: JSON.stringify({ rules }) });
  const { keySet, signingKey } = await Credentials.create(keys);
  const jwt = ["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
  await cluster.end("SIGKILL");
  for (const node of cluster.nodes) node.start({ args: [...jwt, "--insecure-no-tls", "--insecure-no-authentication"] });
  await cluster.ready();
  const claims = { iss: issuer, aud: audience, sub: "ana", exp: Math.ceil(Date.now() / 1000) + 3600 };
  const token = await signToken(
    signingKey,
    { ...claims, tailrace_scope: [{ allow: ["read"], streams: ["closed"] }] },
    { crit: ["tailrace_scope"], tailrace_scope: true },
  );
  const expired = await signToken(signingKey, { ...claims, exp: 1 });
  const as = (secret: string) => nodes.map((node) => ({ ...node, headers: { authorization: `Bearer ${secret}` } }));
  await compareOnceProvoked("denied", () => as(token));
  await compareOnceProvoked("unauthenticated", () => as(expired));
});

test("all but the leader give the same error on every front: not_leader", options, () =>
  compareOnceProvoked("not_leader", async () => {
    // A node without a copy learns the leader from a request that it forwards. This duplicate stores nothing.
    const duplicate = { stream: "open", records, producer: { ...producer, wantLastSequence: true } };
    await Promise.allSettled(cluster.nodes.map((node) => callRpc(node, "LogService/Append", duplicate)));
    return allBut(await cluster.leaderOf("open"));
  }),
);

test("every node gives the same error on every front: damaged", options, async () => {
  corruptId = await fillStream(cluster.node(0).url, "corrupt", 2n);
  const holders = await votersOf("corrupt");
  for (const holder of holders) await changeBatch(cluster.node(holder).data, { id: corruptId, offset: 0 }, flipBit);
  // The node without a copy then finds no leader.
  await compareOnceProvoked("damaged", () => nodes.filter(({ id }) => holders.includes(id)));
  await compareOnceProvoked("damaged", () => nodes);
});

test("every node gives the same error on every front: disk_full", {
  ...options,
  ...unless(volume instanceof SmallVolume, `no tmpfs can be mounted: ${volume}`),
}, async () => {
  assert.ok(volume instanceof SmallVolume);
  volume.fill();
  // An append that the leader accepts before it notices would wait for the follower's space.
  for (const { url } of nodes)
    await until(async () => /accepts no appends/.test(await (await fetch(`${url}/readyz`)).text()));
  await compareOnceProvoked("disk_full", () => nodes).finally(() => volume.empty());
});

// The node that fails leads one stream and follows the other, so the remaining nodes have all three roles.
test("every node gives the same error on every front: fate_unknown and not_ready", options, async () => {
  const [ofLed, ofFollowed] = [await votersOf("led"), await votersOf("followed")];
  const failing = cluster.node(ofLed.find((id) => ofFollowed.includes(id)) ?? "");
  const other = cluster.node(ofFollowed.find((id) => id !== failing.id) ?? "");
  await compareOnceProvoked("fate_unknown", async () => {
    failing.resume();
    await Promise.all([lead(failing, "led"), lead(other, "followed"), lead(other, "_meta")]);
    for (const { url } of nodes)
      for (const stream of ["led", "followed"])
        await until(
          async () => (await fetch(`${url}/v1/stream/${stream}`, { method: "POST", body: "1", headers: json })).ok,
        );
    failing.pause();
    return allBut(failing);
  });
  await failing.end("SIGKILL");
  await compareOnceProvoked("not_ready", () => allBut(failing));
});

type Called = (typeof nodes)[number] & { readonly headers?: Record<string, string> };
type Answers = readonly { readonly reason: unknown }[];

function allBut({ id }: { readonly id: string }): Called[] {
  return nodes.filter((node) => node.id !== id);
}

async function votersOf(name: string): Promise<string[]> {
  return (await call("StreamService/GetStream", { name })).stream.replicas.voters;
}

/** Nodes notice a fault at different times, so the requests are repeated until all nodes agree on this reason. */
async function compareOnceProvoked(
  reason: keyof typeof provoked,
  provoke: () => Called[] | Promise<Called[]>,
): Promise<void> {
  let results: { request: Request; answers: Answers[] }[] = [];
  const unprovoked = () =>
    results.filter(
      ({ answers }) =>
        answers.flat().some((answer) => answer.reason !== reason) ||
        answers.some((each) => !isDeepStrictEqual(comparable(each), comparable(answers[0]))),
    );
  const isProvoked = async () => {
    const called = await provoke();
    const ask = async (request: Request) => ({
      request,
      answers: await Promise.all(called.map((node) => answersTo(request, node))),
    });
    results = await Promise.all(provoked[reason].map(ask));
    return unprovoked().length === 0;
  };
  await until(isProvoked, () => JSON.stringify(comparable(unprovoked())));
}

async function compare(request: Request, reason: string | undefined): Promise<void> {
  const [first = [], ...others] = await Promise.all(nodes.map((node) => answersTo(request, node)));
  for (const answer of first) assert.equal(answer.reason, reason, JSON.stringify(comparable([request, answer])));
  for (const other of others) assert.deepEqual(comparable([request, other]), comparable([request, first]));
}

async function answersTo(request: Request, { url, callers, headers = {} }: Called): Promise<Answers> {
  if ("rpc" in request) {
    const able = callers
      .filter(({ name }) => protocols.test(name))
      .filter((caller) => caller.canStreamRequests || !request.rpc.endsWith("AppendStream"));
    return await Promise.all(
      able.map(async (caller) => {
        const { answers, error } = await caller.call(request.rpc, request.message, { timeoutMs: 30_000, headers });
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
    headers: { ...json, ...request.headers, ...headers },
  });
  const content = await response.text();
  const body = /^\{.*\}$/.test(content.trim()) ? JSON.parse(content) : content;
  const answer = { status: response.status, headers: Object.fromEntries(response.headers), body };
  return [{ reason: response.ok ? undefined : body.type.split(":").at(-1), ...answer }];
}

/** Leaves out what differs from call to call. A node closes the connection if it rejects a body that has yet to arrive. */
function comparable(value: unknown): unknown {
  const kept = (key: string, part: unknown) => {
    if (/request-?id|lag-?ms|^(date|content-length|connection|keep-alive)$/i.test(key)) return undefined;
    return typeof part === "bigint" ? `${part}` : part;
  };
  return JSON.parse(JSON.stringify(value, kept));
}
