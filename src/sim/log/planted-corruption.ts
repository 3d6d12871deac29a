/**
 * Corrupts files after one simulated process has ended and before the next starts: flips bits, truncates files or
 * removes them. The log must detect the corruption: either the startup fails, or the group or a read reports it.
 * Corrupt index files are rebuilt.
 * - No corruption is planted where it would look like the result of a crash: above a log's flushed position (the end of
 *   the bytes that the journal records as synced), or in the journal's newest frame (a frame is one journal write).
 * - No corruption is planted while the newest frame is unsynced. A power cut during the next startup could lose that
 *   frame. The corruption could then lie above the flushed position or in the newest remaining frame, and look like the
 *   result of a crash.
 * @module
 */

import { allZero, sameBytes } from "../../base/bytes.ts";
import { readId } from "../../log/format/folder-id.ts";
import { frameHeader, idFile, journalIndexFile, parseSegmentName } from "../../log/format/format.ts";
import { FrameReader } from "../../log/format/frame-reader.ts";
import { JournalReplay, type ReplayedGroup, replayedGroup } from "../../log/journal/journal-replay.ts";
import { replay, type ScannedRing, scanRing } from "../../log/journal/ring-scan.ts";
import { readTable, tablePath } from "../../log/journal/table-file.ts";
import { PackedLogs } from "../../log/state/packed-logs.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import { FileNode } from "../storage/file-node.ts";
import { FolderNode } from "../storage/folder-node.ts";
import { readOnlyDisk } from "../storage/read-only-disk.ts";
import type { LogWorld, PlantedCorruption } from "./world.ts";

/** Corrupts a random file, if there is one, and marks the affected group as corrupted in the model. */
export async function plantCorruption(world: LogWorld, random: SimRandom): Promise<PlantedCorruption | undefined> {
  const isTable = world.plan.releases !== undefined && random.chance(0.25);
  const kinds = ["segment", "segment", "segment", "index", "index", "journal", "journal", "id"] as const;
  const kind = isTable ? "table" : random.pick(kinds);
  const planted = await plantIn[kind](world, random);
  if (!planted) return undefined;
  world.disk.count(`corruption planted: ${kind}, ${planted.what}`);
  world.trace?.(`--- corruption: ${planted.path}, ${planted.what}`);
  return planted;
}

/**
 * Removes the journal's index, if there is one. The returned function restores the index unless a newer index exists.
 * This imitates an older version of tailrace, which ignores the index and leaves it outdated.
 */
export function takeJournalIndex({ disk }: LogWorld): (() => void) | undefined {
  const path = `/data/journal/${journalIndexFile.name}`;
  const node = disk.find(path);
  if (!(node instanceof FileNode)) return undefined;
  const { folder, name } = disk.above(path);
  folder.lose(name);
  return () => {
    if (disk.find(path)) return;
    folder.restoreName(name, node);
    disk.count("outdated journal index left behind");
  };
}

type Planter = (world: LogWorld, random: SimRandom) => Promise<PlantedCorruption | undefined>;

const plantIn: Record<"segment" | "index" | "journal" | "table" | "id", Planter> = {
  segment: plantInSegment,
  index: plantInIndex,
  journal: plantInJournal,
  table: async (world, random) => {
    const { table } = isJournalSynced(world) ? await replayed(world) : {};
    const path = tablePath("/data/journal", table?.number ?? 0);
    return table && corrupt(world, random, { path, from: 0, to: table.bytes, failsStart: true });
  },
  id: async (world, random) => {
    // Don't remove the id file of a data folder that has no writes yet: such a folder would simply be created again.
    const ways: readonly Way[] = isUsed(world) ? ["flip", "truncate", "remove"] : ["flip", "truncate"];
    return corrupt(world, random, { path: "/data/id", from: 0, to: idFile.bytes, failsStart: true, ways });
  },
};

/** Whether the journal has more than the frame that the first startup wrote. */
function isUsed({ disk }: LogWorld): boolean {
  const first = disk.find("/data/journal/0");
  return first instanceof FileNode && !allZero(first.content().subarray(frameHeader.border));
}

/** Corrupts a segment below the log's flushed position. */
async function plantInSegment(world: LogWorld, random: SimRandom): Promise<PlantedCorruption | undefined> {
  if (!isJournalSynced(world)) return undefined;
  const flushed = [...(await replayed(world)).groups].filter(
    ([group, { state }]) => state.flushed.position > 0 && world.groups.get(group)?.stage === "made",
  );
  const [first, ...rest] = flushed;
  if (!first) return undefined;
  const [group, known] = random.pick([first, ...rest]);
  const segments = segmentsOf(world, group, known);
  const [segment, ...others] = segments;
  if (!segment) return undefined;
  const picked = random.pick([segment, ...others]);
  const model = world.groups.get(group);
  must(model !== undefined, `group ${group} is in the journal, but was never created`);
  const planted = corrupt(world, random, { path: picked.path, from: 0, to: picked.syncedBytes, failsStart: false });
  if (planted) model.isCorrupted = true;
  return planted;
}

