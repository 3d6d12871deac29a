/** A catalogue in pages, in real folders: at a start, in a repair, and in a backup. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, test } from "node:test";
import { decodeMetaChange, encodeMetaChange } from "../../src/catalogue/change.ts";
import { connect } from "../../src/client/index.ts";
import { needsMetaRebuild } from "../../src/cluster/recovery/meta-rebuild.ts";
import { systemHash } from "../../src/host/hash.ts";
import { readBatches } from "../../src/log/format/batch-reader.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { defaultLimits } from "../../src/model/limits.ts";
import { defaultThresholds } from "../../src/model/thresholds.ts";
import { StandaloneReplicas } from "../../src/replica/standalone.ts";
import { MetaLog } from "../../src/stream/meta-log.ts";
import { backupScene, namesOf, run, runOk } from "../support/backups.ts";
import { openFolder } from "../support/data-folder.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { batchesIn, copied, flip, segmentsOf } from "./folders.ts";

const { newPath, start, restored } = backupScene();
const timeout = 120_000;
const names = ["a", "b", "c", "d"];
/** The newest checkpoint of `_meta` has two of its pages. */
const interrupted = newPath();

/** Opens only `_meta`, which appends no page by itself. */
async function openMeta(data: string) {
  const folder = await openFolder(data);
  const first = {
    clusterId: () => new Uint8Array(16),
    nowMicros: () => 1,
    thresholds: { ...defaultThresholds, pageMaxBytes: 1 },
  };
  const meta = await MetaLog.open(new StandaloneReplicas(folder, defaultLimits), first, defaultLimits).catch(
    (error: unknown) => folder.close().then(() => Promise.reject(error)),
  );
  return { meta, log: folder.log(0) ?? assert.fail(), [Symbol.asyncDispose]: () => folder.close() };
}

async function complete(meta: MetaLog): Promise<void> {
  meta.follow({ changed() {}, segmentStarted() {}, delayed: () => assert.fail(), broken: assert.ifError });
  await until(
    () => meta.catalogue.paging.latest.due === undefined && meta.catalogue.end > meta.catalogue.paging.latest.index,
  );
  meta.stop();
}

before(async () => {
  const folder = await openFolder(interrupted);
  const streams = await streamsOf(folder);
  for (const feature of ["many_streams", "packed_streams"] as const)
    await streams.meta.append({ kind: "featureUsed", feature });
  for (const name of names.toReversed()) await (await streams.create(name, {})).stream.append(payloadOf(name), {});
  streams.stop();
  await folder.close();
  await using opened = await openMeta(interrupted);
  const { meta } = opened;
  const payload = encodeMetaChange({ kind: "featureUsed", feature: "branches" });
  await meta.replica.append({ kind: BatchKind.records, recordCount: 1, payload, startsSegment: true });
  for (const _ of [1, 2]) await meta.append({ kind: "page", ...(meta.catalogue.nextPage(1) ?? assert.fail()) });
});

/** A copy in which the newest checkpoint is the only one. */
async function trimmed({ isComplete }: { isComplete: boolean }): Promise<string> {
  const data = copied(interrupted);
  await using opened = await openMeta(data);
  const { meta, log } = opened;
  if (isComplete) await complete(meta);
  await log.truncatePrefix(log.segmentSizes().at(-1)?.firstIndex ?? 0);
  return data;
}

async function assertServes(data: string): Promise<void> {
  await using client = connect((await start(data)).url);
  assert.deepEqual(await namesOf(client), names);
  for (const name of names) assert.equal((await client.stream(name).describe())?.nextOffset, 1);
}

test("a start between two pages loads the previous checkpoint, and appends the other pages", async () => {
  await using opened = await openMeta(copied(interrupted));
  const { catalogue } = opened.meta;
  assert.deepEqual([catalogue.size, catalogue.pagesWritten], [4, 0]);
  await complete(opened.meta);
  await until(() => catalogue.pagesWritten === 6);
});

test("a cluster node begins at its recorded commit index", async () => {
  const folder = await openFolder(copied(interrupted));
  try {
    assert.equal(await needsMetaRebuild(folder), false);
    const { commit, durableEnd } = folder.log(0) ?? assert.fail();
    assert.deepEqual(commit, { index: durableEnd.index, offset: durableEnd.offset });
  } finally {
    await folder.close();
  }
});

test("no segment begins before the last page, however many changes come first", async () => {
  await using opened = await openMeta(copied(interrupted));
  const { meta, log } = opened;
  const fill = async () => {
    for (let version = 0; version < 18; version++)
      await meta.replica.append({
        kind: BatchKind.records,
        recordCount: 1,
        payload: encodeMetaChange({ kind: "tokenRevoked", id: "x".repeat(250_000) }),
      });
  };
  await fill();
  assert.equal(log.segmentSizes().length, 2);
  await complete(meta);
  await meta.append({ kind: "featureUsed", feature: "branches" });
  assert.equal(log.segmentSizes().length, 3);
});

test("a standalone node refuses a folder whose only checkpoint lacks pages", async () => {
  await assert.rejects(openMeta(await trimmed({ isComplete: false })), /its only checkpoint lacks pages/);
});

test("a repair keeps the streams of missing pages", { timeout }, async () => {
  const data = await trimmed({ isComplete: false });
  await runOk("", ["repair", data, "--alone", "--accept-loss"]);
  await assertServes(data);
});

test("a repair keeps the stream of a corrupt page", { timeout }, async () => {
  const data = await trimmed({ isComplete: true });
  const segment = segmentsOf(data, 0).at(-1) ?? assert.fail();
  const batches = readBatches(fs.readFileSync(path.join(data, segment)), 0, systemHash);
  const at = batches.findIndex(({ recordCount, payload }) => recordCount && decodeMetaChange(payload)?.kind === "page");
  flip(data, segment, (batchesIn(data, segment)[at + 1]?.position ?? 0) + 140);
  const { code, stderr } = await run("", ["repair", data, "--accept-loss"]);
  assert.equal(code, 0, stderr);
  await assertServes(data);
});

test("a backup reads the pages, and its restore writes them", { timeout }, async () => {
  const [node, backup] = [await start(await trimmed({ isComplete: true })), newPath()];
  await runOk(node.url, ["backup", backup]);
  await using client = await restored(backup);
  assert.deepEqual(await namesOf(client), names);
});
