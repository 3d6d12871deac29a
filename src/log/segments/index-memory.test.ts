import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../../test/support/data-folder.ts";
import { until } from "../../../test/support/until.ts";
import { BatchKind } from "../../model/batch.ts";
import { IndexMemory } from "./index-memory.ts";

class FakeSegment {
  indexChanged: boolean;
  hasIndex = true;

  constructor(indexChanged: boolean) {
    this.indexChanged = indexChanged;
  }

  forgetIndex(): void {
    this.hasIndex = false;
  }
}

describe("memory for indexes", () => {
  test("keeps the most recently used indexes, and those that are not saved to their files", () => {
    const memory = new IndexMemory(100);
    const active = new FakeSegment(true);
    memory.touch(active, 40);
    const sealed = [1, 2, 3].map(() => new FakeSegment(false));
    for (const segment of sealed) memory.touch(segment, 30);
    const kept = () => [active, ...sealed].map(({ hasIndex }) => hasIndex);
    assert.deepEqual(kept(), [true, false, true, true]);
    assert.equal(memory.mustWrite, false);

    memory.touch(active, 60);
    assert.deepEqual(kept(), [true, false, false, true]);
    assert.equal(memory.mustWrite, true);

    active.indexChanged = false;
    memory.touch(active, 60);
    assert.equal(memory.mustWrite, false);
    memory.touch(new FakeSegment(false), 50);
    assert.deepEqual(kept(), [false, false, false, false]);
  });

  test("is freed by flushes, which write the index of an active segment", async () => {
    const data = temporaryFolder();
    const settings = { unflushedMaxBytes: 10_000, indexMemoryBytes: 0 };
    const folder = await openFolder(data, undefined, undefined, settings);
    const batch0 = { checkpointState: new Uint8Array(3), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(0) };
    const { log } = folder.create({ group: 1, ...batch0 });
    for (let at = 0; at < 20; at++) {
      await log.append({ kind: BatchKind.records, payload: new Uint8Array(1000), recordCount: 1 });
    }
    const isIndex = (name: string) => path.extname(name) === ".index";
    await until(() => fs.readdirSync(data, { recursive: true, encoding: "utf8" }).some(isIndex));
    assert.equal((await log.read({ from: { index: 5 }, belowIndex: 6, maxBytes: 1 })).length, 1);
    await folder.close();
  });
});
