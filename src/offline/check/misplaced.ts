/**
 * Finds segment files that have a wrong name or are in another stream's folder, as after a faulty restore. A rename
 * fixes them without loss.
 * @module
 */
import type { Finding } from "./finding.ts";
import type { CheckedLog } from "./log-check.ts";
import { type SegmentPlaces, segmentPath } from "./segment-places.ts";

/** A misplaced segment file and its correct path. Paths are within the data folder. */
export interface Misplaced {
  readonly group: number;
  readonly firstIndex: number;
  readonly file: string;
  readonly rightFile: string;
  /** The correct path is taken by a file that is not a segment of any log. */
  readonly isNameTaken: boolean;
}

export function misplacedOf(logs: readonly CheckedLog[], places: SegmentPlaces): Misplaced[] {
  const all = logs.flatMap(({ known, segments }) => {
    const names = new Set(places.namedIn(known).map(({ file }) => file));
    return segments.flatMap(({ firstIndex, file }) => {
      const rightFile = segmentPath(known, firstIndex);
      return file === rightFile
        ? []
        : [{ group: known.group, firstIndex, file, rightFile, isNameTaken: names.has(rightFile) }];
    });
  });
  const moved = filesOf(all);
  return all.map((one) => ({ ...one, isNameTaken: one.isNameTaken && !moved.has(one.rightFile) }));
}

/** The current paths of the misplaced files. */
export function filesOf(misplaced: readonly Misplaced[]): ReadonlySet<string> {
  return new Set(misplaced.map(({ file }) => file));
}

export function findingOf({ group, firstIndex, file, rightFile }: Misplaced): Finding {
  const what = `holds the segment that begins with batch ${firstIndex}: rename it to ${rightFile}`;
  return { kind: "damage", file, position: 0, group, what, rightFile };
}

/**
 * Adds findings for files that have a segment's name but are not part of any log. A node keeps such files at startup,
 * because they may be the only copy of their data.
 */
export function withStrayFiles(log: CheckedLog, places: SegmentPlaces, moved: ReadonlySet<string>): CheckedLog {
  const { known, segments } = log;
  const used = new Set(segments.map(({ file }) => file));
  const found = places.namedIn(known).flatMap(({ file, named, misnamed }): Finding[] => {
    if (used.has(file) || moved.has(file)) return [];
    const isReplaced = segments.some(({ firstIndex }) => firstIndex === named);
    const why =
      misnamed ?? (isReplaced ? "does not begin with a valid batch, and another file holds this segment" : undefined);
    if (why === undefined) return [];
    return [{ kind: "damage", file, position: 0, group: known.group, what: `the file ${why}` }];
  });
  if (found.length === 0) return log;
  const excess = found.map(({ file }) => ({ file, position: 0 }));
  return { ...log, findings: [...log.findings, ...found], excess: [...log.excess, ...excess] };
}
