/** Memory of idle groups, of which a node can have thousands. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { unless } from "../../test/support/skip.ts";
import { usedBytes } from "../../test/support/used-bytes.ts";
import { QuickCluster } from "./testdata/quick-cluster.ts";

const mostBytes = 4096;
const [few, many] = [500, 3000];
/** Keeps all clusters in memory, so that none is collected while another is measured. */
const kept: QuickCluster[] = [];

for (const { name, use } of [
  { name: "without a leader", use: () => undefined },
  { name: "with a leader and two followers", use: (cluster: QuickCluster) => cluster.lead() },
]) {
  test(`an idle group ${name} takes less than 4 KiB on each node`, {
    ...unless(process.versions["bun"] !== undefined, "only Bun can collect garbage on demand"),
    timeout: 60_000,
  }, async () => {
    const taken: number[] = [];
    for (const count of [10, few, many]) {
      const before = await usedBytes();
      const cluster = new QuickCluster();
      kept.push(cluster);
      cluster.open(1, count);
      use(cluster);
      taken.push((await usedBytes()) - before);
    }
    const [, ofFew = 0, ofMany = 0] = taken;
    const bytesAReplica = (ofMany - ofFew) / (many - few) / 3;
    assert.ok(bytesAReplica > 100 && bytesAReplica < mostBytes, `${Math.round(bytesAReplica)} bytes per replica`);
  });
}
