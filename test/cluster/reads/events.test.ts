/** Server-Sent Events and entity tags in a cluster. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { appendLines, EventReader, restCall } from "../../support/events.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";

test("readers wait for a stream at any node, and continue at any other", { timeout: 240_000 }, async () => {
  await withCluster({ nodes: 3 }, async ({ nodes }) => {
    const urls = nodes.map(({ url }) => url);
    const [first = ""] = urls;
    const follow = (url: string, headers = {}) => EventReader.open(`${url}/v1/streams/single/records`, headers);
    const readers = await Promise.all(urls.map((url) => follow(url)));
    // Two of the three nodes have no replica of this stream.
    await restCall(first, "PUT", "single", '{"replicationFactor":1}');
    await appendLines(first, "single", "a", "b");
    for (const reader of readers) {
      await reader.next("message", 2);
      await reader.close();
    }
    const ids = new Set(readers.map(({ lastId }) => lastId));
    assert.equal(ids.size, 1);
    await appendLines(first, "single", "c", "d", "e");
    await restCall(first, "DELETE", "single/records?before=3");
    const tags = new Set<string | null>();
    for (const url of urls) {
      await until(async () => (await restCall(url, "GET", "single")).logStart === "3");
      const reader = await follow(url, { "last-event-id": [...ids][0] });
      await reader.next("message", 2);
      assert.deepEqual(
        [reader.of("gap")[0]?.data, reader.values],
        [{ stream: "single", startOffset: "2", nextOffset: "3" }, ["d", "e"]],
      );
      await reader.close();
      tags.add((await fetch(`${url}/v1/streams/single/records?from=3&end=5`)).headers.get("etag"));
    }
    assert.deepEqual([tags.size, tags.has(null)], [1, false]);

    for (const url of urls) await appendLines(url, "single", "f");
    const counted = async (name: string) =>
      await Promise.all(urls.map(async (url) => (await Metrics.of(url)).get(name)));
    assert.deepEqual(
      await counted("tailrace_appended_records_total"),
      [6, 1, 1],
      "an append is counted by the node that the client called",
    );
    assert.deepEqual(await counted("tailrace_read_records_total"), [6, 6, 6]);
  });
});
