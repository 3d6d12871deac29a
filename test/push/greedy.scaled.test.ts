/** One caller's subscriptions neither exhaust the memory of a real node, nor stop another caller. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { Credentials } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { delayedRecord, delayForMany, greedyRights, pushToSilence, rpc } from "../support/greedy-consumers.ts";
import { longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const options = { ...unless(process.platform === "linux", "only Linux reports peak memory"), timeout: 180_000 };
const growthMaxMiB = 300;

async function start(...more: string[]) {
  const folder = temporaryFolder();
  const known = await Credentials.create(folder);
  const { server, authority } = known;
  const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca, ...pushArgs(folder)];
  const launch = () => startNode({ data: path.join(folder, "data"), args: [...args, ...more], ca: authority.pem });
  let node = await launch();
  const caller = async (prefix: string, roles: string[] = []) => ({
    get url() {
      return node.url;
    },
    prefix,
    credential: await known.certificate(prefix, { roles }),
  });
  const rules = ["greedy", "good"].map((name) => ({
    subject: `cert:${name}`,
    allow: greedyRights,
    streams: [`${name}/*`],
  }));
  await rpc(await caller("root", ["admin"]), "AccessService/SetPolicy", {
    policy: JSON.stringify({ rules }),
    expectedVersion: 0,
  });
  const peakMiB = () => Number(/VmHWM:\s+(\d+)/.exec(fs.readFileSync(`/proc/${node.pid}/status`, "utf8"))?.[1]) >> 10;
  const idleMiB = peakMiB();
  return {
    greedy: await caller("greedy"),
    good: await caller("good"),
    checkMemory() {
      assert.ok(peakMiB() - idleMiB < growthMaxMiB, `the memory grew from ${idleMiB} to ${peakMiB()} MiB`);
    },
    async restart() {
      await node.end("SIGKILL");
      node = await launch();
    },
    [Symbol.asyncDispose]: async () => void (await node.end("SIGKILL")),
  };
}

test(
  "250 subscriptions with a silent endpoint leave room for another caller, also after a restart",
  options,
  async () => {
    await using receiver = await startPushReceiver();
    await using node = await start();
    const { url, secret } = receiver;
    await rpc(node.good, "PushService/SetSubscription", { name: "good", streams: "good/a", url, secret });
    using silent = await pushToSilence(node.greedy);
    const check = async (connections: number) => {
      await until(() => silent.connections() > connections);
      for (const bytes of [1, 1e6, 1]) {
        const count = receiver.requests.length;
        await rpc(node.good, "LogService/Append", { stream: "good/a", records: [{ value: btoa("a".repeat(bytes)) }] });
        await receiver.records(count + 1);
      }
      node.checkMemory();
    };
    await check(0);
    const connections = silent.connections();
    await node.restart();
    await check(connections);
  },
);

longTest("160,000 delayed records under 32 subscriptions don't stop another caller's group", options, async () => {
  // A small share is reached sooner.
  await using node = await start("--client-share-max-percent", "4");
  using _silent = await delayForMany(node.greedy);
  await until(async () =>
    /delayed_max/.test(JSON.stringify(await rpc(node.greedy, "PushService/ListSubscriptions", {}))),
  );
  node.checkMemory();
  await rpc(node.good, "LogService/Append", { stream: "good/a", records: [delayedRecord(), {}] });
  const { records } = await rpc(node.good, "ConsumerService/ReceiveRecords", { stream: "good/a", group: "g" });
  assert.equal(records?.[0]?.offset, "1");
});
