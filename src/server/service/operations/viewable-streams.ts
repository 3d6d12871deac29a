/**
 * Finds the streams that a caller may view without visiting the others, so that one user's list or watch costs the same
 * however many users there are.
 * @module
 */
import { coversStream } from "../../../model/stream-pattern.ts";
import type { NamedStream, PageRequest, StreamPage } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";

/** Accepts a trailing `*`, as in policy patterns. Stream names can't contain `*`. */
export function prefixOf(request: { readonly prefix: string }): string {
  return request.prefix.replace(/\*$/, "");
}

/** The patterns of the streams with a prefix that the caller may view now. They are sorted, and don't overlap. */
export function viewablePatterns({ permissions }: ApiContext, call: Call, prefix: string): readonly string[] {
  const wanted = `${prefix}*`;
  const allowed = permissions.rightsOf(call).get("view") ?? [];
  if (allowed.some((pattern) => coversStream(pattern, wanted))) return [wanted];
  return allowed.filter((pattern) => coversStream(wanted, pattern));
}

/**
 * Yields the streams of `viewablePatterns` by name, in parts of up to `limit`. A part may be empty. Each part is listed
 * only when it is asked for, so streams may come and go in between.
 */
export function* partsOf<S extends NamedStream>(
  patterns: readonly string[],
  { after: start, limit }: { readonly after: string; readonly limit: number },
  list: (request: PageRequest) => StreamPage<S>,
): Generator<readonly S[], undefined> {
  for (const pattern of patterns) {
    if (!pattern.endsWith("*")) {
      yield list({ prefix: pattern, after: start, limit: 1 }).streams.filter(({ name }) => name === pattern);
      continue;
    }
    for (let after: string | undefined = start; after !== undefined;) {
      const page = list({ prefix: pattern.slice(0, -1), after, limit });
      yield page.streams;
      after = page.next;
    }
  }
}
