/**
 * Lists the names of streams in byte order. A page costs a search plus its length, and creates no stream's objects.
 * Names are ASCII, so strings compare like their bytes.
 * @module
 */
import type { EntryFacts } from "../catalogue/catalogue.ts";
import { isSystemName, metaGroup, metaName } from "../model/stream-name.ts";
import type { NamedStream, PageRequest, StreamPage } from "./types.ts";

interface Names {
  byName(start: string): Iterable<Pick<EntryFacts, "id" | "name" | "fork">>;
}

export function pageOfNames(catalogue: Names, { prefix, after = "", limit }: PageRequest): StreamPage<NamedStream> {
  const withSystem = isSystemName(prefix);
  const streams: NamedStream[] = [];
  for (const stream of namesFrom(catalogue, after > prefix ? after : prefix)) {
    const { name } = stream;
    if (!name.startsWith(prefix)) break;
    if (name === after || (isSystemName(name) && !withSystem)) continue;
    if (streams.length === limit) return { streams, next: streams.at(-1)?.name ?? after };
    streams.push(stream);
  }
  return { streams };
}

/** Without drafts, and with `_meta`, which has no entry. */
function* namesFrom(catalogue: Names, start: string): Iterable<NamedStream> {
  let isMetaAhead = start <= metaName;
  for (const { id, name, fork } of catalogue.byName(start)) {
    if (isMetaAhead && name > metaName) yield { name: metaName, id: metaGroup };
    isMetaAhead &&= name < metaName;
    if (!fork?.isDraft) yield { name, id };
  }
  if (isMetaAhead) yield { name: metaName, id: metaGroup };
}
