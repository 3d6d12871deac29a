/** ListStreams as a tree of prefixes and as a search, and the replicas of streams. */

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import type { Policy } from "../../src/access/policy.ts";
import { present } from "../../src/base/assert.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { rest } from "../cluster/support/rest-calls.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { namePagesOf } from "../support/name-pages.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { Credentials, RpcCaller, type SecuredNode, startSecuredNode } from "./support/secured-node.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
const policy: Policy = {
  roles: new Map(),
  rules: [
    { subject: "cert:all", allow: ["view"], streams: ["*"] },
    { subject: "cert:all", allow: ["observe"], streams: [] },
    { subject: "cert:few", allow: ["view"], streams: ["orders/eu/*", "orders/us/1"] },
  ],
};

interface Page {
  readonly streams?: { name: string; replicas?: JsonObject }[];
  readonly prefixes?: { prefix: string; streams: string }[];
  readonly nextPageToken?: string;
}

describe("a standalone node", () => {
  const callers = new Map<string, RpcCaller>();
  let node: SecuredNode;
  before(async () => {
    const known = await Credentials.create(folder);
    node = await startSecuredNode(known, policy);
    const orders = ["eu", "eu-west", "eu/1", "eu/de/Berlin", "eu0", "us/1", "us/2"].map((name) => `orders/${name}`);
    for (const name of ["a/berlin", "orders", ...orders, "z"]) await node.streams.create(name, {});
    await node.streams.cursors();
    for (const name of ["all", "few"]) {
      callers.set(name, new RpcCaller(node.url, "gRPC-Web", await known.certificate(name)));
    }
  });
  after(async () => {
    for (const caller of callers.values()) caller.close();
    await node.close();
  });

  const list = (caller: string, request: JsonObject) =>
    present(callers.get(caller), "it is known").call(StreamService.method.listStreams, request);

  /** The pages, each as its prefixes with their counts, and then its streams. */
  async function pagesOf(caller: string, request: JsonObject): Promise<string[][]> {
    const { answers, error } = await list(caller, request);
    assert.equal(error, undefined);
    const { streams = [], prefixes = [], nextPageToken: pageToken }: Page = answers[0] ?? {};
    const page = [...prefixes.map((each) => `${each.prefix} ${each.streams}`), ...streams.map(({ name }) => name)];
    return [page, ...(pageToken === undefined ? [] : await pagesOf(caller, { ...request, pageToken }))];
  }

  test("folds the names that have another slash after the prefix", async () => {
    assert.deepEqual(await pagesOf("all", { fold: true }), [["a/ 1", "orders/ 7", "orders", "z"]]);
    assert.deepEqual(await pagesOf("all", { fold: true, prefix: "ord" }), [["orders/ 7", "orders"]]);
    assert.deepEqual(await pagesOf("all", { fold: true, prefix: "orders/eu/*" }), [["orders/eu/de/ 1", "orders/eu/1"]]);
  });

  test("puts streams and prefixes on the same pages, in byte order and with complete counts", async () => {
    const pages = await pagesOf("all", { fold: true, prefix: "orders/", pageSize: 1 });
    assert.deepEqual(pages, [["orders/eu"], ["orders/eu-west"], ["orders/eu/ 2"], ["orders/eu0"], ["orders/us/ 2"]]);
  });

  test("finds names by a part, in any case", async () => {
    assert.deepEqual(await pagesOf("all", { nameContains: "BERL", pageSize: 1 }), [
      ["a/berlin"],
      ["orders/eu/de/Berlin"],
    ]);
    assert.deepEqual(await pagesOf("all", { nameContains: "/1", fold: true }), [["orders/ 2"]]);
    assert.deepEqual(await pagesOf("all", { nameContains: ".*" }), [[]]);
  });

  test("shows no sign of the streams that the caller may not view", async () => {
    assert.deepEqual(await pagesOf("few", { fold: true, pageSize: 1 }), [["orders/ 3"]]);
    assert.deepEqual(await pagesOf("few", { fold: true, prefix: "orders/" }), [["orders/eu/ 2", "orders/us/ 1"]]);
    assert.deepEqual(await pagesOf("few", { nameContains: "berlin", pageSize: 1 }), [["orders/eu/de/Berlin"]]);
    assert.deepEqual(await pagesOf("all", { fold: true, prefix: "_" }), [[]]);
  });

  test("names the replicas only to a caller who may observe", async () => {
    for (const [name, caller] of callers) {
      const expected = name === "all" ? { voters: ["n1"], leader: "n1" } : undefined;
      const { streams = [] }: Page = (await list(name, { prefix: "orders/us/1" })).answers[0] ?? {};
      const { answers } = await caller.call(StreamService.method.getStream, { name: "orders/us/1" });
      assert.deepEqual(streams[0]?.replicas, expected);
      assert.deepEqual(answers, [{ stream: streams[0] }]);
    }
  });

  /** Makes the node list 100,000 names. @param onList Called for each part of the scan. */
  function listMany(t: { after(undo: () => void): void }, onList: () => void): void {
    const names = namePagesOf(Array.from({ length: 100_000 }, (_, id) => ({ name: `orders/eu/${id % 2}/${id}`, id })));
    const { streams } = node;
    const original = streams.names;
    streams.names = (request) => {
      onList();
      return names(request);
    };
    t.after(() => {
      streams.names = original;
    });
  }

  test("lets other work run while it counts 100,000 names", options, async (t) => {
    let [parts, partsInIterationMax, partsInIteration] = [0, 0, 0];
    listMany(t, () => {
      parts++;
      if (partsInIteration++ === 0) setImmediate(() => (partsInIteration = 0));
      partsInIterationMax = Math.max(partsInIterationMax, partsInIteration);
    });
    const pages = await pagesOf("few", { fold: true, prefix: "orders/eu/", nameContains: "eu" });
    assert.deepEqual(pages, [["orders/eu/0/ 50000", "orders/eu/1/ 50000"]]);
    assert.ok(partsInIterationMax < parts / 2, `${partsInIterationMax} of ${parts} parts in one iteration`);
  });

  test("counts a large prefix without a visit to each name, if the caller may view all of it", options, async (t) => {
    const names = Array.from({ length: 600 }, (_, at) => `orders/${at < 450 ? "eu" : "secret"}/many/${at}`);
    for (const name of names) await node.streams.create(name, {});
    t.after(() => Promise.all(names.map((name) => node.streams.delete(name))));
    const visits = t.mock.method(node.streams, "names");
    assert.deepEqual(await pagesOf("all", { fold: true }), [["a/ 1", "orders/ 607", "orders", "z"]]);
    assert.ok(visits.mock.callCount() <= 5, `${visits.mock.callCount()} parts`);
    assert.deepEqual(await pagesOf("few", { fold: true }), [["orders/ 453"]]);
  });

  test("lists the newest of many streams without a scan of their names", options, async (t) => {
    const names = Array.from({ length: 600 }, (_, at) => `${at % 3 ? "logs" : "other"}/${(at * 7) % 600}`);
    for (const name of names) await node.streams.create(name, {});
    t.after(() => Promise.all(names.map((name) => node.streams.delete(name))));
    const visits = t.mock.method(node.streams, "names");
    const pages = await pagesOf("all", { order: "STREAM_ORDER_NEWEST", prefix: "logs/", pageSize: 150 });
    assert.deepEqual(pages.flat(), names.filter((name) => name.startsWith("logs/")).reverse());
    assert.ok(visits.mock.calls.every((call) => call.arguments[0].limit === 1));
    const all = (await pagesOf("all", { order: "STREAM_ORDER_NEWEST", pageSize: 500 })).flat();
    assert.deepEqual([all.length, all[0], all.at(-1)], [610, names.at(-1), "a/berlin"]);
  });

  test("rejects counts that began under an earlier policy", options, async (t) => {
    let parts = 0;
    listMany(t, () => ++parts === 2 && node.permissions.use({ roles: new Map(), rules: [] }));
    t.after(() => node.permissions.use(policy));
    const { answers, error } = await list("few", { fold: true });
    assert.deepEqual([answers, error?.code], [[], "unavailable"]);
  });
});

