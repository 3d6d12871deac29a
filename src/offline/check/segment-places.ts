/**
 * Finds the file of each segment by reading the first batch header of every file. After a restore, a segment may have
 * another segment's name, or be in another stream's folder.
 * @module
 */

import { concurrently } from "../../base/concurrently.ts";
import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { numberedNames } from "../../log/disk/files.ts";
import { isVolumeEntry } from "../../log/disk/volume-entries.ts";
import { segmentIn, whyMisnamed } from "../../log/format/batch-reader.ts";
import { isSegmentFile, parseSegmentName, segmentName } from "../../log/format/format.ts";
import { readFileStart, type SegmentFile } from "../../log/segments/segment-files.ts";
import { unshownStep } from "../../model/begin-step.ts";
import { DiskError } from "../../model/disk-errors.ts";

/** Identifies the folder of a log. */
export interface LogFolder {
  readonly group: number;
  readonly logNumber: number;
}

/** A file in the folder of a log. */
export interface PlacedFile {
  /** Path within the data folder. */
  readonly file: string;
  readonly folder: LogFolder;
  readonly sizeBytes: number;
  /** The first index according to the file's name; `undefined` if the file is not named like a segment. */
  readonly named: number | undefined;
  /** The segment that the file contains; `undefined` if the file doesn't begin with a valid checkpoint header. */
  readonly segment: { readonly group: number; readonly firstIndex: number } | undefined;
  /** Describes the mismatch if the file contains a different segment than its name says. */
  readonly misnamed: string | undefined;
}

/** Number of folders that are read concurrently. */
const atOnce = 16;

/** All files in the folders of logs. */
export class SegmentPlaces {
  /** The groups whose only folder has only segments under their own names: its number, then each first index and size. */
  readonly #tidy = new Map<number, readonly number[]>();
  /** The files of all other groups. */
  readonly #byFolder = new Map<string, PlacedFile[]>();
  /** The same files, keyed by the stream id in their first header. */
  readonly #byGroup = new Map<number, PlacedFile[]>();

