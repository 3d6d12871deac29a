/** When the disks of most or all voters are full, every append fails promptly, and trims and deletions still work. */
import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { test } from "node:test";
import { present } from "../../../src/base/assert.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode } from "../support/served-node.ts";

const ids = ["a", "b", "c"];
const client = { address: "test" };

test("a producer learns that the disks are full, without repeated elections", {
  timeout: 60_000,
}, async () => {
  const cluster = await newCluster(await temporaryFolder(), ids);
  let nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id)));
  const producer = (sequence: number) => ({ producer: { id: new Uint8Array(16).fill(1), epoch: 0, sequence } });
  const streams = () => present(nodes[0], "there are three").streams;
  const created = await streams().getForAppend("s", undefined, client);
  const first = await created.append(payloadOf("a"), producer(0));
  for (const node of nodes) await node.kill();
  // Followers may use half of the reserve.
  const { bavail, blocks } = await fs.statfs(cluster.path);
  cluster.freeSpaceReserve = Math.min((1.5 * bavail) / blocks, 0.9999);
  nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id, 2)));
  const stream = await streams().find("s", undefined, client);
  const termNow = () => Math.max(...nodes.map(({ driver }) => driver.core.group(stream.id)?.term ?? 0));
  await assert.rejects(stream.append(payloadOf("b"), producer(1)), { reason: "disk_full" });
  const term = termNow();
  const appends = 20;
  for (let i = 0; i < appends; i++) {
    await assert.rejects(stream.append(payloadOf("b"), producer(1)), { reason: "disk_full" });
  }
  assert.ok(termNow() - term < appends / 2, `${termNow() - term} elections`);
  assert.deepEqual(await stream.append(payloadOf("a"), producer(0)), { ...first, duplicate: true });
  for (const node of nodes) await node.kill();
  await fs.rm(cluster.path, { recursive: true });
});

test("a leader with space accepts records only while a majority has space", { timeout: 60_000 }, async (t) => {
  const cluster = await newCluster(await temporaryFolder(), ids);
  const disk = nodeDisk();
  let full: ServedNode[] = [];
  const freeBytes = (path: string) => (full.some(({ id }) => path.endsWith(`/${id}`)) ? 4096 : 1 << 30);
  cluster.disk = {
    ...disk,
    space: async (path) => ({ ...(await disk.space(path)), totalBytes: 1 << 30, freeBytes: freeBytes(path) }),
  };
  let nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id)));
  t.after(async () => {
    for (const node of nodes) await node.kill();
    await fs.rm(cluster.path, { recursive: true });
  });
  const producer = (sequence: number) => ({ producer: { id: new Uint8Array(16).fill(1), epoch: 0, sequence } });
  const created = await present(nodes[0], "there are three").streams.getForAppend("s", undefined, client);
  const first = await created.append(payloadOf("a"), producer(0));
  const leader = nodes.find((node) => node.leads("s"));
  const [one, other] = nodes.filter((node) => node !== leader);
  assert.ok(leader && one && other);
  const stream = leader.local.get("s");
  const group = present(leader.driver.core.group(stream.id), "the leader is awake");
  const { term } = group;
  const needsFullVoter = () => leader.driver.fullDisks.needsFullVoter(group);
  const allHave = (end: number) => nodes.every(({ local }) => local.byId(stream.id)?.highWatermark === end);
  const rejection = { reason: "disk_full", message: /no majority/ };

  await until(() => allHave(1));
  full = [one, other];
  await until(needsFullVoter);
  await assert.rejects(stream.append(payloadOf("b"), {}), rejection);
  await assert.rejects(stream.append(payloadOf("b"), producer(1)), rejection);
  assert.deepEqual(await stream.append(payloadOf("a"), producer(0)), { ...first, duplicate: true });
  assert.equal(await stream.trim(1), 1);
  assert.equal(group.term, term);

  full = [one];
  await until(() => !needsFullVoter());
  await stream.append(payloadOf("b"), producer(1));
  full = [];
  await until(() => allHave(2));

  // A voter that is down has no space to offer.
  full = [one];
  nodes = [leader, one];
  await other.kill();
  await until(needsFullVoter);
  await assert.rejects(stream.append(payloadOf("c"), {}), rejection);
  await one.streams.delete("s", undefined, client);
  await until(() => nodes.every((node) => !node.holds(stream.id)));
});

