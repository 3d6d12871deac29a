/** The number of a stream's replicas follows its current setting, whichever nodes lead the stream and the catalogue. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { waitMaxMs } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead, serversAt } from "../support/servers.ts";

const timeout = 180_000;
/** Long enough that a wrong placement change by the catalogue's leader would show. */
const roundsMs = 3_000;

describe("the replication factor", () => {
  test("takes effect after a change, and stays in effect with each leader of the catalogue", { timeout }, async () => {
    await withCluster({ nodes: 3 }, async ({ nodes }) => {
      const [first] = nodes;
      assert.ok(first);
      const { client, close } = connectTo(first.url);
      const held = async () => {
        const answer = await serversAt(first);
        return answer?.servers.reduce((sum, { holds }) => sum + Number(holds), 0) ?? 0;
      };
      const untilHeld = async (count: number) => {
        const begin = performance.now();
        while ((await held()) !== count) {
          if (performance.now() - begin > waitMaxMs) throw new Error(`${await held()} replicas, and not ${count}`);
          await new Promise((resolve) => setTimeout(resolve, 200));
        }
      };
      const names = nodes.map(({ id }) => `of/${id}`);
      for (const name of names) await client.streams.createStream({ name, settings: { replicationFactor: 1n } });
      for (const replicationFactor of [2n, 3n, 1n]) {
        for (const name of names) await client.streams.updateStream({ name, settings: { replicationFactor } });
        for (const node of nodes) {
          await untilHeld(Number(replicationFactor) * names.length);
          await lead(node, "_meta");
          await new Promise((resolve) => setTimeout(resolve, roundsMs));
        }
        assert.equal(await held(), Number(replicationFactor) * names.length);
      }
      close();
    });
  });
});
