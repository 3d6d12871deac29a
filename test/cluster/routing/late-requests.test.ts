/** In a cluster too, a try that the network holds back changes nothing when it arrives after its call has ended. */

import assert from "node:assert/strict";
import * as http from "node:http";
import { after, before, test } from "node:test";
import { inScene, lateRequests } from "../../client/support/late-requests.ts";
import { runCli } from "../../support/cli.ts";
import { type Cluster, patientArgs, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { listen } from "../../support/faulty-link.ts";
import { startHoldingProxy } from "../../support/holding-proxy.ts";
import { pushArgs } from "../../support/push-node.ts";
import { callRpc } from "../support/dormancy.ts";
import { lead } from "../support/servers.ts";

const options = { timeout: 120_000 };
const keys = temporaryFolder();
let cluster: Cluster;
const call = (name: string, message: Parameters<typeof callRpc>[2]) => callRpc(cluster.node(0), name, message);

before(async () => {
  // The observer forwards every change.
  cluster = await startCluster({
    nodes: ["a", "b", "c", { role: "observer" }],
    args: [...patientArgs, ...pushArgs(keys)],
  });
}, options);
after(() => cluster.close());

for (const [title, run] of Object.entries(lateRequests))
  test(title, options, () => inScene(cluster.node(3).url, cluster.node(0).url, run));

test("a late commit doesn't undo a rewind that another leader has served", options, () =>
  inScene(cluster.node(3).url, cluster.node(0).url, async ({ name, proxy, late, stream }) => {
    const { streamId } = await stream.append("a");
    await stream.cursor("c").commit(0);
    await lead(cluster.node("a"), "_consumers");
    await proxy.holding("CommitCursor", () => late.cursor("c").commit(1, { streamId }));
    await lead(cluster.node("b"), "_consumers");
    await call("ConsumerService/SetCursor", { stream: name, cursor: "c", offset: 0 });
    await lead(cluster.node("a"), "_consumers");
    await proxy.release();
    assert.equal(await stream.cursor("c").get(), 0);
  }),
);

/**
 * Runs a command, and delivers its held requests after `change`. Its first address holds the try that asks for an id or a
 * stamp, and its second the try that has one.
 */
async function held(method: string, command: string, change: () => Promise<unknown>): Promise<number | null> {
  using first = await startHoldingProxy(cluster.node(3).url, "h2");
  using second = await startHoldingProxy(cluster.node(3).url, "h2");
  const run = () => runCli([first.url, second.url, cluster.node(1).url].join(), command.split(" "), Buffer.from("1"));
  const { code } = await first.holding(method, () => second.holding(method, run, 1));
  await change();
  await first.release();
  if (second.methods.filter((each) => each === method).length > 1) await second.release();
  return code;
}

const records = Array.from({ length: 10 }, () => ({ value: btoa("1") }));
const fill = (stream: string) => call("LogService/Append", { stream, records });

for (const [method, command] of Object.entries({
  TrimStream: "streams trim TrimStream 8",
  CloseStream: "streams close CloseStream",
  DeleteStream: "streams rm DeleteStream",
  Append: "append Append --close",
})) {
  test(`a late "tailrace ${command}" spares the next stream of the name`, options, async () => {
    await fill(method);
    const replace = async () => {
      if (method !== "DeleteStream") await call("StreamService/DeleteStream", { name: method });
      await fill(method);
    };
    assert.equal(await held(method, command, replace), 0);
    assert.equal((await fill(method)).startOffset, "10");
    assert.equal((await call("StreamService/TrimStream", { name: method })).logStart ?? "0", "0");
  });
}

test("an operator's change that names nothing is not repeated", options, async () => {
  for (const [method, command] of Object.entries({
    SetQuota: "quotas set q/ --streams 5",
    SetDefaults: "streams defaults set d/ --retention-age 1h",
    AddVoter: "cluster add a",
  })) {
    assert.equal(await held(method, command, async () => {}), 3, method);
  }
});

test("a late pause doesn't stop a subscription that was resumed", options, async () => {
  const endpoint = http.createServer((_, response) => response.end()).unref();
  await call("PushService/SetSubscription", { name: "s", streams: "pushed/*", url: await listen(endpoint) });
  const resume = () => call("PushService/ResumeSubscription", { name: "s" });
  const stateNow = async () => (await call("PushService/GetSubscription", { name: "s" })).subscription.state;
  assert.equal(await held("PauseSubscription", "push pause s", resume), 0);
  assert.doesNotMatch(await stateNow(), /PAUSED/);
  endpoint.close();
});
