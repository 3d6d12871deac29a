/** The alerts of the archive, against faults in a real node's folder. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { withClient } from "../../src/cli/common/connection.ts";
import { archiveArgs, fillSegments, localRetention, piecesIn, untilEvicted } from "../support/archived-streams.ts";
import { flipBit } from "../support/backups.ts";
import { withCluster } from "../support/with-cluster.ts";
import { Recording } from "./support/recording.ts";
import { Scenes, untilAll } from "./support/scene.ts";

const scenes = new Scenes();
const lag = "tailrace_archive_lag_seconds";

test("an unmounted folder and a corrupt object each fire their alert", scenes.options, async () => {
  const folder = scenes.folder();
  const archive = path.join(folder, "archive");
  await withCluster({ nodes: 1, standalone: true, folder, args: archiveArgs(archive) }, async (cluster) => {
    const node = cluster.node("a");
    const [outage, corruption] = [new Recording([node]), new Recording([node])];
    await withClient(node.url, async ({ streams }) => {
      await streams.setDefaults({ prefix: "orders", settings: localRetention });
      fs.renameSync(archive, `${archive}-unmounted`);
      await fillSegments(node.url, "orders");
      await untilAll([node], /^tailrace_archive_errors_total\{activity="upload"\} [1-9]/m);
      await outage.scrape();
      outage.repeat(20, lag);

      fs.renameSync(`${archive}-unmounted`, archive);
      await untilEvicted(node.url, "orders");
      await untilAll([node], new RegExp(`^${lag} 0$`, "m"));
      await corruption.scrape();
      corruption.repeat(20, lag);
      flipBit(piecesIn(archive)[0] ?? "");
      const reading = new AbortController();
      fetch(`${node.url}/v1/streams/orders/records`, { signal: reading.signal }).catch(() => {});
      await untilAll([node], /^tailrace_archive_bad_objects_total [1-9]/m);
      reading.abort();
      await corruption.scrape();
      corruption.repeat(10, lag);
    });
    assert.deepEqual([...outage.alerts()], [["TailraceArchiveLags", 15]]);
    assert.deepEqual([...corruption.alerts()], [["TailraceArchiveObjectBad", 26]]);
  });
});
