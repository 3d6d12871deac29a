/** The client against fake nodes whose calls never time out. So only the client's probes can get a call past one. */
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
const { GOOD, CUT_OFF, PEER_SILENT } = ClusterContact;

/**
 * Appends wait until the test answers them, and reads for ever.
 * @param contacts By node. A frozen node answers no probe.
 * @param options.listed The nodes that the client discovers. The others are its configured addresses.
 */
function start(contacts: Record<string, ClusterContact | "frozen">, { lostProbes = 0, listed = [] as string[] } = {}) {
  const reads: string[] = [];
  const probed: string[] = [];
  const appends: { node: string; request: AppendRequest; signal: AbortSignal; answer: () => void; fail: () => void }[] =
    [];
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
          return clusterContact === "frozen" || probed.length <= lostProbes ? hang(signal) : { clusterContact };
        },
      });
      router.service(ClusterService, { getServers: () => ({}) });
      router.service(LogService, {
        read(_, { signal }) {
          reads.push(node);
          return hang(signal);
        },
        append: (request, { signal }) =>
          new Promise((resolve, reject) => {
            const fail = () => reject(new ConnectError("reset", Code.Internal));
            appends.push({ node, request, signal, answer: () => resolve({ nextOffset: 1n }), fail });
          }),
        async *tail({ streams }, { signal }) {
          yield { frame: { case: "heartbeat", value: { live: streams[0]?.stream === "live" } } };
          await hang(signal);
        },
      });
    });
  async function* resolver() {
    yield listed.map((node) => ({ url: `http://${node}` }));
  }
  const urls = Object.keys(contacts).flatMap((node) => (listed.includes(node) ? [] : `http://${node}`));
  const client = connect(urls, { transport, resolver, ...(listed.length === 0 && { picker: "configured" }) });
  const { log, access } = client.services;
  const tail = async (stream: string, signal = new AbortController().signal) => {
    for await (const _ of log.tail({ streams: [{ stream }] }, { signal }));
  };
  return { log, access, tail, probed, appends, reads, [Symbol.asyncDispose]: () => client.close() };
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

test("a live tail leaves a node that is cut off, and an idle one sends no probe", options, async () => {
  await using idle = start({ a: GOOD, b: GOOD });
  await using live = start({ a: CUT_OFF, b: GOOD });
  const stop = new AbortController();
  const stopped = assert.rejects(idle.tail("idle", stop.signal));
  await assert.rejects(live.tail("live"));
  assert.deepEqual(idle.probed, []);
  stop.abort();
  await stopped;
});

test("a live tail whose writer pauses is checked three times, and then like an idle one", options, async () => {
  await using nodes = start({ a: GOOD, b: GOOD });
  const stop = new AbortController();
  const stopped = assert.rejects(nodes.tail("live", stop.signal));
  await until(() => nodes.probed.length >= 3);
  // This client counts the same ticks, and takes two seconds to leave its node.
  await using timer = start({ a: "frozen", b: GOOD });
  await assert.rejects(timer.tail("live"));
  assert.equal(nodes.probed.length, 3);
  stop.abort();
  await stopped;
});

test("a call whose copy has failed gets another", options, async () => {
  await using nodes = start({ a: "frozen", b: GOOD, c: GOOD });
  const call = nodes.log.append({ stream: "s", producer });
  await until(() => nodes.appends.length > 1);
  nodes.appends[1]?.fail();
  await until(() => nodes.appends.length > 2);
  nodes.appends[2]?.answer();
  await call;
});

test("slow calls share their probes, and stay if their node is fine or no other is", options, async () => {
  await using slow = start({ a: GOOD, b: GOOD });
  await using stalled = start({ a: "frozen", b: "frozen" });
  const calls = [slow, stalled].flatMap(({ log }) =>
    Array.from({ length: 20 }, () => log.append({ stream: "s", producer })),
  );
  await until(() => slow.probed.length >= 2 && stalled.probed.length >= 4);
  for (const { appends, probed } of [slow, stalled]) {
    assert.equal(appends.length, 20);
    assert.ok(probed.length < 10);
    for (const { answer } of appends) answer();
  }
  await Promise.all(calls);
});

test("a client that has just left one node gives the next one longer", options, async () => {
  const contacts: Record<"a" | "b" | "c", ClusterContact> = { a: CUT_OFF, b: GOOD, c: GOOD };
  await using nodes = start(contacts);
  const call = nodes.log.append({ stream: "s", producer });
  await until(() => nodes.appends.length > 1);
  contacts.b = CUT_OFF;
  const sinceMs = performance.now();
  await until(() => nodes.appends.length > 2);
  assert.ok(performance.now() - sinceMs > 3_500);
  nodes.appends[2]?.answer();
  await call;
});

test("a client leaves a second node sooner if the first has recovered", options, async () => {
  const secondMove = async (a: ClusterContact) => {
    const contacts: Record<"a" | "b" | "c", ClusterContact> = { a: CUT_OFF, b: GOOD, c: GOOD };
    await using nodes = start(contacts);
    const call = nodes.log.append({ stream: "s", producer });
    await until(() => nodes.appends.length > 1);
    Object.assign(contacts, { a, b: CUT_OFF });
    await until(() => nodes.appends.length > 2);
    nodes.appends[2]?.answer();
    await call;
    return performance.now();
  };
  const [wary = 0, recovered = 0] = await Promise.all([CUT_OFF, GOOD].map(secondMove));
  assert.ok(recovered < wary - 1_000, `${recovered} and ${wary}`);
});

test("a client keeps probing a load balancer that gives its first probes to the silent node", options, async () => {
  await using late = start({ balancer: PEER_SILENT }, { lostProbes: 5 });
  // This client counts the same ticks. Its first inquiry ends after six seconds, and the second one succeeds.
  await using timer = start({ balancer: PEER_SILENT }, { lostProbes: 8 });
  const calls = [late, timer].map(({ log }) => log.append({ stream: "s", producer }));
  await until(() => late.appends.length > 1);
  assert.ok(timer.probed.length <= 8 && timer.appends.length === 1);
  for (const { appends } of [late, timer]) appends[0]?.answer();
  await Promise.all(calls);
});

test("an overdue call is sent to a load balancer again while a node behind it is silent", options, async () => {
  await using nodes = start({ balancer: PEER_SILENT });
  const call = nodes.log.append({ stream: "s", producer });
  await until(() => nodes.appends.length > 1);
  for (const { answer } of nodes.appends.slice(1)) answer();
  await call;
});

test("an overdue read is sent to a load balancer twice at once", options, async () => {
  await using nodes = start({ balancer: PEER_SILENT });
  const stop = new AbortController();
  const stopped = assert.rejects(nodes.log.read({ stream: "s" }, { signal: stop.signal }));
  await until(() => nodes.reads.length > 1);
  assert.equal(nodes.reads.length % 2, 1);
  stop.abort();
  await stopped;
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
    const appends = pausesMs.map(() => join({ node, input: { batch: new Uint8Array(bytes) } } as never));
    return (await Promise.allSettled(appends)).map(({ status }) => status).join();
  };
  assert.deepEqual(
    await Promise.all([outcomes(20_000, [7_000, 0]), outcomes(10, [3_500, 3_500]), outcomes(10, [0, 30_000])]),
    ["fulfilled,fulfilled", "fulfilled,fulfilled", "fulfilled,rejected"],
  );
});
