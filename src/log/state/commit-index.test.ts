/** The commit index of a log, which is below its end until a majority has the last batches. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { endSegments } from "../../../test/support/end-segments.ts";
import { systemClock } from "../../host/clock.ts";
import { systemHash } from "../../host/hash.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { systemRandom } from "../../host/random.ts";
import { BatchKind } from "../../model/batch.ts";
import { openDataFolder } from "../data-folder.ts";
import type { DataFolder, GroupLog } from "./types.ts";

const root = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-commit-"));
after(() => fs.rmSync(root, { recursive: true, force: true }));
let folders = 0;

/** A folder with one log of 30 batches, two records each, starting at offset 100. Most are in small segments. */
async function logOf30(work: (log: GroupLog, folder: DataFolder) => Promise<void>): Promise<void> {
  folders += 1;
  const folder = await openDataFolder({
    path: path.join(root, `${folders}`),
    disk: nodeDisk(),
    clock: systemClock,
    hash: systemHash,
    random: systemRandom,
    settings: { journalFileBytes: 1 << 20, journalFiles: 2, unflushedMaxBytes: 1500 },
  });
  const batch0 = { checkpointState: new Uint8Array(5), startOffset: 100, appendTimeMicros: 1, note: new Uint8Array(0) };
  const { log } = folder.create({ group: 7, ...batch0 });
  endSegments(log, { maxBytes: 1000, maxAgeMicros: 1e16 }, () => new Uint8Array(20));
  while (log.durableEnd.index < 30) {
    await log.append({ kind: BatchKind.records, payload: new Uint8Array(40), recordCount: 2 });
  }
  await work(log, folder);
  await folder.close();
}

function moved(log: GroupLog): Promise<void> {
  return new Promise((resolve) => {
    const stop = log.onCommit(() => {
      stop();
      resolve();
    });
  });
}

describe("the commit index", () => {
  test("moves together with its offset, whether the batch is in a segment or in the journal", async () => {
    await logOf30(async (log) => {
      const end = log.durableEnd.index;
      const batches = await log.read({ from: { index: 0 }, belowIndex: end, maxBytes: 1 << 20 });
      for (let index = 1; index <= end; index++) {
        const commits = moved(log);
        log.setCommit(index);
        await commits;
        const offset = batches[index]?.baseOffset ?? log.durableEnd.offset;
        assert.deepEqual(log.commit, { index, offset });
      }
    });
  });

  test("never decreases, and reaches the highest index that was set during an offset lookup", async () => {
    await logOf30(async (log) => {
      const seen: number[] = [];
      log.onCommit(() => seen.push(log.commit.index));
      const last = log.durableEnd.index - 1;
      for (const index of [3, 9, 4, last, 5]) log.setCommit(index);
      while (log.commit.index < last) await new Promise((resolve) => setImmediate(resolve));
      log.setCommit(2);
      assert.equal(log.commit.index, last);
      assert.deepEqual(
        seen,
        [...seen].sort((a, b) => a - b),
      );
    });
  });

  test("protects committed batches from truncation as soon as it is set", async () => {
    await logOf30(async (log) => {
      const commits = moved(log);
      log.setCommit(12);
      await assert.rejects(log.truncateSuffix(11), /below its commit index/);
      await commits;
      await log.truncateSuffix(12);
      assert.deepEqual(log.commit, { index: 12, offset: log.durableEnd.offset });
    });
  });
});
