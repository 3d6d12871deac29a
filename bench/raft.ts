/**
 * Measures the replication core by itself: three nodes in one thread, with disks and links that take no time.
 * @module
 */
import { QuickCluster } from "../src/raft/testdata/quick-cluster.ts";
import { usedBytes } from "../test/support/used-bytes.ts";

const appends = 50_000;
const groups = 5000;

/** Prints a line for each case. */
export async function benchRaft(): Promise<void> {
  for (const count of [1, 1000]) {
    const cluster = new QuickCluster();
    cluster.open(1, count);
    cluster.lead();
    for (let i = 0; i < appends / 5; i++) cluster.append(1 + (i % count));
    const { steps } = cluster;
    const startMs = performance.now();
    for (let i = 0; i < appends; i++) cluster.append(1 + (i % count));
    const seconds = (performance.now() - startMs) / 1000;
    const rate = (value: number) => Math.round(value / seconds).toLocaleString("en");
    console.log(
      `raft, ${count} groups: ${rate(appends)} appends a second on a leader and two followers, ` +
        `${rate(cluster.steps - steps)} steps a second`,
    );
  }
  await printMemory("without leaders", () => undefined);
  await printMemory("with a leader and two followers", (cluster) => cluster.lead());
}

async function printMemory(name: string, use: (cluster: QuickCluster) => void): Promise<void> {
  const before = await usedBytes();
  const cluster = new QuickCluster();
  cluster.open(1, groups);
  const startMs = performance.now();
  use(cluster);
  const ms = Math.round(performance.now() - startMs);
  const bytes = Math.round(((await usedBytes()) - before) / groups / 3);
  console.log(`raft, ${groups} idle groups (${name}): ${bytes} bytes per replica, ${cluster.steps} steps in ${ms} ms`);
}
