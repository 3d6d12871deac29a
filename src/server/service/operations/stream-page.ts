/**
 * Selects the streams and prefixes of one page of ListStreams. Streams that the caller may not view must not affect the
 * page's length, counts or token, or callers could infer their names.
 * @module
 */

import { sleep } from "../../../base/sleep.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { Requester } from "../../../stream/types.ts";
import type { ListStreamsRequest } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";

interface ViewablePage {
  readonly streams: ServedStream[];
  readonly prefixes: { readonly prefix: string; streams: bigint }[];
  /** Empty on the last page. */
  readonly nextPageToken: string;
}

/** How many names are fetched from the catalogue at once. */
const namesAtOnce = 128;
/** The scan yields to other calls once it has run this long. A policy decision can take 0.1 ms. */
const scanTurnMs = 4;
/** Sorts after every character of a name, so a page that begins after `a/~` skips all names below `a/`. */
const afterAllNames = "~";

/** @param options.limit Maximum number of streams and prefixes together. */
export async function viewablePage(
  api: ApiContext,
  request: ListStreamsRequest,
  { limit, requester }: { readonly limit: number; readonly requester: Requester },
  call: Call,
): Promise<ViewablePage> {
  const { clock, permissions } = api;
  // Accepts a trailing `*`, as in policy patterns. Stream names can't contain `*`.
  const prefix = request.prefix.replace(/\*$/, "");
  const wanted = request.nameContains.toLowerCase();
  const streams: ViewablePage["streams"] = [];
  const prefixes: ViewablePage["prefixes"] = [];
  let nextPageToken = "";
  let turnEndMs = clock.monotonicMs() + scanTurnMs;
  for (let after: string | undefined = request.pageToken; after !== undefined; ) {
    if (clock.monotonicMs() >= turnEndMs) {
      await call.race(sleep(clock, 0));
      turnEndMs = clock.monotonicMs() + scanTurnMs;
    }
    const some = openStreams(api).list({ prefix, after, limit: namesAtOnce }, requester);
    for (const stream of some.streams) {
      const { name } = stream;
      if (!name.toLowerCase().includes(wanted) || !permissions.allows(call, "view", name)) continue;
      const folded = request.fold ? name.slice(0, name.indexOf("/", prefix.length) + 1) : "";
      const last = prefixes.at(-1);
      if (last?.prefix === folded) {
        last.streams++;
        continue;
      }
      if (streams.length + prefixes.length === limit) return { streams, prefixes, nextPageToken };
      if (folded === "") streams.push(stream);
      else prefixes.push({ prefix: folded, streams: 1n });
      nextPageToken = folded === "" ? name : folded + afterAllNames;
    }
    after = some.next;
  }
  return { streams, prefixes, nextPageToken: "" };
}
