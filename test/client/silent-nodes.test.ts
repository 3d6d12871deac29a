/** The client against fake nodes whose calls never time out. `failover.test.ts` covers the times of its probes and copies. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { joinable } from "../../src/client/append/joined-appends.ts";
import { pause } from "../../src/client/common/retry.ts";
import { connect } from "../../src/client/index.ts";
import { detourKey } from "../../src/client/transport/detour.ts";
import { AccessService, ClusterContact } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { type AppendRequest, LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { until } from "../support/until.ts";

const options = { timeout: 60_000 };
const producer = { id: new Uint8Array(16).fill(1) };
const { GOOD } = ClusterContact;

/**
 * Appends wait until the test answers them.
 * @param contacts By node. A frozen node answers no probe.
 * @param options.listed The nodes that the client discovers. The others are its configured addresses.
 */
function start(contacts: Record<string, ClusterContact | "frozen">, { listed = [] as string[] } = {}) {
  const probed: string[] = [];
  const appends: { node: string; request: AppendRequest; signal: AbortSignal; answer: () => void }[] = [];
  const hang = (signal: AbortSignal) =>
    new Promise<never>((_, reject) =>
      signal.addEventListener("abort", () => reject(new ConnectError("aborted", Code.Canceled))),
    );
  const transport = (url: string) =>
    createRouterTransport((router) => {
      const node = new URL(url).hostname;
      router.service(AccessService, {
        getCaller(_, { signal }) {
          probed.push(node);
          const clusterContact = contacts[node];
          return clusterContact === "frozen" ? hang(signal) : { clusterContact };
        },
      });
      router.service(ClusterService, { getServers: () => ({}) });
      router.service(LogService, {
        append: (request, { signal }) =>
          new Promise((resolve) => {
            appends.push({ node, request, signal, answer: () => resolve({ nextOffset: 1n }) });
          }),
      });
    });
  async function* resolver() {
    yield listed.map((node) => ({ url: `http://${node}` }));
  }
  const urls = Object.keys(contacts).flatMap((node) => (listed.includes(node) ? [] : `http://${node}`));
  const client = connect(urls, { transport, resolver, ...(listed.length === 0 && { picker: "configured" }) });
  const { log, access } = client.services;
  return { log, access, probed, appends, [Symbol.asyncDispose]: () => client.close() };
}

test("only an append with a producer leaves a frozen node, and its first try may still win", options, async () => {
  await using nodes = start({ a: "frozen", b: GOOD });
  const calls = [nodes.log.append({ stream: "safe", producer }), nodes.log.append({ stream: "unsafe" })];
  await until(() => nodes.appends.length > 2);
  for (const { answer } of nodes.appends.slice(0, 2)) answer();
  await Promise.all(calls);
  const tries = nodes.appends.map(({ node, request }) => `${node} ${request.stream}`);
  assert.deepEqual(tries.sort(), ["a safe", "a unsafe", "b safe"]);
  assert.ok(nodes.appends[2]?.request.producer?.retryAgeMs);
  await until(() => nodes.appends[2]?.signal.aborted === true);
});

test("a client that has left a node also avoids the load balancer in front of it", options, async () => {
  await using nodes = start({ balancer: GOOD, a: "frozen", b: GOOD }, { listed: ["a", "b"] });
  const anyNode = () => nodes.access.getCaller({}).then(() => nodes.probed.at(-1));
  assert.equal(await anyNode(), "balancer");
  await until(async () => {
    const before = nodes.appends.length;
    const call = nodes.log.append({ stream: `s${before}`, producer });
    await until(() => nodes.appends.slice(before).some(({ node }) => node !== "a"));
    for (const { answer } of nodes.appends) answer();
    await call;
    return nodes.appends[before]?.node === "a";
  });
  assert.equal(await anyNode(), "b");
});

test("joined appends outlast a slow upload and slow results, but not silence", options, async () => {
  const outcomes = async (bytes: number, pausesMs: readonly number[]) => {
    async function* results(signal: AbortSignal) {
      for (const [append, pauseMs] of pausesMs.entries()) {
        await pause(pauseMs, signal);
        signal.throwIfAborted();
        yield { results: [{ append, appended: {} }] };
      }
    }
    const node = { stream: async (_: unknown, signal: AbortSignal) => ({ message: results(signal) }) };
    const join = joinable().get(detourKey) ?? assert.fail();
    const call = { node, input: { batch: new Uint8Array(bytes) } };
    const appends = pausesMs.map(() => join(call as never, async (response) => response));
    return (await Promise.allSettled(appends)).map(({ status }) => status).join();
  };
  assert.deepEqual(
    await Promise.all([outcomes(20_000, [7_000, 0]), outcomes(10, [3_500, 3_500]), outcomes(10, [0, 30_000])]),
    ["fulfilled,fulfilled", "fulfilled,fulfilled", "fulfilled,rejected"],
  );
});
