/** A reader of several streams keeps the healthy ones while another has no replica, and learns which one that is. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { startCli } from "../../support/cli.ts";
import { eventually } from "../../support/eventually.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";

test("a tail opens without an unavailable stream, names it, and reads it later", { timeout: 200_000 }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const streams = [];
    for (const [stream, replicationFactor] of Object.entries({ "s/lost": 1, "s/good": 3 })) {
      const path = `${cluster.node("a").url}/v1/streams/${stream}`;
      const created = await fetch(path, { method: "PUT", body: JSON.stringify({ replicationFactor }) });
      const { id } = (await created.json()) as { id: string };
      assert.ok((await fetch(`${path}/records`, { method: "POST", body: `in ${stream}` })).ok);
      streams.push({ stream, streamId: BigInt(id), start: { at: { case: "offset", value: 0n } } } as const);
    }
    const holder = await cluster.leaderOf("s/lost");
    const { url } = cluster.node(holder === cluster.node("a") ? "b" : "a");
    await holder.end("SIGKILL");
    await until(async () => (await fetch(`${url}/v1/streams/s/good/records?consistency=linearizable`)).ok);

    await using client = connect(url);
    for await (const { frame } of client.services.log.tail({ streams })) {
      assert.equal(frame.case, "heartbeat");
      const { streamId, nextOffset, caughtUp, stale } = frame.value;
      assert.deepEqual([streamId, nextOffset, caughtUp, stale], [streams[0]?.streamId, 0n, false, true]);
      break;
    }
    const both = `${url}/v1/events?stream=s/lost&stream=s/good`;
    assert.equal((await fetch(`${both}&from=latest`)).status, 503);

    const abort = new AbortController();
    const command = startCli(url, ["tail", "s/*"]);
    const read = startCli(cluster.urls.join(), ["read", "s/lost"]);
    try {
      // Depending on the moment, the read fails before its notice is due.
      await until(() => /(still waiting for|Cannot .*) stream "s\/lost"/i.test(read.stderr()), read.stderr);
      const { status, body } = await fetch(both, { signal: abort.signal });
      assert.equal(status, 200);
      let events = "";
      const write = (chunk: Uint8Array) => {
        events += Buffer.from(chunk).toString();
      };
      body?.pipeTo(new WritableStream({ write })).catch(() => {});
      await until(() => events.includes("in s/good"));
      await eventually(() => {
        assert.match(events, /id: -1,.*\ndata: {"stream":"s\/lost","caughtUp":false,"stale":true}/);
      });
      await until(() => command.stderr().includes('"s/lost": no replica can serve the stream'));

      holder.start();
      await until(() => events.includes("in s/lost") && command.stderr().includes('"s/lost" is current again'));
    } finally {
      abort.abort();
      read.kill("SIGKILL");
      command.kill("SIGKILL");
    }
  });
});
