/**
 * Selects the streams and prefixes of one page of ListStreams. Streams that the caller may not view must not affect the
 * page's length, counts or token, or callers could infer their names.
 *
 * A token names the last item of its page: `NAME` or `PREFIX~` by name, and `ID~NAME` for newest first. Ids grow with
 * each creation, and are the same on all nodes and after a restore, so a token is valid anywhere and for ever.
 * @module
 */

import { invalidField, type TailraceError } from "../../../model/errors.ts";
import { coversStream } from "../../../model/stream-pattern.ts";
import type { NamedStream } from "../../../stream/types.ts";
import { type ListStreamsRequest, StreamOrder } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { partsOf, prefixOf, viewablePatterns } from "./viewable-streams.ts";

interface ViewablePage {
  readonly streams: NamedStream[];
  readonly prefixes: { readonly prefix: string; streams: bigint }[];
  /** Empty on the last page. */
  readonly nextPageToken: string;
}

/** How many names are fetched from the catalogue at once. */
const namesAtOnce = 128;
/** The names below a prefix are counted one by one up to this number. The catalogue counts more without a visit. */
const countedMax = 200n;
/** Sorts after every character of a name, so a page that begins after `a/~` skips all names below `a/`. */
const afterAllNames = "~";

const nameToken = /^[\w./-]+~?$/;
const newestToken = /^(\d{1,16})~([\w./-]+)$/;

/**
 * @param limit Maximum number of streams and prefixes together.
 * @throws {TailraceError} `invalid_field`
 */
export function viewablePage(
  api: ApiContext,
  request: ListStreamsRequest,
  limit: number,
  call: Call,
): Promise<ViewablePage> {
  const { order } = request;
  if (order === StreamOrder.NEWEST) return newestPage(api, request, limit, call);
  if (order === StreamOrder.NAME || order === StreamOrder.UNSPECIFIED) return pageByName(api, request, limit, call);
  throw invalidField("order", `${order} is not a known value`, "Use STREAM_ORDER_NAME or STREAM_ORDER_NEWEST");
}

async function pageByName(
  api: ApiContext,
  request: ListStreamsRequest,
  limit: number,
  call: Call,
): Promise<ViewablePage> {
  const prefix = prefixOf(request);
  const after = request.pageToken;
  if (after !== "" && !(nameToken.test(after) && after.startsWith(prefix))) throw foreignToken();
  const wanted = request.nameContains.toLowerCase();
  const listed: NamedStream[] = [];
  const prefixes: ViewablePage["prefixes"] = [];
  let lastToken = after;
  const page = (nextPageToken: string) => ({ streams: listed, prefixes, nextPageToken });
  const patterns = viewablePatterns(api, call, prefix);
  const nextParts = () =>
    partsOf(patterns, { after: lastToken, limit: namesAtOnce }, (part) => openStreams(api).names(part));
  for (let parts = nextParts(), part = parts.next(); !part.done; part = parts.next()) {
    await call.turn(0, "bulk");
    for (const stream of part.value) {
      const { name } = stream;
      if (!name.toLowerCase().includes(wanted) || !api.permissions.allows(call, "view", name)) continue;
      const folded = request.fold ? name.slice(0, name.indexOf("/", prefix.length) + 1) : "";
      const last = prefixes.at(-1);
      if (last?.prefix === folded) {
        if (++last.streams !== countedMax || wanted !== "") continue;
        // rule count-only-viewable-prefix: otherwise the count would reveal the streams of other users
        if (!patterns.some((pattern) => coversStream(pattern, `${folded}*`))) continue;
        last.streams = BigInt(openStreams(api).countNames(folded) || 1);
        parts = nextParts();
        break;
      }
      if (listed.length + prefixes.length === limit) return page(lastToken);
      if (folded === "") listed.push(stream);
      else prefixes.push({ prefix: folded, streams: 1n });
      lastToken = folded === "" ? name : folded + afterAllNames;
    }
  }
  return page("");
}

/**
 * Scans all names that the caller may view for the highest ids. The order of the ids mixes the streams of all users, so
 * it serves only a caller who lists a large part of them.
 */
async function newestPage(
  api: ApiContext,
  request: ListStreamsRequest,
  limit: number,
  call: Call,
): Promise<ViewablePage> {
  if (request.fold) throw invalidField("fold", "prefixes have no creation time", "Omit fold, or list by name");
  const endId = endIdOf(request);
  const wanted = request.nameContains.toLowerCase();
  // One stream beyond the limit shows that there is another page.
  const newestOf = (some: NamedStream[]) => some.sort((a, b) => b.id - a.id).slice(0, limit + 1);
  let found: NamedStream[] = [];
  let startId = 0;
  const patterns = viewablePatterns(api, call, prefixOf(request));
  const large = largePrefixIn(api, patterns);
  const parts =
    large === undefined
      ? partsOf(patterns, { after: "", limit: namesAtOnce }, (part) => openStreams(api).names(part))
      : newestParts(api, large, endId);
  for (const part of parts) {
    await call.turn(0, "bulk");
    found.push(...part.filter(({ id, name }) => id >= startId && id < endId && name.toLowerCase().includes(wanted)));
    if (large !== undefined && found.length > limit) break;
    if (found.length <= 2 * limit) continue;
    found = newestOf(found);
    startId = found.at(-1)?.id ?? 0;
  }
  const streams = newestOf(found).slice(0, limit);
  const last = found.length > limit ? streams.at(-1) : undefined;
  return { streams, prefixes: [], nextPageToken: last === undefined ? "" : `${last.id}~${last.name}` };
}

/** The prefix of the only pattern, if it has many streams, and a quarter of all. */
function largePrefixIn(api: ApiContext, [pattern, ...others]: readonly string[]): string | undefined {
  if (!pattern?.endsWith("*") || others.length > 0) return undefined;
  const [streams, prefix] = [openStreams(api), pattern.slice(0, -1)];
  const count = streams.countNames(prefix);
  return count >= countedMax && 4 * count >= streams.countNames("") ? prefix : undefined;
}

function* newestParts(api: ApiContext, prefix: string, endId: number): Iterable<readonly NamedStream[]> {
  const part: NamedStream[] = [];
  let visited = 0;
  for (const stream of openStreams(api).newestNames(endId)) {
    if (stream?.name.startsWith(prefix)) part.push(stream);
    if (++visited % namesAtOnce === 0) yield part.splice(0);
  }
  yield part;
}

function endIdOf(request: ListStreamsRequest): number {
  if (request.pageToken === "") return Number.POSITIVE_INFINITY;
  const [, id, name] = newestToken.exec(request.pageToken) ?? [];
  if (!name?.startsWith(prefixOf(request))) throw foreignToken();
  return Number(id);
}

function foreignToken(): TailraceError {
  const hint = "Use next_page_token of the previous page, or omit it to get the first page";
  return invalidField("page_token", "it is not from a list with this prefix and order", hint);
}
