/**
 * Flips bits in sealed segments, where corruption can't be mistaken for an interrupted write. Only one replica of a
 * group is affected at a time, and only while the other replicas hold the committed batches, so that the corrupt
 * replica can be repaired from them or rebuilt. Batches that other replicas have trimmed are spared, because they
 * couldn't be repaired. The replica verifies its log right after each flip.
 * @module
 */
import { parseSegmentName } from "../../log/format/format.ts";
import type { SimRandom } from "../common/random.ts";
import type { FileNode } from "../storage/file-node.ts";
import type { SimNode } from "./node.ts";
import { othersHaveMajority } from "./old-disks.ts";
import { count, type World } from "./world.ts";

/** A segment that gets no more writes. */
interface Sealed {
  readonly node: SimNode;
  readonly group: number;
  readonly path: string;
  readonly file: FileNode;
}

/** Flips a bit in a sealed segment, if the other replicas can supply that segment's batches. */
export function flipBit(world: World, nodes: readonly SimNode[], random: SimRandom): void {
  if (world.corrupted.size > 0) return;
  const files = nodes.flatMap((node) => {
    const isCutOff = nodes.some(({ id }) => world.network.isCut(id, node.id) || world.network.isCut(node.id, id));
    const groups = [...world.groups.keys()].filter(
      (group) => !isCutOff && holdsAll(world, node, group) && othersHaveMajority(world, nodes, node, group),
    );
    return node.process ? groups.flatMap((group) => sealedOf(node, group, highestBase(nodes, group))) : [];
  });
  const picked = files[random.between(0, files.length - 1)];
  if (!picked) return;
  const { node, group, path, file } = picked;
  const at = random.between(0, file.size - 1);
  const bytes = new Uint8Array(1);
  file.read(bytes, at);
  file.corrupt(at, Uint8Array.of((bytes[0] ?? 0) ^ (1 << random.between(0, 7))));
  world.corrupted.set(group, node.id);
  count(world, "a bit was flipped");
  world.trace?.(`--- a bit of ${node.id} ${path} is flipped at ${at}`);
  verify(node, group);
}

/** Makes the corrupted replicas verify their logs, so that they find the corruption. */
export function verifyCorrupted({ corrupted }: World, nodes: readonly SimNode[]): void {
  for (const [group, node] of corrupted) {
    const found = nodes.find(({ id }) => id === node);
    if (found) verify(found, group);
  }
}

function verify(node: SimNode, group: number): void {
  const replica = node.process?.driver.group(group);
  if (replica?.isDormant) replica.corruptionFound();
  else replica?.submit({ kind: "corruptionFound" });
}

/** The sealed segments of a group's log that begin at or after `fromIndex`. */
function sealedOf(node: SimNode, group: number, fromIndex: number): Sealed[] {
  const all = node.disk.files().flatMap(({ path, node: file }) => {
    return path.startsWith(`/data/groups/${group}/`) && path.endsWith(".log") ? [{ node, group, path, file }] : [];
  });
  // Skip the last segment, which is still being written, and the files of a replaced log, which will soon be removed.
  const last = all.at(-1)?.path;
  const folder = last?.slice(0, last.lastIndexOf("/") + 1);
  return all.filter(({ path, file }) => {
    const firstIndex = parseSegmentName(path.slice(path.lastIndexOf("/") + 1)) ?? 0;
    return path !== last && path.startsWith(folder ?? "") && file.size > 0 && firstIndex >= fromIndex;
  });
}

/** Whether a node has all committed batches. */
function holdsAll({ invariants }: World, node: SimNode, group: number): boolean {
  return (node.group(group)?.log.commit ?? 0) >= invariants.committedEnd(group);
}

/**
 * The highest base index among a group's replicas. At least one replica lacks the batches below it, and so couldn't
 * supply them for a repair.
 */
function highestBase(nodes: readonly SimNode[], group: number): number {
  return Math.max(...nodes.map((node) => node.process?.folder.log(group)?.base.index ?? 0));
}
