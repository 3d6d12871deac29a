import { firstUnusedId } from "../../log/recovery/recovery.ts";
import { whyIncomplete } from "../../log/segments/segment-files.ts";
import { type CheckedJournal, forgetOpenTruncations } from "./journal-check.ts";
import { asSegmentFile, logFolderPath, type PlacedFile, type SegmentPlaces } from "./segment-places.ts";
import { metaGroup } from "./streams-seen.ts";

/** Returns the journal, marked as corrupt if it is older than a segment. */
export function checkAge(journal: CheckedJournal, places: SegmentPlaces): CheckedJournal {
  const newer = journal.isCorrupt ? undefined : places.first((file) => isNewer(journal, file, places));
  if (!newer) return journal;
  forgetOpenTruncations(journal.groups);
  const what = `the journal is older than the streams: it does not refer to ${newer.file}. It may be from an earlier copy`;
  const finding = { kind: "damage", file: "journal", position: 0, what } as const;
  return { ...journal, isClean: false, isCorrupt: true, findings: [...journal.findings, finding] };
}

/** Whether a segment file is certainly newer than the journal. */
function isNewer(journal: CheckedJournal, { folder, segment, misnamed }: PlacedFile, places: SegmentPlaces): boolean {
  if (!segment || misnamed !== undefined || segment.group !== folder.group) return false;
  const log = journal.groups.get(folder.group);
  if (log) {
    // After a crash, segments may extend beyond the log end that the journal has recorded.
    if (!journal.isClean && !journal.groups.isPacked(folder.group)) return false;
    if (folder.logNumber !== log.logNumber || segment.firstIndex <= log.end.index) return false;
    const { base, flushed, openTruncation } = log.state;
    // An unfinished truncation leaves segments beyond the end of the log.
    if (openTruncation) return false;
    const files = places
      .namedIn(folder)
      .flatMap((file) => (file.named === undefined ? [] : asSegmentFile(file.named, file)));
    const expected = { group: folder.group, folder: logFolderPath(folder), baseIndex: base.index, flushed };
    // At startup, a node leaves the later segments of a corrupt log in place, so they don't prove that the journal is
    // outdated.
    return whyIncomplete(files, expected) === undefined;
  }
  const unusedId = firstUnusedId(journal.groups, { idsFrom: metaGroup, clean: journal.isClean });
  return unusedId !== undefined && folder.group >= unusedId;
}
