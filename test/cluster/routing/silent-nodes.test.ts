/** What real nodes tell a client that suspects silence. `npm run bench -- chat-faults` measures the pauses. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { ClusterContact } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";

test("a node tells clients which streams are live, and whether its peers respond", { timeout: 200_000 }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const { url } = cluster.node("a");
    await using client = connect(url, { picker: "configured", resolver: async function* () {} });
    const { log, access } = client.services;
    await client.stream("answer", { codec: text, writerTimeoutMs: 60_000 }).append("first");
    for await (const { frame } of log.tail({ streams: [{ stream: "answer" }] })) {
      assert.equal(frame.case === "heartbeat" && frame.value.live, true);
      break;
    }
    const reports = (probedUrl: string, contact: ClusterContact) =>
      until(async () => (await access.getCaller({ probedUrl })).clusterContact === contact);
    await reports("https://balancer.example", ClusterContact.GOOD);
    cluster.node("b").pause();
    await reports("https://balancer.example", ClusterContact.PEER_SILENT);
    await reports(url, ClusterContact.GOOD);
    cluster.node("c").pause();
    await reports(url, ClusterContact.CUT_OFF);
    for (const id of ["b", "c"]) cluster.node(id).resume();
  });
});