/** Lists the segments of a log, and how many bytes of each lie below the flushed position. */
function segmentsOf(world: LogWorld, group: number, { state, logNumber }: ReplayedGroup) {
  const folder = `/data/groups/${group}/${logNumber}`;
  const node = world.disk.find(folder);
  const names = node instanceof FolderNode ? [...node.names.keys()] : [];
  const { flushed, base } = state;
  return names
    .map((name) => ({ name, firstIndex: parseSegmentName(name) ?? -1 }))
    .filter(({ firstIndex }) => firstIndex >= base.index && firstIndex <= flushed.segment)
    .sort((a, b) => a.firstIndex - b.firstIndex)
    .map(({ name, firstIndex }) => {
      const path = `${folder}/${name}`;
      const file = world.disk.find(path);
      const size = file instanceof FileNode ? file.size : 0;
      return { path, syncedBytes: firstIndex === flushed.segment ? Math.min(flushed.position, size) : size };
    });
}

async function plantInIndex(world: LogWorld, random: SimRandom): Promise<PlantedCorruption | undefined> {
  const files = world.disk.files().filter(({ path }) => path.endsWith(".index"));
  const [first, ...rest] = files;
  if (!first) return undefined;
  const { path, node } = random.pick([first, ...rest]);
  return corrupt(world, random, { path, from: 0, to: node.size, failsStart: false });
}

/** Corrupts a frame that is still needed, but not the newest: its loss would look like a torn write. */
async function plantInJournal(world: LogWorld, random: SimRandom): Promise<PlantedCorruption | undefined> {
  if (!isJournalSynced(world)) return undefined;
  // Remove the index to force a replay of the journal at startup. Only a replay finds every corrupt frame.
  takeJournalIndex(world);
  const { ring, reader } = await scanned(world);
  const frames: { path: string; position: number; length: number; isLast: boolean }[] = [];
  for (const run of ring.live) {
    for await (const { number, position, bytes } of reader(run.path).frames()) {
      if (number === ring.newest.last || number <= ring.newest.freed) continue;
      frames.push({ path: run.path, position, length: bytes.length, isLast: run === ring.newest });
    }
  }
  const [first, ...rest] = frames;
  if (!first) return undefined;
  const { path, position, length, isLast } = random.pick([first, ...rest]);
  // A truncation of the newest file would remove its newest frames, which would look like a torn write.
  const ways: readonly Way[] = isLast ? ["flip", "remove"] : ["flip", "truncate", "remove"];
  return corrupt(world, random, { path, from: position, to: position + length, failsStart: true, ways });
}

function isJournalSynced({ disk }: LogWorld): boolean {
  const journal = disk.files().filter(({ path }) => /^\/data\/journal\/\d+$/.test(path));
  return journal.every(({ node }) => sameBytes(node.content(), node.contentOnDisk()));
}

async function scanned(world: LogWorld) {
  const { hash } = world;
  const disk = readOnlyDisk(world.disk);
  const id = world.disk.find("/data/id");
  must(id instanceof FileNode, "the data folder has no id file");
  const owner = readId(id.content(), "/data/id", hash);
  const place = { folder: "/data/journal", owner, disk, hash };
  const ring: ScannedRing = await scanRing(place);
  const reader = (path: string) => {
    const run = ring.runs.find((candidate) => candidate.path === path);
    must(run !== undefined, `${path} is not part of the journal`);
    return new FrameReader(run.file, owner, hash);
  };
  return { place, ring, reader };
}

/** The state of all listed and packed logs, as the next process will find it at startup. */
async function replayed(world: LogWorld): Promise<JournalReplay> {
  const { place, ring } = await scanned(world);
  const found = new JournalReplay(world.hash);
  const fileBytes = world.plan.settings.journalFileBytes;
  for await (const frame of replay(place, ring, fileBytes)) found.apply(frame);
  found.finish();
  const packed = new PackedLogs();
  if (found.table) await readTable(place, found.table, { into: packed });
  for (const group of world.groups.keys()) {
    const row = found.groups.has(group) || found.gone.has(group) ? undefined : packed.get(group);
    if (row) found.groups.set(group, replayedGroup(row.logNumber, row.state, row.state.end));
  }
  return found;
}

type Way = "flip" | "truncate" | "remove";

function corrupt(
  world: LogWorld,
  random: SimRandom,
  of: { path: string; from: number; to: number; failsStart: boolean; ways?: readonly Way[] },
): PlantedCorruption | undefined {
  const { path, from, to, failsStart } = of;
  const node = world.disk.find(path);
  if (!(node instanceof FileNode) || to <= from) return undefined;
  const [first = "flip", ...rest] = of.ways ?? ["flip", "truncate", "remove"];
  const what = random.pick([first, ...rest]);
  const at = random.between(from, to - 1);
  const content = node.content();
  const done = { path, what, failsStart };
  switch (what) {
    case "flip": {
      const before = content.slice(at, at + 1);
      node.corrupt(
        at,
        before.map((byte) => byte ^ (1 << random.between(0, 7))),
      );
      return { ...done, undo: () => node.corrupt(at, before) };
    }
    case "truncate":
      node.corruptEnd(at);
      return { ...done, undo: () => node.restore(content) };
    case "remove": {
      const { folder, name } = world.disk.above(path);
      folder.lose(name);
      return { ...done, undo: () => folder.restoreName(name, node) };
    }
  }
}
