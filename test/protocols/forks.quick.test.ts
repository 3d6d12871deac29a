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

  forkCases(new JsonRpcs(() => node.url));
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
