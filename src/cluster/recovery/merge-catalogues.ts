/**
 * Merges the catalogue that a repair has rebuilt with an observer's. Both stem from one log: the observer has a prefix of it,
 * and the repair had all but its corrupt batches. For each stream, the side that saw the later change wins. The module is pure.
 * @module
 */
import { salvagedEntry, salvagedFacts } from "../../catalogue/change.ts";
import { branched } from "../../catalogue/change-kinds.ts";
import type { RebuiltFrom } from "../../log/members-file.ts";
import { branchedMicros } from "../../model/branch.ts";
import { metaGroup } from "../../model/stream-name.ts";
import { catalogueFacts, type StoredCatalogue, type StoredStream } from "../../wire/catalogue.ts";

export interface ObservedCatalogue {
  readonly catalogue: StoredCatalogue;
  /** It has all changes below this index. */
  readonly end: number;
}

/** Undefined if the observer has none of the lost changes. Merging the result again doesn't change it. */
export function mergeCatalogues(
  own: StoredCatalogue,
  from: RebuiltFrom,
  { catalogue: observed, end }: ObservedCatalogue,
): StoredCatalogue | undefined {
  // A node that has only just joined may have a placeholder as batch 0.
  if (end <= Math.max(from.intactEnd, 1)) return undefined;
  const isComplete = from.end !== undefined && end >= from.end;
  const changedLater = new Set(from.laterChanges.flatMap(([id, index]) => (index >= end ? id : [])));
  const deleted = new Set(from.deleted);
  const ownById = new Map(own.streams.map((stream) => [stream.id, stream]));
  const entryOf = (stream: StoredStream): StoredStream => {
    const [theirs, ours] = [salvagedEntry(stream), ownById.get(stream.id)];
    if (ours === undefined || isComplete) return theirs;
    // A draft expires, with the records that were appended after its lost completion.
    if (changedLater.has(stream.id) || (theirs.fork?.isDraft && !ours.fork?.isDraft)) return ours;
    const branch = ours.branches?.at(-1);
    return branch && branch.micros > branchedMicros(theirs.branches ?? []) ? branched(theirs, branch) : theirs;
  };
  const streams = [
    ...observed.streams.filter(({ id }) => !deleted.has(id)).map(entryOf),
    ...own.streams.filter(({ id }) => id >= end),
  ].sort((a, b) => a.id - b.id);
  // Of two streams with one name, the older was deleted.
  const newestOf = new Map(streams.map(({ id, creation }) => [creation.name, id]));

  const [ours, theirs] = [catalogueFacts(own), salvagedFacts(catalogueFacts(observed))];
  const { defaults, quotas } = changedLater.has(metaGroup) ? ours : theirs;
  const policy = (ours.policy?.version ?? 0) > (theirs.policy?.version ?? 0) ? ours.policy : theirs.policy;
  return {
    ...ours,
    ...theirs,
    chosen: ours.chosen,
    archiveId: theirs.archiveId ?? ours.archiveId,
    // Otherwise a revocation may be missing.
    tokens: isComplete ? observed.tokens : undefined,
    features: [...new Set([...ours.features, ...theirs.features, "branches" as const])],
    ...(policy && { policy }),
    defaults,
    quotas,
    streams: streams.filter(({ id, creation }) => newestOf.get(creation.name) === id),
  };
}
