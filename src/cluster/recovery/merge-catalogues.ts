/**
 * Merges the catalogue that a repair has rebuilt with an observer's. Both stem from one log: the observer has a prefix of it,
 * and the repair had all but its corrupt batches. For each stream, the side that saw the later change wins. The module is pure.
 * @module
 */
import type { CatalogueView } from "../../catalogue/catalogue.ts";
import { salvagedEntry, salvagedFacts } from "../../catalogue/change.ts";
import { branched } from "../../catalogue/change-kinds.ts";
import { CatalogueEntries } from "../../catalogue/entries.ts";
import type { RebuiltFrom } from "../../log/members-file.ts";
import { branchedMicros } from "../../model/branch.ts";
import { metaGroup } from "../../model/stream-name.ts";
import type { CatalogueFacts, StoredStream } from "../../wire/catalogue.ts";

export interface MergedCatalogue {
  readonly facts: CatalogueFacts;
  readonly entries: CatalogueEntries;
}

/**
 * Merging the result again doesn't change it. Only one entry at a time is an object, because a million would not fit into a
 * node's memory.
 * @param observed Undefined without observers.
 */
export function mergeCatalogues(
  own: CatalogueView,
  from: RebuiltFrom,
  observed: CatalogueView | undefined,
): MergedCatalogue {
  // A node that has only just joined may have a placeholder as batch 0.
  if (observed === undefined || observed.end <= Math.max(from.intactEnd, 1))
    return { facts: own.facts, entries: entriesOf(own.streams()) };
  const { end } = observed;
  const isComplete = from.end !== undefined && end >= from.end;
  const changedLater = new Set(from.laterChanges.flatMap(([id, index]) => (index >= end ? id : [])));
  const deleted = new Set(from.deleted);
  const entryOf = (stream: StoredStream): StoredStream => {
    const [theirs, ours] = [salvagedEntry(stream), own.stream(stream.id)];
    if (ours === undefined || isComplete) return theirs;
    // A draft expires, with the records that were appended after its lost completion.
    if (changedLater.has(stream.id) || (theirs.fork?.isDraft && !ours.fork?.isDraft)) return ours;
    const branch = ours.branches?.at(-1);
    return branch && branch.micros > branchedMicros(theirs.branches ?? []) ? branched(theirs, branch) : theirs;
  };
  const streams = function* () {
    for (const stream of observed.streams()) if (!deleted.has(stream.id)) yield entryOf(stream);
    for (const stream of own.streams()) if (stream.id >= end) yield stream;
  };

  const [ours, theirs] = [own.facts, salvagedFacts(observed.facts)];
  const { defaults, quotas } = changedLater.has(metaGroup) ? ours : theirs;
  const policy = (ours.policy?.version ?? 0) > (theirs.policy?.version ?? 0) ? ours.policy : theirs.policy;
  const facts = {
    ...ours,
    ...theirs,
    chosen: ours.chosen,
    archiveId: theirs.archiveId ?? ours.archiveId,
    // Otherwise a revocation may be missing.
    tokens: isComplete ? observed.facts.tokens : undefined,
    features: [...new Set([...ours.features, ...theirs.features, "branches" as const])],
    ...(policy && { policy }),
    defaults,
    quotas,
  };
  return { facts, entries: entriesOf(streams()) };
}

/** @param streams In the order of their ids. Of two with one name, the older was deleted. */
function entriesOf(streams: Iterable<StoredStream>): CatalogueEntries {
  const entries = new CatalogueEntries();
  for (const stream of streams) {
    const older = entries.names.idOf(stream.creation.name);
    if (older !== undefined) entries.remove(older);
    entries.put(stream);
  }
  return entries;
}
