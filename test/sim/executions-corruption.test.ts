/**
 * Logs that are found to be corrupt at startup. Every later startup must report the same corruption, and the files must
 * stay unchanged, no matter how the previous process ended.
 */
import assert from "node:assert/strict";
import {
  append,
  appendAll,
  dataFolder,
  execution,
  kibibyte,
  labels,
  type Machine,
  mebibyte,
  nothingSurvives,
  type OpenProcess,
  segmentPath,
} from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { sizeOf } from "./support/segment-file.ts";

/** Three batches of this size are more than two torn flushes could have written. */
const largeBytes = 7 * mebibyte;

/** How a process ends. */
const endings: Record<string, (machine: Machine, opened: OpenProcess) => Promise<void>> = {
  "a kill": async (machine) => machine.kill(),
  "a power cut": async (machine) => machine.powerCut(nothingSurvives),
  "a clean stop": async (_, { folder }) => await folder.close(),
  "a lap of the journal": async (machine, { folder }) => {
    const busy = machine.logOf(folder, 2);
    const endBytes = folder.metrics.frameBytes + 400 * kibibyte;
    while (folder.metrics.frameBytes < endBytes) await append(busy, "more", 3500);
    machine.kill();
  },
};

/** The segments of group 1, with their sizes. */
function segments({ disk }: Machine): string[] {
  const files = disk.files().filter(({ path }) => path.startsWith(`${dataFolder}/groups/1/`) && path.endsWith(".log"));
  return files.map(({ path, node }) => `${path}: ${node.size}`);
}

async function staysCorrupt(machine: Machine, end: (typeof endings)[string], readable: string[]): Promise<void> {
  const before = segments(machine);
  for (let start = 0; start < 3; start++) {
    const opened = await machine.open();
    assert.match(
      opened.log.corruption ?? "",
      /is corrupt at byte \d+, and a valid batch follows at byte \d+$/,
      `start ${start}`,
    );
    assert.deepEqual(await labels(opened.log), readable);
    await end(machine, opened);
    assert.deepEqual(segments(machine), before, `start ${start}`);
  }
}

for (const [ending, end] of Object.entries(endings)) {
  execution(`a log that is corrupt beyond its flushed position stays corrupt after ${ending}`, async (machine) => {
    const { log } = await machine.open();
    await append(log, "a", largeBytes);
    const position = sizeOf(machine, segmentPath());
    await appendAll(log, ["b", "c", "d", "e"], largeBytes);
    machine.kill();
    await flip(machine, segmentPath(), position + 20);
    await staysCorrupt(machine, end, []);
  });

  execution(`a log that is corrupt in a later segment keeps its earlier segments after ${ending}`, async (machine) => {
    machine.segmentMaxBytes = 4 * largeBytes;
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c", "d", "e", "f", "g", "h"], largeBytes);
    const [, second] = await machine.segmentNames();
    machine.kill();
    await flip(machine, segmentPath(Number.parseInt(second ?? "", 10)), 1000);
    await staysCorrupt(machine, end, ["a", "b", "c", "d"]);
  });
}
