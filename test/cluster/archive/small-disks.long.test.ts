/** A stream outgrows its nodes' disks tenfold, against real S3 servers. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { type NodeClient, toRequestError } from "../../../src/client/index.ts";
import { type AppendResponse, Consistency } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { archiveArgs, at, range, storedBatches } from "../../archive/support/archived-streams.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand } from "../../support/node-process.ts";
import { hasS3Server, type S3Server, s3ServerNames, startS3Server, withVariables } from "../../support/s3-servers.ts";
import { unless } from "../../support/skip.ts";
import { until, waitMaxMs } from "../../support/until.ts";
import { votesIn } from "../support/servers.ts";

const folder = temporaryFolder();
const ids = ["a", "b", "c"];
const diskBytes = 16 << 20;
/** Less than half of such a disk's reserve, which a follower needs for the batches that free space. */
const batchBytes = 64 << 10;
const batchCount = (10 * diskBytes) / batchBytes;
const stream = "large";
const fullReasons = ["DISK_FULL", "LIMIT"];

/** Without the right to mount, the nodes limit their own storage. */
const volumes = ids.map(() => SmallVolume.mount(diskBytes));
const limitArgs = volumes.every((volume) => volume instanceof SmallVolume)
  ? []
  : ["--stored-max-bytes", "6MiB", "--journal-files", "2", "--journal-file-bytes", "1MiB"];

for (const name of s3ServerNames) {
  test(`${name}: a stream of ten disks is appended while leaders are killed, and read back whole`, {
    ...unless(hasS3Server(name), `${name} is not installed`),
    timeout: 600_000,
  }, async (t) => {
    const server = await startS3Server(name, folder);
    t.after(() => server.stop());
    await outgrowDisks(t, server);
  });
}

async function outgrowDisks(t: TestContext, server: S3Server): Promise<void> {
  const root = fs.mkdtempSync(path.join(folder, "cluster-"));
  for (const [at, id] of ids.entries()) {
    const volume = volumes[at];
    if (!(volume instanceof SmallVolume)) continue;
    volume.clear();
    fs.symlinkSync(volume.folder, path.join(root, id));
  }
  const program = withVariables(server.environment, cliCommand);
  const args = [...archiveArgs(`${server.place}/large`), ...limitArgs];
  const cluster = await startCluster({ nodes: ids, folder: root, program, args });
  t.after(() => cluster.close());
  const connections = ids.map((id) => connectTo(cluster.node(id).url));
  t.after(() => connections.map(({ close }) => close()));
  let peakBytes = 0;
  const measuring = setInterval(() => {
    peakBytes = Math.max(peakBytes, ...ids.map((id) => usedBytes(path.join(root, id))));
  }, 100);
  t.after(() => clearInterval(measuring));

  const failures = new Map<string, number>();
  let next = 0;
  /** Tries the nodes in turn. */
  async function retried<T>(call: (client: NodeClient) => Promise<T>): Promise<T> {
    for (const endMs = performance.now() + waitMaxMs; ; await delay(50)) {
      const connection = connections[next % ids.length];
      assert.ok(connection);
      try {
        return await call(connection.client);
      } catch (error) {
        const failure = toRequestError(error);
        const isPassing = failure.isWorthATry || fullReasons.includes(failure.reason ?? "");
        if (!isPassing || performance.now() > endMs) {
          cluster.printOutput();
          throw failure;
        }
        failures.set(failure.reason ?? failure.kind, (failures.get(failure.reason ?? failure.kind) ?? 0) + 1);
        next += 1;
      }
    }
  }

  const settings = { segmentMaxBytes: 1n << 20n, localRetentionBytes: 1n << 20n };
  await retried(({ streams }) => streams.createStream({ name: stream, settings }));
  const receipts: AppendResponse[] = [];
  const produce = async () => {
    const id = new Uint8Array(16).fill(1);
    for (let sequence = 0; sequence < batchCount; sequence++) {
      const records = [{ value: Buffer.alloc(batchBytes, `${sequence} `) }];
      const producer = { id, sequence: BigInt(sequence) };
      receipts.push(await retried(({ log }) => log.append({ stream, records, producer })));
    }
  };
  const kill = async () => {
    await until(() => receipts.length >= batchCount / 10);
    server.process.pause();
    await until(() => fullReasons.some((reason) => failures.has(reason)));
    server.process.resume();
    for (const round of [1, 2, 3, 4]) {
      await until(() => receipts.length >= (round * batchCount) / 5);
      let leader = "";
      await until(async () => {
        leader = (await retried(({ streams }) => streams.getStream({ name: stream }))).stream?.replicas?.leader ?? "";
        return leader !== "";
      });
      await cluster.node(leader).end("SIGKILL");
      const data = path.join(root, leader);
      if (round === 3) for (const file of fs.readdirSync(data)) fs.rmSync(path.join(data, file), { recursive: true });
      await cluster.node(leader).restart();
      await until(() => votesIn(cluster.node(leader), stream));
    }
  };
  const beginMs = performance.now();
  await Promise.all([produce(), kill()]);
  const appendedMs = performance.now();

  const expected = receipts.map(({ startOffset, digest }) => [startOffset, Buffer.from(digest).toString("hex")]);
  assert.deepEqual(
    receipts.map(({ startOffset }) => Number(startOffset)),
    range(0, batchCount),
  );
  for (const { client } of connections) {
    await client.log.read({ stream, start: at(batchCount), consistency: Consistency.LINEARIZABLE });
    const found = [];
    for await (const { recordCount, startOffset, digest } of storedBatches(client, stream))
      if (recordCount > 0) found.push([startOffset, Buffer.from(digest).toString("hex")]);
    assert.deepEqual(found, expected);
    const { archive } = (await client.streams.getStream({ name: stream })).stream ?? {};
    assert.ok(Number(archive?.localStart) >= 0.9 * batchCount, "the node has only the local part");
  }
  assert.ok(peakBytes <= diskBytes, `a folder had ${peakBytes} bytes`);
  const [appendS, readS] = [appendedMs - beginMs, performance.now() - appendedMs].map((ms) => (ms / 1000).toFixed(1));
  console.log(
    `appended in ${appendS} s, read three times in ${readS} s; largest folder: ${peakBytes} bytes; retries:`,
    failures,
  );
}

/** Files may vanish during the scan. */
function usedBytes(at: string): number {
  try {
    const stats = fs.statSync(at);
    if (!stats.isDirectory()) return stats.blocks * 512;
    return fs.readdirSync(at).reduce((sum, name) => sum + usedBytes(path.join(at, name)), 0);
  } catch {
    return 0;
  }
}
