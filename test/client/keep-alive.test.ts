/** The keep-alives of a writer, when calls fail. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { keepAlive } from "../../src/client/append/keep-alive.ts";
import { createClient } from "../../src/client/common/client.ts";
import { SharedAbort } from "../../src/client/common/sharing.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { ClusterTransport } from "../../src/client/transport/cluster-transport.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { startLink } from "../support/faulty-link.ts";
import { until } from "../support/until.ts";

let node: TestNode;
let tailrace: Tailrace;
before(async () => {
  node = await startTestNode();
  tailrace = connect(node.url);
});
after(async () => {
  await tailrace.close();
  await node.close();
});

/** Keeps a stream alive for some calls, and returns their deadlines. */
async function deadlinesOf(baseUrl: string, writerTimeoutS: bigint, calls: number, onCall: (count: number) => unknown) {
  const kept = { name: `timed/${writerTimeoutS}`, settings: { writerTimeoutS } };
  await tailrace.services.streams.createStream(kept);
  const { unary, stream } = new ClusterTransport({
    addresses: [baseUrl],
    transportOf: (baseUrl) => createFetchTransport({ baseUrl }),
    mayCall: () => false,
    resolver: async function* () {},
    picker: "configured",
    judgesFirstContact: false,
    closed: new SharedAbort(),
  });
  const done = new AbortController();
  const deadlines: (number | undefined)[] = [];
  const client = createClient({
    stream,
    async unary(...call) {
      if (deadlines.push(call[2]) === calls) done.abort();
      await onCall(deadlines.length);
      return await unary(...call);
    },
  });
  await keepAlive(client, { ...kept, fence: undefined, mayCreate: false, isWatched: true }, done.signal);
  return deadlines;
}

test("a rejected first keep-alive is repeated, and a wait is given up after half the timeout", async () => {
  const deadlines = await deadlinesOf(node.url, 3n, 3, (count) => {
    if (count === 1) throw new ConnectError("from a proxy", Code.PermissionDenied);
  });
  assert.deepEqual(deadlines, [2_000, 4_000, 1_500]);
});

test("one retry gets past a pool of silent connections", async () => {
  using link = await startLink(node.url);
  const deadlines = await deadlinesOf(link.url, 15n, 4, async (count) => {
    if (count !== 2) return;
    await Promise.all(Array.from({ length: 5 }, async () => (await fetch(`${link.url}/readyz`)).text()));
    link.silence();
  });
  // The last call waits again, so the retry has succeeded.
  assert.deepEqual(deadlines, [2_000, 7_500, 5_000, 7_500]);
});

test("a stale node doesn't report a stream as open", async () => {
  await tailrace.stream("stale").create();
  Object.assign(node.streams.get("stale"), { isStale: () => true });
  await assert.rejects(tailrace.services.streams.keepAlive({ name: "stale" }), /lost contact with the leader/);
});

test("closing the client aborts the signals of its open writers", async () => {
  const client = connect(node.url);
  const finished = client.stream("finished").writable();
  const [open, closed] = [client.stream("open").writable().signal, finished.signal];
  await finished.close();
  await client.close();
  await until(() => open.aborted);
  assert.match(open.reason.message, /the client is closed/);
  assert.equal(closed.aborted, false);
});

test("a writer that is fenced out doesn't keep its stream open", async () => {
  const stream = tailrace.stream("fenced", { writerTimeoutMs: 1_000 });
  await stream.create();
  await node.streams.get("fenced").fence(Uint8Array.of(1));
  const { signal } = stream.writable();
  await until(() => signal.aborted);
  assert.match(signal.reason.message, /abandoned/);
});

test("a node accepts no calls from the beginning of its stop", async () => {
  const other = await startTestNode();
  assert.equal(other.api.acceptsCalls(), true);
  const closing = other.close();
  await until(() => !other.api.acceptsCalls());
  await closing;
});
