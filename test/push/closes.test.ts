/** Closes and the errors of dead letters, from three nodes to `pushHandler`. The last test restarts the nodes. */

import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { pushHandler } from "../../src/client/push.ts";
import { PushEvents } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { run, runOk } from "../support/backups.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { cliCommand } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { needsRelease, thirdReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
const mixedFolder = temporaryFolder();
const options = { timeout: 180_000 };
const nodes = ["a", "b", "c"];
const secret = `whsec_${"a".repeat(32)}`;
/** By stream, without repeats. */
const received = new Map<string, Set<string>>();
const server = http.createServer(
  pushHandler({ secret, codec: text, onError() {} }, ({ stream, records, closed }) => {
    if (stream === "bad") throw new Error("no <b>user</b>\né");
    const event = closed ? `${closed.reason} at ${closed.endOffset}` : records.map(({ value }) => value).join();
    received.set(stream, new Set(received.get(stream)).add(event));
  }),
);
let cluster: Cluster;
let tailrace: Tailrace;

before(async () => {
  await once(server.listen(0, "127.0.0.1"), "listening");
  cluster = await startCluster({ nodes, args: pushArgs(folder) });
  tailrace = connect(cluster.node("a").url);
}, options);
after(async () => {
  await tailrace.close();
  await cluster.close();
  server.close();
}, options);

const streamOf = (name: string) => tailrace.stream(name, { codec: text });
const endpoint = () => `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
const subscribe = (name: string, pattern: string, ...flags: string[]) =>
  runOk(cluster.node("b").url, ["push", "set", name, pattern, endpoint(), "--secret", secret, ...flags]);

async function expectEvents(stream: string, ...events: string[]): Promise<void> {
  await until(
    () => (received.get(stream)?.size ?? 0) >= events.length,
    () => `waiting for ${stream}`,
  );
  assert.deepEqual([...(received.get(stream) ?? [])], events);
}

async function firstErrorIn(stream: string): Promise<string | undefined> {
  await until(async () => (await tailrace.services.log.read({ stream })).highWatermark > 0n);
  for await (const { headers } of streamOf(stream).read({ from: 0 })) {
    return new TextDecoder().decode(headers.find(({ name }) => name === "tailrace-error")?.value);
  }
  return undefined;
}

test("closes follow their records, also from streams of which the sender has no copy", options, async () => {
  const names = ["both/0", "both/1", "both/2"];
  for (const name of names) await tailrace.services.streams.createStream({ name, settings: { replicationFactor: 1n } });
  const body = JSON.stringify({ streams: "both/*", url: endpoint(), secret, events: "PUSH_EVENTS_BOTH" });
  const response = await fetch(`${cluster.node("c").url}/v1/subscriptions/both`, { method: "PUT", body });
  assert.match(await response.text(), /"events":"PUSH_EVENTS_BOTH"/);
  for (const name of names) await streamOf(name).append("a", { close: true, closeReason: "failed" });
  for (const name of names) await expectEvents(name, "a", "failed at 1");
});

test("a dead letter has the error of the push handler", options, async () => {
  await tailrace.services.streams.createStream({ name: "dead/push" });
  await subscribe("bad", "bad", "--dead-letters", "dead/push", "--deliveries", "1");
  await streamOf("bad").append("a");
  assert.equal(await firstErrorIn("dead/push"), "the endpoint answered 500: no <b>user</b> é");
});

test("a dead letter has a worker's last error, cut between two characters", options, async () => {
  await streamOf("jobs").append("a", { close: true });
  const settings = { deadLetters: "dead/jobs", deliveriesMax: 2, retryDelayMs: 0, onError() {} };
  await streamOf("jobs").work(
    "g",
    ({ deliveries }) => Promise.reject(new Error(deliveries + "é".repeat(9_999))),
    settings,
  );
  assert.equal(await firstErrorIn("dead/jobs"), `2${"é".repeat(249)}`);
});

test("a stream that the cluster closes is reported as abandoned", options, async () => {
  await subscribe("silent", "silent", "--events", "closes");
  await runOk(cluster.node("a").url, ["streams", "create", "silent", "--writer-timeout", "2s"]);
  await expectEvents("silent", "abandoned at 0");
});

test("beside an older node, a subscription can send records, but not closes, and can't count every 503", {
  ...options,
  ...needsRelease(thirdReleasedCommit),
}, async (t) => {
  const program = releasedProgram(thirdReleasedCommit);
  const mixed = await startCluster({ nodes: ["a", { role: "observer" }], program, args: pushArgs(mixedFolder) });
  t.after(() => mixed.close());
  await expectUpgradeHints(mixed.node("a").url);
  await mixed.node("a").restart({ program: cliCommand });
  await using client = connect(mixed.node("a").url);
  const set = (name: string, events: PushEvents) =>
    client.services.push.setSubscription({ name, streams: "s", url: endpoint(), events });
  await until(async () => (await client.services.cluster.getServers({})).servers.length === 2);
  await until(() => set("records", PushEvents.RECORDS).then(Boolean, () => false));
  await assert.rejects(set("closes", PushEvents.CLOSES), /these nodes can't: b \(version /);
  const counting = client.services.push.setSubscription({ name: "records", countUnavailable: true });
  await assert.rejects(counting, /with count_unavailable.*these nodes can't: b /);
});

async function expectUpgradeHints(oldUrl: string): Promise<void> {
  await using old = connect(oldUrl);
  const stream = old.stream("old", { codec: text });
  await stream.append("a");
  for await (const { position } of stream.read())
    await assert.rejects(stream.saveSnapshot("a", { position, codec: text }), /upgrade all nodes/);
  for (const args of [
    ["push", "set", "closes", "s", endpoint(), "--events", "closes"],
    ["acl", "allow", "jwt:backend:*", "view", "users/{sub}/*"],
  ]) {
    const { code, stderr } = await run(oldUrl, args);
    assert.match(`${code} ${stderr}`, /^1 tailrace: the node is too old for .* Upgrade all nodes/);
  }
  assert.deepEqual((await old.services.push.listSubscriptions({})).subscriptions, []);
}

test("unsent closes survive a crash of all nodes, and those before the start stay unsent", options, async () => {
  const { push, streams } = tailrace.services;
  await streamOf("only/old").append("a", { close: true });
  await streamOf("only/bare").append("a");
  await subscribe("only", "only/*", "--events", "closes");
  await push.pauseSubscription({ name: "only" });
  await streamOf("only/bare").close({ reason: "stopped" });
  await streams.createStream({ name: "only/empty" });
  await streamOf("only/empty").close();
  await Promise.all(nodes.map((id) => cluster.node(id).end("SIGKILL")));
  await Promise.all(["a", "b"].map((id) => cluster.node(id).restart()));
  await until(() => push.resumeSubscription({ name: "only" }).then(Boolean, () => false));
  await expectEvents("only/bare", "stopped at 1");
  await expectEvents("only/empty", "done at 0");
  assert.equal(received.get("only/old"), undefined);
});
