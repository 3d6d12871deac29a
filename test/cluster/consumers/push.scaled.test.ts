/** Push in clusters of processes: faults of the sending node, streams on other nodes, push keys and restores. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Code } from "@connectrpc/connect";
import { type CommandClient, withClient } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { SubscriptionState } from "../../../src/wire/gen/tailrace/v1/push_pb.ts";
import { backupScene, filesIn, runOk } from "../../support/backups.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { eventually } from "../../support/eventually.ts";
import { isLong, variantsOf } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import { type Pushed, type PushReceiver, startPushReceiver } from "../../support/push-receiver.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until, waitMaxMs } from "../../support/until.ts";
import { lead } from "../support/servers.ts";

const scene = backupScene();
const options = { timeout: 300_000 };
const ids = ["a", "b", "c"];
const args = argsWithNewKey();
const secret = `whsec_${randomBytes(32).toString("base64")}`;
/** The shortest timeout. A lease lasts 5 s longer. */
const subscription = { name: "hook", streams: "s/*", secret, timeoutMs: 1_000 };

/** A short pause ends while the old sender's leases are still valid, a long one after their records were sent again. */
const faults = ["kill", "short pause", "long pause"] as const;

test("while the sender is killed and paused, every record arrives, and first deliveries keep their key's order", {
  timeout: 600_000,
}, async (t) => {
  const [cluster, endpoint] = await Promise.all([startVoters(t), startEndpoint(t)]);
  const streams = ["s/0", "s/1", "s/2"];
  for (const name of streams) await call(cluster.node("a").url, (client) => client.streams.createStream({ name }));
  await call(cluster.node("a").url, ({ push }) => push.setSubscription({ ...subscription, url: endpoint.url }));
  const times = new Map<Pushed, { arrivedMs: number; answeredMs: number }>();
  let interrupt: ((request: Pushed) => void) | undefined;
  endpoint.answer = async (request) => {
    const arrivedMs = performance.now();
    interrupt?.(request);
    interrupt = undefined;
    // Long enough that two requests for one key would overlap.
    await sleep(10);
    times.set(request, { arrivedMs, answeredMs: performance.now() });
    return 204;
  };
  let healthy = "a";
  let isWriting = true;
  const writers = streams.map(async (stream) => {
    for (let count = 0; isWriting; count++) {
      // Each key has records in five consecutive appends, so new keys keep flowing while others wait for a lease.
      const records = [0, 1, 2, 3, 0].map((key) => ({ key: Buffer.from(`${Math.floor(count / 5)}-${key}`) }));
      const append = ({ log }: CommandClient) => log.append({ stream, records }, { timeoutMs: 1_000 });
      // The stream's final end tells which appends have succeeded.
      await withClient(cluster.node(healthy).url, append).catch(() => {});
      await sleep(100);
    }
  });
  t.after(() => {
    isWriting = false;
  });

  for (const fault of isLong ? [...faults, ...faults, ...faults, ...faults] : variantsOf(faults)) {
    const sender = await leaderOf(cluster.node(healthy).url, "_consumers");
    healthy = ids.find((id) => id !== sender) ?? assert.fail();
    const node = cluster.node(sender);
    // Otherwise the previous sender, which is back, may take over just before the fault.
    await lead(node, "_consumers");
    const interrupted = await new Promise<Pushed>((resolve) => {
      interrupt = (request) => {
        if (fault === "kill") void node.end("SIGKILL");
        else node.pause();
        resolve(request);
      };
    });
    await until(async () => (await leaderOf(cluster.node(healthy).url, "_consumers")) !== sender);
    if (fault === "long pause")
      await until(() => endpoint.requests.filter(({ id }) => id === interrupted.id).length > 1);
    if (fault === "kill") await cluster.node(sender).restart();
    else node.resume();
    const before = endpoint.requests.length;
    await until(() => endpoint.requests.length > before + 30);
  }
  isWriting = false;
  await Promise.all(writers);
  await until(async () => (await statusAt(cluster.node(healthy).url)).lag === 0n);
  // The lag doesn't count records of which the sender has yet to hear.
  for (const name of streams) {
    const { stream } = await call(cluster.node(healthy).url, (client) => client.streams.getStream({ name }));
    const offsets = Array.from({ length: Number(stream?.highWatermark) }, (_, offset) => offset);
    await eventually(() =>
      assert.deepEqual(
        offsets.filter((offset) => !has(endpoint, name, offset)),
        [],
      ),
    );
  }
  await until(() => endpoint.requests.every((request) => times.has(request)));

  const firsts = new Map<string, Pushed>();
  const lastOfKey = new Map<string, { offset: number; answeredMs: number }>();
  for (const request of endpoint.requests) {
    const {
      stream,
      id,
      records: [record = assert.fail()],
    } = request;
    const offset = Number(record.offset);
    const first = firsts.get(`${stream} ${offset}`);
    if (first !== undefined) {
      assert.equal(id, first.id, `the repeat of ${stream} ${offset} has its old id`);
      continue;
    }
    const { arrivedMs, answeredMs } = times.get(request) ?? assert.fail();
    const previous = lastOfKey.get(`${stream} ${record.key}`);
    if (previous !== undefined) {
      assert.ok(previous.offset < offset, `${stream}: ${offset} came after ${previous.offset}`);
      assert.ok(previous.answeredMs <= arrivedMs, `${stream}: ${offset} overlapped ${previous.offset}`);
    }
    firsts.set(`${stream} ${offset}`, request);
    lastOfKey.set(`${stream} ${record.key}`, { offset, answeredMs });
  }
  assert.equal(new Set(endpoint.requests.map(({ id }) => id)).size, firsts.size);
  t.diagnostic(`${firsts.size} records, ${endpoint.requests.length - firsts.size} repeats`);
});

