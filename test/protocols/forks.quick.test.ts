/** Forks on a standalone node. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { Operation } from "../../src/access/operations.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { forkCases, JsonRpcs } from "../support/fork-cases.ts";
import { until } from "../support/until.ts";
import { type AuditedNode, startAuditedNode } from "./support/audited-node.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";
import { ask, Credentials } from "./support/secured-node.ts";
import { startTestNode } from "./support/test-node.ts";

const options = { timeout: 120_000 };

describe("a standalone node", () => {
  let node: RealNode;
  before(async () => {
    node = await startRealNode();
  });
  after(() => node.close());

  const rpcs = new JsonRpcs(() => node.url);
  forkCases(rpcs);

  test("a fork by Durable Streams gets the snapshot, and a quota counts it", options, async () => {
    await rpcs.create("drawn", ["a"]);
    await rpcs.setSnapshot("drawn", 1, "state".padEnd(2_000_000));
    const headers = { "stream-forked-from": "/v1/stream/drawn" };
    assert.equal((await fetch(`${node.url}/v1/stream/redrawn`, { method: "PUT", headers })).status, 201);
    assert.equal(await rpcs.snapshot("redrawn"), "1:state");

    const quota = { prefix: "small/", maxBytes: 1 << 20 };
    assert.equal((await rpcs.call("StreamService/SetQuota", { quota })).message, undefined);
    assert.match((await rpcs.fork({ name: "small/1", source: "drawn" })).message, /quota/);
    assert.equal((await rpcs.get("small/1")).code, "not_found");
  });
});

test("a deleted stream has forks until its last descendant is deleted", options, async () => {
  const node = await startTestNode();
  const rpcs = new JsonRpcs(() => node.url);
  const remove = (name: string) => rpcs.call("StreamService/DeleteStream", { name });
  const withForks = () => ["0", "1", "2"].filter((name) => node.streams.hasForks(name));
  await rpcs.create("0", ["a"]);
  await rpcs.fork({ name: "1", source: "0" });
  await rpcs.fork({ name: "2", source: "1" });
  assert.deepEqual(withForks(), []);
  await remove("0");
  await remove("1");
  assert.deepEqual(withForks(), ["0", "1"]);
  await rpcs.create("0", []);
  assert.deepEqual(withForks(), ["1"]);
  await remove("0");
  await remove("2");
  assert.deepEqual(withForks(), []);
  await node.close();
});

test("a resumed fork finds the snapshot that its trimmed source has replaced meanwhile", options, async () => {
  const node = await startTestNode();
  const rpcs = new JsonRpcs(() => node.url);
  await rpcs.create("s", ["0", "1", "2", "3", "4"]);
  await rpcs.trim("s", 1);
  for (const value of ["wrong", "repaired"]) await rpcs.setSnapshot("s", 3, value.padEnd(1 << 20));
  await rpcs.setSnapshot("s", 5, "later");
  const { id: sourceId, settings } = node.streams.get("s");
  const resume = async (name: string, endOffset: number) => {
    const fork = {
      ancestors: ["s"],
      sourceId,
      startOffset: 1,
      endOffset,
      partialBytes: 0,
      isAtEnd: true,
      isDraft: true,
    };
    await node.streams.forks.begin({ name, settings, fork });
    return (await rpcs.fork({ name, source: "s" })).message ?? (await rpcs.snapshot(name));
  };
  assert.equal(await resume("covered", 4), "3:repaired");
  assert.match(await resume("uncovered", 2), /are trimmed, and its snapshot/);
  assert.equal((await rpcs.fork({ name: "uncovered", source: "s" })).stream.snapshot.offset, "5");
  await node.close();
});

test("a fork that exceeds stored_max_bytes is deleted, and frees its space", options, async () => {
  const node = await startRealNode({ storedMaxBytes: 5 << 20 });
  const rpcs = new JsonRpcs(() => node.url);
  const large = "x".repeat(900_000);
  await rpcs.create("s", []);
  for (let count = 0; count < 4; count++) await rpcs.append("s", [large]);
  assert.match((await rpcs.fork({ name: "f", source: "s" })).message, /stored_max_bytes/);
  assert.equal((await rpcs.get("f")).code, "not_found");
  assert.equal((await rpcs.append("s", [large])).nextOffset, "5");
  await node.close();
});

describe("permissions", () => {
  const folder = temporaryFolder();
  const rights: Record<string, { fork: Operation[]; source: Operation[] }> = {
    all: { fork: ["create", "append"], source: ["read"] },
    "no-create": { fork: ["append"], source: ["read"] },
    "no-append": { fork: ["create"], source: ["read"] },
    "no-read": { fork: ["create", "append", "view"], source: ["view"] },
    "fork-only": { fork: ["view"], source: ["append"] },
  };
  const rules = Object.entries(rights).flatMap(([name, { fork, source }]) => [
    { subject: `cert:${name}`, allow: fork, streams: ["fork"] },
    { subject: `cert:${name}`, allow: source, streams: ["source"] },
  ]);
  let known: Credentials;
  let node: AuditedNode;
  before(async () => {
    known = await Credentials.create(folder);
    node = await startAuditedNode(folder, known, { roles: new Map(), rules }, ["source"]);
  });
  after(() => node.close());

  const as = async (name: string, method: string, path: string) =>
    await ask(node.url, { method, path }, await known.certificate(name));

  test("a fork needs create and append on its name, and read on its source, and is audited", options, async () => {
    const forkAs = (name: string) => as(name, "POST", "/v1/forks?name=fork&source=source");
    for (const name of ["no-create", "no-append", "no-read"]) assert.equal((await forkAs(name)).status, 403, name);
    const { created, stream } = JSON.parse((await forkAs("all")).body);
    assert.deepEqual([created, stream.settingsVersion], [true, "0"]);
    const entries = () => node.logged().filter(({ subject }) => ["cert:no-read", "cert:all"].includes(subject));
    await until(() => entries().length === 2);
    assert.deepEqual(
      entries().map(({ stream, target, outcome }) => [stream, target, outcome]),
      [
        ["fork", "source", "denied"],
        ["fork", "source", "ok"],
      ],
    );
  });

  test("only a caller who may view the source learns its name", options, async () => {
    for (const path of ["/v1/streams/fork", "/v1/streams?prefix=fork"]) {
      assert.match((await as("no-read", "GET", path)).body, /"forkedFrom":\{"source":"source"/);
      const { body } = await as("fork-only", "GET", path);
      assert.deepEqual([body.includes('"fork"'), body.includes("source")], [true, false]);
    }
  });
});
