import { countBelow } from "../../src/base/binary-search.ts";
import { pageOfNames } from "../../src/stream/stream-names.ts";
import type { NamedStream, PageRequest, StreamPage } from "../../src/stream/types.ts";

/** Lists made-up streams as a node lists its own. */
export function namePagesOf(streams: readonly NamedStream[]): (request: PageRequest) => StreamPage<NamedStream> {
  const sorted = streams.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  function* byName(start: string): Iterable<NamedStream> {
    let at = countBelow(sorted.length, (index) => (sorted[index]?.name ?? "") < start);
    for (let stream = sorted[at]; stream !== undefined; stream = sorted[++at]) yield stream;
  }
  return (request) => pageOfNames({ byName }, request, () => false);
}