test("a node without a replica names a stream's voters and leader, and the voters of an unavailable one", options, () =>
  withCluster({ nodes: ["n0", "n1", "n2"] }, async (cluster) => {
    await rest(cluster.node(0), "PUT", "streams/a/one", '{"replicationFactor": 1}');
    await rest(cluster.node(0), "PUT", "streams/three");
    await rest(cluster.node(0), "POST", "streams/a/one/records", "x");
    const replicasAt = async (at: number, name: string) =>
      (await rest(cluster.node(at), "GET", `streams/${name}`)).replicas;
    await until(async () => (await replicasAt(0, "three")).leader !== "");
    await eventually(async () => {
      assert.deepEqual((await replicasAt(0, "three")).voters, ["n0", "n1", "n2"]);
    });
    const { leader } = await replicasAt(0, "a/one");
    const holder = Number(leader.slice(1));
    const other = (holder + 1) % 3;
    await eventually(async () => {
      assert.deepEqual(await replicasAt(other, "a/one"), { voters: [leader], leader });
    });

    const list = async (request: JsonObject) => {
      const headers = { "content-type": "application/json" };
      const url = `${cluster.node(other).url}/tailrace.v1.StreamService/ListStreams`;
      return JSON.parse(await (await fetch(url, { method: "POST", headers, body: JSON.stringify(request) })).text());
    };
    assert.deepEqual((await list({ fold: true })).prefixes, [{ prefix: "a/", streams: "1" }]);
    await eventually(async () => {
      assert.deepEqual((await list({ nameContains: "ONE" })).streams[0].replicas, { voters: [leader], leader });
    });

    await cluster.node(holder).end("SIGKILL");
    const [{ state, replicas }] = (await list({ prefix: "a/" })).streams;
    assert.deepEqual([state, replicas], ["STREAM_STATE_UNAVAILABLE", { voters: [leader] }]);
  }),
);
