/**
 * The parameters of the records' URL.
 * - `offset` or `time`: the page starts there. `before`: the page ends before this offset. None of them: the live end.
 * - `order`: `newest` or `oldest` first. By default the record next to the position comes first.
 * - `text`, `key`, `header`: the filter.
 * - `record`: the offset of the open record. `as`: the form of its value.
 * @module
 */
import { hrefWith, type Params } from "../core/route.ts";
import type { Filter } from "./filter.ts";
import { parseOffset, parsePosition } from "./position.ts";
import type { Anchor } from "./record-window.ts";

/** @throws {Error} A parameter is invalid. */
export function anchorOf(params: URLSearchParams): Anchor {
  const from = params.get("offset") || params.get("time");
  if (from) return { kind: "from", start: parsePosition(from) };
  const before = params.get("before");
  const offset = before ? parseOffset(before) : Number.POSITIVE_INFINITY;
  if (offset === undefined) throw new Error(`"${before}" is not an offset. Give a whole number from 0.`);
  return { kind: "before", offset };
}

export function filterOf(params: URLSearchParams): Filter {
  return { text: params.get("text") ?? "", key: params.get("key") ?? "", header: params.get("header") ?? "" };
}

/** The URL of another position, with the same filter. Without a position: the live end. */
export function hrefAt(position: Params = {}): string {
  return hrefWith({ offset: "", time: "", before: "", order: "", record: "", as: "", ...position });
}
