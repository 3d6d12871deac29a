/** Positions with digests in a cluster: at nodes without a replica, and beside a node of the released version. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { atOffset, connect, readParts, toRequestError } from "../../../src/client/index.ts";
import { appendLines, EventReader, restCall, withoutDigests } from "../../support/events.ts";
import { eventually } from "../../support/eventually.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";

const options = {
  ...needsRelease(secondReleasedCommit),
  timeout: 180_000,
};

/** The first event of a reader of "s". */
async function firstEvent(url: string, lastId = "1") {
  const reader = await EventReader.open(`${url}/v1/streams/s/records`, { "last-event-id": lastId });
  await until(() => reader.events.length > 0 || reader.hasEnded);
  await reader.close();
  return reader.events[0] ?? { type: "none", id: "", data: null };
}

const hasDigest = ({ id }: { readonly id: string }) => id !== withoutDigests(id);

/** Reads from offset 2 at this node only. Returns the next offset, or the reason of the error. */
async function readAt(url: string, previousDigest: Uint8Array) {
  const { services } = connect(url, { resolver: async function* () {} });
  const parts = readParts(services, { stream: "s", start: atOffset(2), previousDigest, atLeastOffset: 3 });
  return await parts.next().then(
    ({ value }) => value?.nextOffset,
    (error) => toRequestError(error).reason,
  );
}

test("every node checks positions, and event ids get digests once all nodes accept them", options, async () => {
  const old = releasedProgram(secondReleasedCommit);
  await withCluster({ nodes: ["a", "b", { program: old }] }, async (cluster) => {
    const { nodes } = cluster;
    const { url } = cluster.node("a");
    const older = cluster.node("c");
    // With one replica, the other nodes forward their reads.
    await restCall(url, "PUT", "s", JSON.stringify({ replicationFactor: 1 }));
    await appendLines(url, "s", "a", "b");
    await appendLines(url, "s", "c");
    const page = await fetch(`${url}/v1/streams/s/records?end=2&previous_digest=&consistency=linearizable`);
    const digest = Buffer.from(page.headers.get("tailrace-digest") ?? "", "hex");
    const checkReads = async () => {
      for (const node of nodes) {
        assert.deepEqual(
          [await readAt(node.url, digest), await readAt(node.url, new Uint8Array(8))],
          [3, "HISTORY_CHANGED"],
        );
      }
    };
    await checkReads();
    const plain = await firstEvent(url);
    assert.match(plain.id, /^1@\d+$/);
    assert.equal((await firstEvent(older.url, plain.id)).type, "heartbeat");

    const open = await EventReader.open(`${url}/v1/streams/s/records?heartbeat_ms=1000`);
    await older.end("SIGTERM");
    assert.equal(hasDigest(await firstEvent(url)), false, "the older node may start again");
    await older.restart({ program: cliCommand });
    await until(() => hasDigest({ id: open.lastId }));
    await open.close();
    await checkReads();
    for (const node of nodes) {
      const id = `${plain.id}.${digest.toString("hex", 0, 8)}`;
      await eventually(async () => assert.equal((await firstEvent(node.url)).id, id));
      assert.equal((await firstEvent(node.url, id)).type, "heartbeat");
      assert.equal((await firstEvent(node.url, `${plain.id}.${"0".repeat(16)}`)).data.reason, "REASON_HISTORY_CHANGED");
    }

    await older.restart({ program: old });
    await until(async () => /^1@\d+$/.test((await firstEvent(url)).id));
  });
});
