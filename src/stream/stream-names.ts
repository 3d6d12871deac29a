/**
 * Lists the names of streams in byte order. A page costs a search plus its length, and creates no stream's objects.
 * Names are ASCII, so strings compare like their bytes.
 * @module
 */
import type { EntryFacts } from "../catalogue/catalogue.ts";
import { isSystemName, metaGroup, metaName } from "../model/stream-name.ts";
import type { NamedStream, PageRequest, StreamPage } from "./types.ts";

type Entry = Pick<EntryFacts, "id" | "name" | "fork" | "lifetime" | "isRetentionPaused">;

interface Names {
  byName(start: string): Iterable<Entry>;
}

/** @param hasExpired An expired stream is left out, but takes its place in the page, so that no page scans many. */
export function pageOfNames(
  catalogue: Names,
  { prefix, after = "", limit }: PageRequest,
  hasExpired: (entry: Entry) => boolean,
): StreamPage<NamedStream> {
  const withSystem = isSystemName(prefix);
  const streams: NamedStream[] = [];
  let [count, next] = [0, after];
  for (const entry of entriesFrom(catalogue, after > prefix ? after : prefix)) {
    const { id, name, fork } = entry;
    if (!name.startsWith(prefix)) break;
    if (name === after || fork?.isDraft || (isSystemName(name) && !withSystem)) continue;
    if (count++ === limit) return { streams, next };
    next = name;
    if (!hasExpired(entry)) streams.push({ name, id });
  }
  return { streams };
}

/** With `_meta`, which has no entry in the catalogue. */
function* entriesFrom(catalogue: Names, start: string): Iterable<Entry> {
  let isMetaAhead = start <= metaName;
  for (const entry of catalogue.byName(start)) {
    if (isMetaAhead && entry.name > metaName) {
      isMetaAhead = false;
      yield { name: metaName, id: metaGroup };
    }
    yield entry;
  }
  if (isMetaAhead) yield { name: metaName, id: metaGroup };
}
