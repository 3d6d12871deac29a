/** Volumes of different sizes fill up while the archive's bucket doesn't answer. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/index.ts";
import { archiveArgs } from "../../archive/support/archived-streams.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { MemoryBucket } from "../../support/memory-bucket.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();
const volumes = Object.entries({ a: 100, b: 24, c: 16 }).flatMap(([id, mebibytes]) => {
  const volume = SmallVolume.mount(mebibytes << 20);
  return volume instanceof SmallVolume ? [{ id, volume }] : [];
});
const options = { ...unless(volumes.length === 3, "volumes can't be mounted"), timeout: 180_000 };

test("appends fail when the second disk is full, and resume after the eviction", options, async (t) => {
  for (const { id, volume } of volumes) fs.symlinkSync(volume.folder, path.join(folder, id));
  const bucket = await MemoryBucket.start();
  const nodes = volumes.map(({ id }) => id);
  const cluster = await startCluster({ nodes, folder, program: bucket.program(), args: archiveArgs(bucket.place) });
  t.after(() => cluster.close());
  const { client, close } = connectTo(cluster.node("a").url);
  t.after(close);
  const stream = "s";
  const settings = { segmentMaxBytes: 1n << 20n, localRetentionBytes: 1n << 20n };
  await client.streams.createStream({ name: stream, settings });
  let endOutage = () => {};
  const outage = new Promise<void>((resolve) => {
    endOutage = resolve;
  });
  bucket.before = ({ line }) => (/^PUT archive\/\d/.test(line) ? outage : undefined);
  const value = new Uint8Array(64 << 10);
  let storedBytes = 0;
  /** Returns the message of the rejection. */
  async function appendUpTo(bytes: number): Promise<string> {
    try {
      for (; storedBytes < bytes; storedBytes += value.length)
        await client.log.append({ stream, records: [{ value }] });
      return "";
    } catch (error) {
      const { reason, message } = toRequestError(error);
      assert.equal(reason, "DISK_FULL", message);
      return message;
    }
  }

  await until(async () => /no majority/.test(await appendUpTo(40 << 20)) && storedBytes > 19 << 20);
  await assert.rejects(client.streams.setSnapshot({ name: stream, offset: 1n, value }), /no majority/);
  endOutage();
  await until(async () => (await appendUpTo(40 << 20)) === "");
});