test("trims and deletions reach followers that have used their share of the reserve", { timeout: 60_000 }, async () => {
  const cluster = await newCluster(await temporaryFolder(), ids);
  let nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id)));
  const streams = () => present(nodes[0], "there are three").streams;
  const created = await streams().getForAppend("s", undefined, client);
  await created.append(payloadOf("a"), {});
  await until(() => nodes.every(({ local }) => local.byId(created.id)?.highWatermark === 1));
  for (const node of nodes) await node.kill();
  const disk = nodeDisk();
  cluster.disk = { ...disk, space: async (path) => ({ ...(await disk.space(path)), freeBytes: 4096 }) };
  nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id, 2)));
  const stream = await streams().find("s", undefined, client);
  await assert.rejects(stream.append(payloadOf("b"), {}), { reason: "disk_full" });
  await until(() => nodes.some((node) => node.leads("s")));
  assert.equal(
    await nodes
      .find((node) => node.leads("s"))
      ?.local.get("s")
      .trim(1),
    1,
  );
  await streams().delete("s", undefined, client);
  await until(() => nodes.every((node) => !node.holds(stream.id)));
  for (const node of nodes) await node.kill();
  await fs.rm(cluster.path, { recursive: true });
});

test("readers at the only full node continue at another copy, and the policy can change on full disks", {
  timeout: 60_000,
}, async () => {
  const cluster = await newCluster(await temporaryFolder(), ids);
  const disk = nodeDisk();
  const fullDisk = { ...disk, space: async (path: string) => ({ ...(await disk.space(path)), freeBytes: 4096 }) };
  let nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id)));
  const created = await present(nodes[0], "there are three").streams.getForAppend("s", undefined, client);
  await created.append(payloadOf("a"), {});
  await until(() => nodes.every(({ local }) => local.byId(created.id)?.highWatermark === 1));
  const at = nodes.findIndex((node) => !node.leads("s"));
  await nodes[at]?.kill();
  cluster.disk = fullDisk;
  const full = await ServedNode.start(cluster, ids[at] ?? "", 2);
  nodes[at] = full;
  await until(() => full.local.byId(created.id)?.log.replica?.isIncomplete === false);
  const followed = await full.streams.find("s", undefined, client);
  await followed.ready();
  let seen = followed.highWatermark;
  const stop = followed.watch(() => {
    seen = followed.highWatermark;
  });
  for (const value of ["b", "c"])
    await (await present(nodes[(at + 1) % 3], "there are three").streams.find("s", undefined, client)).append(
      payloadOf(value),
      {},
    );
  await until(() => seen === 3);
  stop();
  const { nextOffset } = await followed.read({ startOffset: 0, maxBytes: 1 << 20, controlBatches: false });
  assert.deepEqual([nextOffset, full.local.get("s").highWatermark], [3, 1]);
  for (const node of nodes) if (node !== full) await node.kill();
  const readFrom = (startOffset: number) => followed.read({ startOffset, maxBytes: 1 << 20, controlBatches: false });
  assert.equal((await readFrom(0)).nextOffset, 1);
  await assert.rejects(readFrom(1), { reason: "not_ready" });

  await full.kill();
  nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id, 3)));
  await until(() => nodes.some((node) => node.leads("_meta")));
  await nodes
    .find((node) => node.leads("_meta"))
    ?.local.meta.append({ kind: "policySet", policy: { version: 1, text: "{}" } });
  await until(() => nodes.every(({ local }) => local.catalogue.facts.policy?.version === 1));
  for (const node of nodes) await node.kill();
  await fs.rm(cluster.path, { recursive: true });
});
