/** The reason of a close on every front, at the leader and through a node without a copy. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { http2 } from "../../../src/client/http2.ts";
import { connect, text } from "../../../src/client/index.ts";
import { CloseReason } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { run, runOk } from "../../support/backups.ts";
import { runCli } from "../../support/cli.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { EventReader } from "../../support/events.ts";
import { eventually } from "../../support/eventually.ts";
import { until } from "../../support/until.ts";
import { votesIn } from "../support/servers.ts";

const options = { timeout: 100_000 };
const folder = temporaryFolder();
let cluster: Cluster;
before(async () => {
  cluster = await startCluster({ nodes: ["a", { role: "observer" }] });
}, options);
after(() => cluster.close());

const reasonIn = ({ headers }: Response) => headers.get("tailrace-close-reason");
const closing = (reason: string) => ({ "stream-closed": "true", "tailrace-close-reason": reason });

for (const [id, where] of [
  ["a", "at the leader"],
  ["b", "through an observer"],
] as const) {
  for (const hasRecords of [true, false]) {
    test(
      `waiting and later readers get the reason of a close ${hasRecords ? "with" : "without"} records, ${where}`,
      options,
      async () => {
        const { url } = cluster.node(id);
        await using client = connect(url, hasRecords ? { http: http2() } : {});
        const name = `read/${id}/${hasRecords}`;
        const [rest, durable] = [`${url}/v1/streams/${name}`, `${url}/v1/stream/${name}`];
        const stream = client.stream(name, { codec: text });
        await stream.append("a");
        const events = await EventReader.open(`${rest}/records`);
        const controls = await fetch(`${durable}?offset=-1&live=sse`);
        const seen: string[] = [];
        const onClose = (reason: string) => seen.push(reason);
        const onCaughtUp = () =>
          hasRecords
            ? stream.append("b", { close: true, closeReason: "stopped" })
            : stream.close({ reason: "stopped" });
        for await (const { value } of stream.read({ follow: true, onCaughtUp, onClose })) seen.push(value);
        for await (const value of stream.readable({ onClose })) seen.push(value);
        const expected = hasRecords ? ["a", "b", "stopped"] : ["a", "stopped"];
        assert.deepEqual(seen, [...expected, ...expected]);

        await events.ended;
        assert.equal(events.of("end")[0]?.data.closeReason, "stopped");
        assert.equal((await controls.text()).match(/"streamClosed":true,"closeReason":"stopped"/g)?.length, 1);
        for (const address of [
          `${rest}/records?format=json`,
          `${durable}?offset=-1`,
          `${durable}?offset=-1&live=long-poll`,
        ]) {
          const response = await fetch(address, { headers: { origin: "http://localhost:3000" } });
          assert.equal(reasonIn(response), "stopped", address);
          assert.match(response.headers.get("etag") ?? "", /c-stopped/);
          assert.match(response.headers.get("access-control-expose-headers") ?? "", /tailrace-close-reason/);
        }
        assert.match(await (await fetch(`${rest}/records?format=json`)).text(), /"closeReason":"CLOSE_REASON_STOPPED"/);
        for (const address of [rest, durable])
          assert.equal(reasonIn(await fetch(address, { method: "HEAD" })), "stopped");
        assert.equal((await stream.describe())?.closeReason, "stopped");
        assert.equal((await client.list(name)).streams[0]?.closeReason, "stopped");
        await assert.rejects(stream.append("late"), { reason: "STREAM_CLOSED", closeReason: "stopped" });
      },
    );
  }

  test(`each front gives a reason, and the first close decides, ${where}`, options, async () => {
    const { url } = cluster.node(id);
    await using client = connect(url);
    const durable = (method: string, name: string, headers = {}) =>
      fetch(`${url}/v1/stream/${name}`, { method, headers });
    const ways: Record<string, (name: string) => Promise<unknown>> = {
      rest: (name) =>
        fetch(`${url}/v1/streams/${name}/records?close=true&close_reason=failed&split=lines`, {
          method: "POST",
          body: "a\n".repeat(10_001),
        }),
      put: (name) => durable("PUT", name, closing("failed")),
      post: (name) => durable("PUT", name).then(() => durable("POST", name, closing("failed"))),
      once: (name) =>
        client
          .stream(name, { codec: text })
          .appendOnce([{ value: "a" }], { producer: "p", sequence: 0, close: true, closeReason: "failed" }),
      cli: (name) => runCli(url, ["append", name, "--close-reason", "failed"], Buffer.from("a")),
    };
    for (const [way, close] of Object.entries(ways)) {
      const name = `ways/${id}/${way}`;
      await close(name);
      const again = await client.services.streams.closeStream({ name, closeReason: CloseReason.STOPPED });
      assert.deepEqual([again.duplicate, again.closeReason], [true, CloseReason.FAILED], way);
      assert.equal(reasonIn(await durable("POST", name, closing("done"))), "failed");
    }
  });
}

test("a reason that is unknown, the cluster's own, or without a close is rejected", options, async () => {
  const { url } = cluster.node("b");
  await using client = connect(url);
  const stream = client.stream("bad", { codec: text });
  await stream.create();
  const rejected = async (route: string, body: string, headers = {}) => {
    const response = await fetch(`${url}/${route}`, { method: "POST", body, headers });
    assert.match(`${response.status} ${await response.text()}`, /^400 .*close.?reason/is);
  };
  for (const reason of ["abandoned", "nope", ""]) {
    await rejected(`v1/streams/bad/records?close=true&close_reason=${reason}`, "");
    await rejected("v1/stream/bad", "", closing(reason));
    await assert.rejects(stream.close(JSON.parse(`{"reason":"${reason}"}`)), TypeError);
  }
  for (const closeReason of ["CLOSE_REASON_ABANDONED", "stopped", 9, -1]) {
    await rejected("tailrace.v1.StreamService/CloseStream", JSON.stringify({ name: "bad", closeReason }), {
      "content-type": "application/json",
    });
  }
  await rejected("v1/streams/bad/records?close_reason=failed", "a");
  await rejected("v1/stream/bad", "a", { "tailrace-close-reason": "failed" });
  await assert.rejects(stream.append("a", { closeReason: "failed" }), TypeError);
  assert.equal((await stream.describe())?.closed, false);
});

test("follow() reports each close once, after the records, also of a polled stream", options, async () => {
  await using client = connect(cluster.node("a").url, { http: http2() });
  const streamOf = (name: string | number) => client.stream(`many/${name}`, { codec: text });
  await Promise.all(Array.from({ length: 100 }, (_, i) => streamOf(i).append("a")));
  // Without records, it never gets one of the hundred places in the tail.
  await streamOf("polled").close({ reason: "failed" });
  const seen: string[] = [];
  const stop = new AbortController();
  const onClose = async (stream: string, reason: string) => {
    seen.push(`${stream} ${reason}`);
    if (reason === "failed") await streamOf(0).append("last", { close: true, closeReason: "stopped" });
    else if (reason === "stopped") await streamOf("new").close();
    else stop.abort();
  };
  for await (const { value } of client.follow("many/", { codec: text, onClose, signal: stop.signal })) {
    if (value !== "a") seen.push(value);
  }
  assert.deepEqual(seen, ["many/polled failed", "last", "many/0 stopped", "many/new done"]);
});

test(
  "the command line shows a reason, which survives a crash, a restore and a copy to a new voter",
  options,
  async () => {
    const node = cluster.node("a");
    const { url } = node;
    await fetch(`${url}/v1/streams/kept/records`, { method: "POST", body: "a" });
    assert.match(await runOk(url, ["streams", "close", "kept", "--reason", "failed"]), / as failed: ends at offset 1/);
    await node.end("SIGKILL");
    await node.restart();
    assert.match((await run(url, ["read", "kept", "--follow"])).stderr, /stream "kept" was closed as failed\n$/);
    assert.match(await runOk(url, ["streams", "ls"]), /kept \(closed as failed\)/);

    const [place, data] = [path.join(folder, "backup"), path.join(folder, "restored")];
    await runOk(url, ["backup", place, "--streams", "kept"]);
    await runOk(url, ["restore", place, data, "--node-id", "a"]);
    await using restored = await startCluster({ nodes: [{ data }, "b", "c"], voters: 1 });
    const copy = restored.node("b");
    await until(() => votesIn(copy, "kept"));
    await eventually(async () => {
      assert.match(await (await fetch(`${copy.url}/v1/cluster`)).text(), /"blockedBy":\[[^\]]*"close_reasons"/);
      assert.equal(reasonIn(await fetch(`${copy.url}/v1/streams/kept/records`)), "failed");
    });
    await restored.end("SIGTERM");
    assert.equal(
      JSON.parse(await runOk(url, ["inspect", copy.data, "--stream", "kept", "--json"])).closeReason,
      "failed",
    );
  },
);
