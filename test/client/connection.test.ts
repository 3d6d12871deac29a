/** The errors and connection state of a client whose calls don't get through. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { grpc } from "../../src/client/grpc.ts";
import { http2 } from "../../src/client/http2.ts";
import { type Connection, connect, text } from "../../src/client/index.ts";
import { startTestNode } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";

const timeout = 60_000;

test("a token function that throws fails each kind of call at once, and nothing is written", { timeout }, async () => {
  const node = await startTestNode();
  try {
    for (const http of [undefined, http2(), grpc()]) {
      let asked = 0;
      const token = () => {
        asked += 1;
        throw new Error("signed out");
      };
      await using tailrace = connect(node.url, { token, http, resolver: async function* () {} });
      const stream = tailrace.stream("a", { codec: text });
      const message = 'The append to "a" wrote nothing: the token function failed: signed out';
      await assert.rejects(stream.append("a"), { message, nothingWritten: true });
      assert.equal(asked, 1);
      const calls = [
        () => stream.create(),
        () => stream.read().next(),
        () => stream.read({ follow: true }).next(),
        () => stream.read({ ifMissing: "wait" }).next(),
        () => stream.work("g", () => {}),
        () => tailrace.follow("a").next(),
      ];
      for (const call of calls) await assert.rejects(call(), /the token function failed: signed out/);
    }
  } finally {
    await node.close();
  }
});

test("a port without a node is reported at once, and the append succeeds when the node is back", {
  timeout,
}, async () => {
  const data = path.join(temporaryFolder(), "data");
  let node = await startNode({ data });
  const states: Connection[] = [];
  const tailrace = connect(node.url, { onConnection: (connection) => states.push(connection) });
  const stream = tailrace.stream("a", { codec: text });
  const events: string[] = [];
  try {
    assert.equal(tailrace.connection.state, "connecting");
    await stream.create();
    const reading = (async () => {
      for await (const { value } of stream.read({ follow: true, onCaughtUp: () => events.push("|") })) {
        events.push(value);
      }
    })();
    await until(() => events.length === 1);
    await node.end("SIGKILL");
    await until(() => tailrace.connection.state === "offline");

    // The abort comes between two tries.
    const wrongPort = connect(node.url, { onConnection: () => setTimeout(() => giveUp.abort()) });
    const giveUp = new AbortController();
    const aborted = wrongPort.stream("a", { codec: text }).append("x", giveUp);
    const appended = stream.append("a");
    await assert.rejects(aborted, { nothingWritten: true, message: /the signal has aborted, and .* can't be reached/ });
    const { message, nothingWritten, todo } = wrongPort.connection.error ?? {};
    assert.deepEqual(
      [message, nothingWritten, todo],
      [`${node.url} can't be reached: it refuses connections`, true, "Start the node, or check its address"],
    );

    node = await startNode({ data, args: ["--listen", new URL(node.url).host] });
    await appended;
    await until(() => events.length === 3);
    await stream.close();
    await reading;
    assert.deepEqual(events.sort(), ["a", "|", "|"]);
    assert.deepEqual(
      states.map(({ state }) => state),
      ["online", "offline", "online"],
    );
  } finally {
    await tailrace.close();
    await node.end("SIGKILL");
  }
});
