/** Web pages use a cluster of three nodes. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { assertExact, killLeaders, startWorkers, type Workers } from "../client/support/workers.ts";
import { separateHosts } from "../cluster/support/hosts.ts";
import { isLong } from "../support/long.ts";
import { withCluster } from "../support/with-cluster.ts";
import { ifChromium, type Pages, startPages } from "./support/pages.ts";

/** A global in the browser: the exports of `tailrace/client`. */
declare const tailrace: typeof import("../../src/client/index.ts");

describe("a page", ifChromium, () => {
  let pages: Pages;
  before(async () => {
    pages = await startPages();
  });
  after(() => pages.close());

  test("reads its own appends, and gets each record once and in order while leaders are killed", {
    timeout: 600_000,
  }, async () => {
    await withCluster({ nodes: 3, network: separateHosts }, async (cluster) => {
      const urls = cluster.nodes.map(({ url }) => url);
      const page = await pages.open();
      const missed = await page.evaluate(async ([url = ""]) => {
        const stream = tailrace.connect(url).stream("own", { codec: tailrace.json<number>() });
        const missed: number[] = [];
        for (let i = 0; i < 50; i++) {
          await stream.append(i);
          const { value } = await stream.read({ from: { last: 1 } }).next();
          if (value?.value !== i) missed.push(i);
        }
        return missed;
      }, urls);
      assert.deepEqual(missed, []);

      const stream = "killed";
      await connect(urls).stream(stream).create();
      const started = `(${startWorkers})(tailrace, ${JSON.stringify(urls)}, ${JSON.stringify(stream)})`;
      const workers = await page.evaluateHandle<Workers>(started);
      const appended = async () => await workers.evaluate((all) => all.appended);
      await killLeaders(cluster, { stream, kills: isLong ? 20 : 1, appended });
      assertExact(
        await workers.evaluate(async (all) => {
          await all.stop();
          return { appended: all.appended, read: all.read };
        }),
      );
    });
  });
});