test(
  "a closed stream's last record is sent after its hint died with a node, and idle streams expire",
  options,
  async (t) => {
    const [cluster, endpoint] = await Promise.all([startVoters(t), startEndpoint(t)]);
    const url = cluster.node("a").url;
    await call(url, ({ push }) => push.setSubscription({ ...subscription, url: endpoint.url }));
    const stream = "s/single";
    await call(url, ({ streams }) => streams.createStream({ name: stream, settings: { replicationFactor: 1n } }));
    await call(url, ({ log }) => log.append({ stream, records: [{}] }));
    const holder = await leaderOf(url, stream);
    const others = ids.filter((id) => id !== holder);
    if ((await leaderOf(url, "_consumers")) === holder) {
      const transfer = { what: { case: "stream", value: "_consumers" } } as const;
      await call(url, (client) => client.cluster.transferLeadership(transfer));
    }
    await call(url, ({ log }) => log.append({ stream, records: [{}] }));
    await until(() => has(endpoint, stream, 0) && has(endpoint, stream, 1));

    await call(url, ({ log }) => log.append({ stream: "s/idle", records: [{}], settings: { idleTtlS: 8n } }));
    await until(() => has(endpoint, "s/idle", 0));
    await until(async () => {
      const { streams } = await call(url, (client) => client.streams.listStreams({ prefix: "s/idle" }));
      return streams.length === 0;
    });

    await cluster.end("SIGKILL", others);
    await call(cluster.node(holder).url, ({ log }) => log.append({ stream, records: [{}], close: true }));
    await cluster.node(holder).end("SIGKILL");
    await cluster.start(others);
    // The new sender is working before the only replica returns.
    await statusAt(cluster.node(others[0] ?? "").url);
    await cluster.node(holder).restart();
    await until(() => has(endpoint, stream, 2));
  },
);