  /** Reads the first header of each file. */
  static async find(disk: DiskReads, path: string, hash: Hash, step = unshownStep): Promise<SegmentPlaces> {
    const groups = (await numberedNames(disk, `${path}/groups`)).map(Number);
    const [places, countDone] = [new SegmentPlaces(), step("finding the files of streams", groups.length)];
    const others: PlacedFile[] = [];
    await concurrently(groups, atOnce, async (group) => {
      let files: PlacedFile[] = [];
      for (const logNumber of (await numberedNames(disk, `${path}/groups/${group}`)).map(Number))
        files = files.concat(await filesIn({ disk, path, hash }, { group, logNumber }));
      const numbers = tidyNumbers(files.sort(byPath));
      if (numbers) places.#tidy.set(group, numbers);
      else for (const file of files) others.push(file);
      countDone();
    });
    for (const file of others.sort(byPath)) {
      addTo(places.#byFolder, logFolderPath(file.folder), file);
      if (file.segment) addTo(places.#byGroup, file.segment.group, file);
    }
    return places;
  }

  /** The first file, by its path, that passes a test. */
  first(passes: (file: PlacedFile) => boolean): PlacedFile | undefined {
    const found = [...this.#byFolder.values()].flatMap((files) => files.find(passes) ?? []);
    for (const group of this.#tidy.keys()) {
      const file = this.#tidyFiles(group).find(passes);
      if (file) found.push(file);
    }
    return found.sort(byPath)[0];
  }

  /** The files in a log's folder that are named like a segment. */
  namedIn(log: LogFolder): readonly PlacedFile[] {
    const files = this.#byFolder.get(logFolderPath(log)) ?? this.#tidyFiles(log.group);
    return files.filter(({ folder, named }) => named !== undefined && folder.logNumber === log.logNumber);
  }

  /**
   * The file of each segment of a log, by first index in ascending order. A file with the right name is preferred.
   * Otherwise the longest misplaced file is used, because segments only grow. As a last resort, a file with an invalid
   * first header is assumed to be the segment that it is named after.
   */
  segmentsOf(log: LogFolder): ReadonlyMap<number, PlacedFile> {
    const found = new Map<number, PlacedFile>();
    const own = this.namedIn(log).filter(({ misnamed }) => misnamed === undefined);
    for (const file of own) if (file.segment) found.set(file.segment.firstIndex, file);
    const inPlace = new Set(found.keys());
    for (const file of this.#byGroup.get(log.group) ?? []) {
      const { folder, segment } = file;
      // Segments under another log number of this stream are obsolete: that log was replaced.
      const isReplaced = folder.group === log.group && folder.logNumber !== log.logNumber;
      if (!segment || isReplaced || inPlace.has(segment.firstIndex)) continue;
      const other = found.get(segment.firstIndex);
      if (!other || other.sizeBytes < file.sizeBytes) found.set(segment.firstIndex, file);
    }
    for (const file of own) if (file.named !== undefined && !found.has(file.named)) found.set(file.named, file);
    return new Map([...found].sort(([a], [b]) => a - b));
  }

  #tidyFiles(group: number): PlacedFile[] {
    const [logNumber = 0, ...numbers] = this.#tidy.get(group) ?? [];
    const folder = { group, logNumber };
    return Array.from({ length: numbers.length / 2 }, (_, at) => {
      const [firstIndex = 0, sizeBytes = 0] = numbers.slice(2 * at, 2 * at + 2);
      const file = segmentPath(folder, firstIndex);
      return { file, folder, sizeBytes, named: firstIndex, segment: { group, firstIndex }, misnamed: undefined };
    });
  }
}

/** Undefined unless each file is where it belongs. A million files as objects would take half a gigabyte. */
function tidyNumbers(files: readonly PlacedFile[]): number[] | undefined {
  const folder = files[0]?.folder;
  if (folder === undefined) return undefined;
  const isInPlace = ({ file, segment, misnamed }: PlacedFile) =>
    segment?.group === folder.group && misnamed === undefined && file === segmentPath(folder, segment.firstIndex);
  if (!files.every(isInPlace)) return undefined;
  return [folder.logNumber].concat(files.flatMap(({ named = 0, sizeBytes }) => [named, sizeBytes]));
}

function byPath(a: PlacedFile, b: PlacedFile): number {
  return a.file < b.file ? -1 : 1;
}

/** Describes a file as recovery would see it, if it were named after the segment that begins at `firstIndex`. */
export function asSegmentFile(firstIndex: number, { sizeBytes, segment, misnamed }: PlacedFile): SegmentFile {
  return { firstIndex, sizeBytes, misnamed, hasValidStart: segment !== undefined && misnamed === undefined };
}

function addTo<K>(map: Map<K, PlacedFile[]>, key: K, file: PlacedFile): void {
  const files = map.get(key);
  if (files) files.push(file);
  else map.set(key, [file]);
}

/** Path of a log's folder within the data folder. */
export function logFolderPath({ group, logNumber }: LogFolder): string {
  return `groups/${group}/${logNumber}`;
}

/** The correct path of a segment within the data folder. */
export function segmentPath(log: LogFolder, firstIndex: number): string {
  return `${logFolderPath(log)}/${segmentName(firstIndex)}`;
}

async function filesIn(
  { disk, path, hash }: { disk: DiskReads; path: string; hash: Hash },
  folder: LogFolder,
): Promise<PlacedFile[]> {
  const files: PlacedFile[] = [];
  for (const name of (await disk.list(`${path}/${logFolderPath(folder)}`)) ?? []) {
    const named = parseSegmentName(name);
    if (isVolumeEntry(name) || (named === undefined && isSegmentFile(name))) continue;
    const file = `${logFolderPath(folder)}/${name}`;
    let start: { header: Uint8Array; sizeBytes: number } | undefined;
    try {
      start = await readFileStart(disk, `${path}/${file}`);
    } catch (error) {
      // Ignore a disk error unless the name is a segment's name: any other name may belong to a folder, for example.
      if (named !== undefined || !(error instanceof DiskError)) throw error;
    }
    if (!start) continue;
    const { header, sizeBytes } = start;
    const misnamed =
      named === undefined ? undefined : whyMisnamed(header, { group: folder.group, firstIndex: named }, hash);
    files.push({ file, folder, sizeBytes, named, segment: segmentIn(header, hash), misnamed });
  }
  return files;
}
