/**
 * Files that nothing calls for: what a crash left between a record and the files that follow it, and strangers.
 * @module
 */
import type { DiskReads } from "../../host/disk.ts";
import { isSegmentFile } from "../../log/format.ts";
import { leftoversIn } from "../../log/segment-files.ts";
import { isVolumeEntry } from "../../log/volume-entries.ts";
import type { Finding } from "./finding.ts";
import type { CheckedLog } from "./log-check.ts";
import { draftName } from "./new-journal.ts";

const ours = new Set(["id", "lock", "journal", "groups", "bootstrap", "bootstrap.new", "policy"]);
/** Names that a start removes. */
const passing = new Set(["leftover", "id.new"]);

/** Names at the folder's top that are not a part of it. */
export async function strangers(disk: DiskReads, path: string): Promise<Finding[]> {
  const names = (await disk.list(path)) ?? [];
  return names.sort().flatMap((name): Finding[] => {
    if (ours.has(name) || isVolumeEntry(name)) return [];
    if (passing.has(name))
      return [{ kind: "note", file: name, position: 0, what: "left over from a crash. The next start removes it" }];
    if (name === draftName) {
      return [{ kind: "note", file: name, position: 0, what: "from an interrupted repair. Run the repair again" }];
    }
    if (name === "aside") return [{ kind: "note", file: name, position: 0, what: "files that a repair moved aside" }];
    return [{ kind: "note", file: name, position: 0, what: "not part of the data folder" }];
  });
}

/**
 * Files of a group that are none of its log's.
 * @param misplaced Files that are a segment of any log.
 */
export async function uncalledFiles(
  disk: DiskReads,
  path: string,
  log: CheckedLog,
  misplaced: ReadonlySet<string>,
): Promise<Finding[]> {
  const { group, logNumber } = log.known;
  const groupFolder = `groups/${group}`;
  const left = (file: string, what: string): Finding => ({ kind: "crash", file, position: 0, group, what });
  const numbers = ((await disk.list(`${path}/${groupFolder}`)) ?? []).filter((name) => {
    return name !== String(logNumber) && !isVolumeEntry(name);
  });
  const found = numbers
    .sort()
    .map((name) => left(`${groupFolder}/${name}`, "from a log that was replaced. The next start removes it"));
  const folder = `${groupFolder}/${logNumber}`;
  const names = ((await disk.list(`${path}/${folder}`)) ?? []).sort();
  const leftovers = new Set(leftoversIn(names, log.segments));
  const excess = new Set(log.excess.map(({ file }) => file));
  for (const name of names) {
    const file = `${folder}/${name}`;
    if (isVolumeEntry(name) || excess.has(file) || misplaced.has(file)) continue;
    if (leftovers.has(name)) found.push(left(file, "left over from a crash. The next start removes it"));
    else if (!isSegmentFile(name)) found.push({ ...left(file, "not part of the data folder"), kind: "note" });
  }
  return found;
}
