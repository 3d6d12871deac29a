/**
 * Ids of Server-Sent Events. A browser sends the last id back when it reconnects, so an id holds the reader's position
 * in each stream of the request, separated by commas:
 * - `41@7.9f3c61d2a07be845`: the reader has the records up to offset 41 of the stream with id 7, and the digest of that
 *   record's batch begins with these bytes (see `service/history.ts`).
 * - `41@7`: the same, unchecked. Before the first record, the offset is -1.
 * - `41`: the same, in whichever stream currently has the requested name.
 * - `end`: this stream has ended. If the whole id is `end`, all streams have ended.
 * @module
 */
import { invalidField } from "../../../model/errors.ts";
import { shortDigestBytes } from "../../service/history.ts";

/** Where a reader continues. */
export type ReaderPosition =
  { readonly nextOffset: number; readonly streamId?: number | undefined; readonly digest?: string | undefined } | "end";

/** @throws {TailraceError} `invalid_field`: `id` is not a valid event id for a request with `count` streams. */
export function parseEventId(id: string, count: number): ReaderPosition[] {
  if (id === "end") return Array.from({ length: count }, () => "end");
  const invalid = (why: string) => {
    const hint = "Send the id of the last event received from this URL, or omit it";
    return invalidField("last-event-id", `${JSON.stringify(id.slice(0, 40))} ${why}`, hint);
  };
  const positions = id.split(",").map((part): ReaderPosition => {
    if (part === "end") return part;
    const [, offset, streamId, digest] = /^(-1|\d{1,15})(?:@(\d{1,15})(?:\.([0-9a-f]{16}))?)?$/.exec(part) ?? [];
    if (offset === undefined) throw invalid("is not a valid event id");
    return { nextOffset: Number(offset) + 1, streamId: streamId === undefined ? undefined : Number(streamId), digest };
  });
  if (positions.length !== count) throw invalid(`has ${positions.length} positions, but the URL has ${count} streams`);
  return positions;
}

export function formatPosition(position: ReaderPosition): string {
  if (position === "end") return position;
  const { nextOffset, streamId, digest } = position;
  if (streamId === undefined) return String(nextOffset - 1);
  return digest ? `${nextOffset - 1}@${streamId}.${digest}` : `${nextOffset - 1}@${streamId}`;
}

/** A digest as it appears in an id. */
export function shortDigest(digest: Uint8Array): string {
  return Buffer.from(digest.subarray(0, shortDigestBytes)).toString("hex");
}
