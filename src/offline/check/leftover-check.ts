/**
 * Finds files that the journal doesn't refer to: leftovers of a crash, and files of other programs.
 * @module
 */
import type { DiskReads } from "../../host/disk.ts";
import { isVolumeEntry } from "../../log/disk/volume-entries.ts";
import {
  isSegmentFile,
  membersFileName,
  peersMarkerName,
  repairCountName,
  repairedMarkerName,
} from "../../log/format/format.ts";
import { draftName } from "../../log/recovery/new-journal.ts";
import { leftoversIn } from "../../log/segments/segment-files.ts";
import type { Finding } from "./finding.ts";
import type { CheckedLog } from "./log-check.ts";

const ours = new Set([
  "id",
  "lock",
  "journal",
  "groups",
  "bootstrap",
  "bootstrap.new",
  "policy",
  peersMarkerName,
  membersFileName,
  repairCountName,
  `${membersFileName}.new`,
]);
const removedAtStart = "left over from a crash. The next start removes it";
/** Descriptions of the other top-level names that tailrace creates. */
const explanations = new Map([
  ["leftover", "used for deleting streams. The next start removes it"],
  ["id.new", removedAtStart],
  [draftName, "from an interrupted repair. Run the repair again"],
  [repairedMarkerName, "lists repaired streams. They resume once the node has joined its cluster"],
  ["aside", "files that a repair or a recovery has quarantined"],
]);

/** Reports unexpected names at the top level of the folder. */
export async function foreignFiles(disk: DiskReads, path: string): Promise<Finding[]> {
  const names = ((await disk.list(path)) ?? []).filter((name) => !ours.has(name) && !isVolumeEntry(name));
  return names.sort().map((file) => {
    return { kind: "note", file, position: 0, what: explanations.get(file) ?? "not part of the data folder" };
  });
}

/**
 * Reports files in a stream's folder that don't belong to its log.
 * @param misplaced Misplaced segment files of any log. They are skipped here, because they are reported separately.
 */
export async function leftoverFiles(
  disk: DiskReads,
  path: string,
  log: CheckedLog,
  misplaced: ReadonlySet<string>,
): Promise<Finding[]> {
  const { group, logNumber } = log.known;
  const groupFolder = `groups/${group}`;
  const leftover = (file: string, what: string): Finding => ({ kind: "crash", file, position: 0, group, what });
  const numbers = ((await disk.list(`${path}/${groupFolder}`)) ?? []).filter((name) => {
    return name !== String(logNumber) && !isVolumeEntry(name);
  });
  const found = numbers
    .sort()
    .map((name) => leftover(`${groupFolder}/${name}`, "from a log that was replaced. The next start removes it"));
  const folder = `${groupFolder}/${logNumber}`;
  const names = ((await disk.list(`${path}/${folder}`)) ?? []).sort();
  const leftovers = new Set(leftoversIn(names, log.segments));
  const excess = new Set(log.excess.map(({ file }) => file));
  for (const name of names) {
    const file = `${folder}/${name}`;
    if (isVolumeEntry(name) || excess.has(file) || misplaced.has(file)) continue;
    if (leftovers.has(name)) found.push(leftover(file, removedAtStart));
    else if (!isSegmentFile(name)) found.push({ ...leftover(file, "not part of the data folder"), kind: "note" });
  }
  return found;
}
