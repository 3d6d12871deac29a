import type { Hash } from "../../host/hash.ts";
import { readHeader } from "../../log/batch-reader.ts";
import { nothingFlushed } from "../../log/group-state.ts";
import { readFileStart } from "../../log/segment-files.ts";
import type { KnownLog } from "./known-log.ts";
import type { ReadFolder } from "./open-folder.ts";
import type { SegmentPlaces } from "./segment-places.ts";

/**
 * Reconstructs the state of a log from its first segment file, for a log that a corrupt journal doesn't mention.
 * Returns `undefined` if the log has no segment, or if that file doesn't begin with a valid header.
 */
export async function adoptedLog(
  { disk, path }: ReadFolder,
  group: number,
  { places, hash }: { places: SegmentPlaces; hash: Hash },
): Promise<KnownLog | undefined> {
  const numbers = ((await disk.list(`${path}/groups/${group}`)) ?? []).filter((name) => /^\d+$/.test(name)).map(Number);
  const logNumber = Math.max(0, ...numbers);
  // Skip files that are not named like a segment: such a file may be a copy of a segment that has since been trimmed.
  const [found] = [...places.segmentsOf({ group, logNumber })].filter(([, { named }]) => named !== undefined);
  if (!found) return undefined;
  const [first, { file: name }] = found;
  const start = await readFileStart(disk, `${path}/${name}`);
  const header = start && readHeader(start.header, group, hash);
  if (!header) return undefined;
  const base = { index: first, offset: header.baseOffset };
  const flushed = nothingFlushed(base);
  return { group, logNumber, base, flushed, hasOpenTruncation: false, journaled: { endIndex: 0, at: async () => [] } };
}
