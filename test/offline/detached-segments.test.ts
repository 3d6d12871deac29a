/**
 * A journal that has lost its newer frames may still have a replica's first batches, although their segments were
 * trimmed or archived since. The later segments then don't connect to the log that the journal describes.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { systemHost } from "../../src/host/host.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { once } from "../format/both-readers.ts";
import { openFolder } from "../support/data-folder.ts";
import { payloadOf } from "../support/streams.ts";
import { copied, oneOfThree, segmentsOf, smallRecords, stoppedFolder, valueBytes } from "./folders.ts";

const stopped = once(() => stoppedFolder("SIGTERM"));

/** Appends one record for each size, and closes the folder. A large record is flushed to a segment with all before it. */
async function append(data: string, group: number, batches: readonly { bytes: number; startsSegment: boolean }[]) {
  const folder = await openFolder(data);
  const log = folder.log(group);
  assert.ok(log);
  log.attach({ admit: () => undefined, apply() {}, truncate() {}, committed() {}, snapshot: () => new Uint8Array(0) });
  for (const { bytes, startsSegment } of batches)
    await log.append({ kind: BatchKind.records, payload: payloadOf("x".repeat(bytes)), recordCount: 1, startsSegment });
  await folder.close();
}

for (const { where, journaled, later } of [
  { where: "after", journaled: [false], later: [false, true] },
  { where: "at", journaled: [false], later: [true, false] },
  { where: "before", journaled: [true], later: [false, false] },
]) {
  const name = `a repair reports and quarantines a detached segment that begins ${where} the end of the journaled batches`;
  test(name, { timeout: 60_000 }, async () => {
    const { data: original, small } = await stopped();
    const data = copied(original);
    await oneOfThree(data);
    const batches = (bytes: number, starts: boolean[]) => starts.map((startsSegment) => ({ bytes, startsSegment }));
    await append(data, small, batches(1, journaled));
    const older = copied(data);
    await append(data, small, batches(valueBytes, later));
    for (const name of fs.readdirSync(path.join(older, "journal")).filter((name) => name !== "synced"))
      fs.copyFileSync(path.join(older, "journal", name), path.join(data, "journal", name));
    const [trimmed = "", detached = ""] = segmentsOf(data, small);
    fs.rmSync(path.join(data, trimmed));
    const bytes = fs.readFileSync(path.join(data, detached));

    const lines: string[] = [];
    await repairOn(systemHost, data, { acceptLoss: true }, async (printed) => void lines.push(...printed));

    const kept = smallRecords + 1;
    assert.match(lines.join("\n"), new RegExp(`"small".*; lost: .*offsets ${kept} to ${kept + 1} `));
    assert.ok(fs.readFileSync(path.join(data, "aside/1", detached)).equals(bytes));
    const folder = await openFolder(data);
    const log = folder.log(small);
    await folder.close();
    assert.deepEqual([log?.corruption, log?.end.offset], [undefined, kept]);
  });
}