test("a node of an earlier release, without a key or with another key fails SetSubscription; a dead one doesn't", {
  ...options,
  ...needsRelease(secondReleasedCommit),
}, async (t) => {
  const cluster = await startCluster({
    nodes: ["a", { role: "observer" }],
    program: releasedProgram(secondReleasedCommit),
  });
  t.after(() => cluster.close());
  await cluster.node("a").restart({ program: cliCommand, args });
  await until(async () => {
    const { servers } = await call(cluster.node("a").url, (client) => client.cluster.getServers({}));
    return servers.length === 2;
  });
  const { url } = await startEndpoint(t);
  const set = (batch = 1) =>
    call(cluster.node("a").url, ({ push }) => push.setSubscription({ ...subscription, url, batch }));
  const restartWith = async (args: readonly string[]) => {
    await cluster.node("b").end("SIGKILL");
    await cluster.node("b").restart({ program: cliCommand, args });
  };
  await assert.rejects(set(), /these nodes can't: b \(version /);
  await restartWith([]);
  await assert.rejects(set(), /these nodes lack it: b \(no key\)/);
  const atB = call(cluster.node("b").url, ({ push }) => push.setSubscription({ ...subscription, url }));
  await assert.rejects(atB, /node "b" has no push key/);
  await restartWith(argsWithNewKey());
  await assert.rejects(set(), /these nodes lack it: b \(another key\)/);
  await restartWith(args);
  assert.equal((await set()).created, true);
  await cluster.node("b").end("SIGKILL");
  assert.equal((await set(2)).subscription?.batch, 2);
});

test(
  "a restored subscription calls nothing until it is resumed, and the backup shows no secret",
  options,
  async (t) => {
    const [node, endpoint, drill] = await Promise.all([
      scene.start(scene.newPath(), args),
      startEndpoint(t),
      startEndpoint(t),
    ]);
    const [urlPath, value] = ["/hidden-path", "hidden-header-value"];
    const headers = { headers: [{ name: "authorization", value }] };
    await call(node.url, ({ push }) => push.setSubscription({ ...subscription, url: endpoint.url + urlPath, headers }));
    const [backup, data] = [scene.newPath(), scene.newPath()];
    await runOk(node.url, ["backup", backup]);
    await runOk(node.url, ["restore", backup, data]);
    await node.end("SIGKILL");

    const encodedSecret = secret.slice("whsec_".length);
    for (const folder of [backup, data]) {
      const files = filesIn(folder).map((file) => fs.readFileSync(file));
      const isStored = (text: string | Buffer) => files.some((bytes) => bytes.includes(text));
      // The origin is not secret. It shows that this search would find plain text.
      assert.ok(isStored(endpoint.url));
      assert.deepEqual([urlPath, value, encodedSecret, Buffer.from(encodedSecret, "base64")].filter(isStored), []);
    }

    const { url } = await scene.start(data, args);
    await call(url, ({ push }) => push.setSubscription({ ...subscription, name: "drill", url: drill.url }));
    for (const offset of [0, 1]) {
      await call(url, ({ log }) => log.append({ stream: "s/0", records: [{}] }));
      await until(() => has(drill, "s/0", offset));
    }
    const { state, reason } = await statusAt(url);
    assert.equal(state, SubscriptionState.PAUSED);
    assert.match(reason, /cluster/);
    assert.deepEqual(endpoint.requests, []);
    await call(url, ({ push }) => push.resumeSubscription({ name: subscription.name }));
    await until(() => has(endpoint, "s/0", 0) && has(endpoint, "s/0", 1));
  },
);

function argsWithNewKey(): string[] {
  const file = scene.newPath();
  fs.writeFileSync(file, randomBytes(32).toString("base64"), { mode: 0o600 });
  return ["--push-key", file, "--push-allow", "127.0.0.1/32"];
}

async function startVoters(t: TestContext): Promise<Cluster> {
  const cluster = await startCluster({ nodes: ids, args });
  t.after(async () => {
    await cluster.close();
    for (const id of ids) assert.doesNotMatch(cluster.node(id).output, /because of a bug|internal error/i);
  });
  return cluster;
}

/** The test fails if a request doesn't pass verification. */
async function startEndpoint(t: TestContext): Promise<PushReceiver> {
  const endpoint = await startPushReceiver({ secret });
  t.after(() => endpoint.close());
  return endpoint;
}

function has({ requests }: PushReceiver, name: string, offset: number): boolean {
  return requests.some(({ stream, records }) => stream === name && records[0]?.offset === `${offset}`);
}

/** Repeats a call while leaders change. */
async function call<T>(url: string, request: (client: CommandClient) => Promise<T>): Promise<T> {
  const deadlineMs = performance.now() + waitMaxMs;
  for (;;) {
    try {
      return await withClient(url, request);
    } catch (error) {
      if (toRequestError(error).code !== Code.Unavailable || performance.now() > deadlineMs) throw error;
    }
  }
}

async function leaderOf(url: string, name: string): Promise<string> {
  let leader = "";
  await until(async () => {
    const get = ({ streams }: CommandClient) => streams.getStream({ name }, { timeoutMs: 1_000 });
    leader = (await withClient(url, get).catch(() => undefined))?.stream?.replicas?.leader ?? "";
    return leader !== "";
  });
  return leader;
}

async function statusAt(url: string) {
  const response = await call(url, ({ push }) => push.getSubscription({ name: subscription.name }));
  return response.subscription ?? assert.fail("the response has no subscription");
}
