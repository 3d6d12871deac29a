/**
 * A node is paused while streams are deleted, and some of them are created again. As soon as the node resumes, requests
 * by name must get the stream that now has that name.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../../src/base/assert.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { Machine } from "../support/figures.ts";

const timeout = 120_000;
/** Much shorter than the time that a request waits for a leader. */
const soonMs = 3_000;

type Answer = { streamId?: string; code?: string };

const kinds: { what: string; rpc: string; request: (name: string) => object; creates: boolean }[] = [
  {
    ...{ what: "append", rpc: "LogService/Append", creates: true },
    request: (stream) => ({ stream, records: [{ value: "MQ==" }] }),
  },
  { what: "fence", rpc: "LogService/Fence", request: (stream) => ({ stream }), creates: false },
  { what: "trim", rpc: "StreamService/TrimStream", request: (name) => ({ name, logStart: "0" }), creates: false },
  {
    ...{ what: "read", rpc: "LogService/Read", creates: false },
    request: (stream) => ({ stream, consistency: "CONSISTENCY_LINEARIZABLE" }),
  },
];

async function ask(node: ClusterNode, rpc: string, request: object): Promise<Answer> {
  const response = await fetch(`${node.url}/tailrace.v1.${rpc}`, {
    ...{ method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(request) },
    signal: AbortSignal.timeout(30_000),
  });
  return (await response.json()) as Answer;
}

test("a lagging node resolves a name to the stream that currently has it", { timeout }, async () => {
  const { factor } = await Machine.measure();
  await withCluster({ nodes: 3 }, async ({ nodes }) => {
    const [a, , c] = nodes;
    const one = present(a, "there are three");
    const held = present(c, "there are three");
    // A new stream may be placed on the paused node. An append is then resent to the next leader only if it has a
    // producer.
    const producer = { id: Buffer.alloc(16, 1).toString("base64") };
    const append = async (stream: string) =>
      present(
        (await ask(one, "LogService/Append", { stream, producer, records: [{ value: "MA==" }] })).streamId,
        "the append is accepted",
      );
    const asked = kinds.flatMap((kind) => [true, false].map((isAgain) => ({ ...kind, isAgain })));
    const names = asked.map(({ what, isAgain }) => `${what}-${isAgain ? "again" : "deleted"}`);
    await Promise.all(names.map(append));
    // Make sure that the node knows all streams and has their records before it is paused.
    for (const name of names)
      await ask(held, "LogService/Read", { stream: name, consistency: "CONSISTENCY_LINEARIZABLE" });
    held.pause();
    const now = new Map<string, string | undefined>();
    for (const [at, { isAgain }] of asked.entries()) {
      const name = present(names[at], "each has a name");
      const deleted = await ask(one, "StreamService/DeleteStream", { name });
      assert.notEqual(deleted.streamId, undefined, JSON.stringify(deleted));
      now.set(name, isAgain ? await append(name) : undefined);
    }
    // These requests wait for the node to resume, and are the first that it sees.
    const answers = asked.map(({ rpc, request }, at) => ask(held, rpc, request(names[at] ?? "")));
    await new Promise((resolve) => setTimeout(resolve, 200));
    const sinceMs = performance.now();
    held.resume();
    for (const [at, answer] of answers.entries()) {
      const { streamId, code } = await answer;
      const name = names[at] ?? "";
      console.log(`${name}: ${streamId ?? code} after ${(performance.now() - sinceMs).toFixed(0)} ms`);
      const { creates = false, isAgain = false } = asked[at] ?? {};
      if (isAgain) assert.deepEqual([streamId, code], [now.get(name), undefined], name);
      else assert.equal(code, creates ? undefined : "not_found", name);
    }
    assert.ok(performance.now() - sinceMs < factor * soonMs, `${(performance.now() - sinceMs).toFixed(0)} ms`);
  });
});
