import type { Hash } from "../../host/hash.ts";
import { readHeader } from "../../log/batch-reader.ts";
import { logBeginning } from "../../log/group-state.ts";
import { readFileStart } from "../../log/segment-files.ts";
import type { KnownLog } from "./known-log.ts";
import type { ReadFolder } from "./open-folder.ts";
import type { SegmentPlaces } from "./segment-places.ts";

/**
 * A log of which a damaged journal says nothing, as its files tell of it: from the first of them on, as far as batches
 * follow. `undefined`: there are none, or the first does not begin with a batch.
 */
export async function adoptedLog(
  { disk, path }: ReadFolder,
  group: number,
  { places, hash }: { places: SegmentPlaces; hash: Hash },
): Promise<KnownLog | undefined> {
  const numbers = ((await disk.list(`${path}/groups/${group}`)) ?? []).filter((name) => /^\d+$/.test(name)).map(Number);
  const logNumber = Math.max(0, ...numbers);
  // A file without a segment's name may be a copy of one that was trimmed since.
  const [found] = [...places.segmentsOf({ group, logNumber })].filter(([, { named }]) => named !== undefined);
  if (!found) return undefined;
  const [first, { file: name }] = found;
  const start = await readFileStart(disk, `${path}/${name}`);
  const header = start && readHeader(start.header, group, hash);
  if (!header) return undefined;
  const base = { index: first, offset: header.baseOffset };
  const flushed = {
    end: { ...logBeginning(base.offset), index: first },
    segment: first,
    position: 0,
    commitIndex: first,
  };
  return { group, logNumber, base, flushed, isCutOpen: false, journaled: { endIndex: 0, at: async () => [] } };
}
