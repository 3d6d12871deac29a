/**
 * Positions as people type them: those of `tailrace read --from`, and looser forms of them.
 * @module
 */
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { parseIsoTime } from "../../base/iso-time.ts";
import { parseStartPosition } from "../../client/read/start-position.ts";
import type { Position } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { localTime } from "../ui/values.tsx";

export const positionHint = "an offset, a local time such as 14:05 or 2026-05-01 14:05, or an age such as 15m";

/** @throws {Error} The text is not a position. */
export function parsePosition(typed: string, nowMs = Date.now()): Position["at"] {
  const text = normalize(typed.trim(), nowMs);
  const position = parseStartPosition(text, nowMs);
  if (position !== undefined) return position;
  throw new Error(`"${typed}" ${parseIsoTime(text)?.fault ?? "is not a position"}. Give ${positionHint}.`);
}

export const timeHint = 'a local time such as 14:05 or 2026-05-01 14:05, an age such as 15m, or "earliest"';

/** A position that applies to many streams, so not an offset. @throws {Error} The text is not a time. */
export function parseTime(typed: string, nowMs = Date.now()): Timestamp {
  const text = normalize(typed.trim(), nowMs);
  const position = parseStartPosition(text, nowMs);
  if (position?.case === "appendTime") return position.value;
  if (position?.case === "earliest") return fromMicros(0);
  throw new Error(`"${typed}" ${parseIsoTime(text)?.fault ?? "is not a time"}. Give ${timeHint}.`);
}

/** Accepts thousands separators, because the console shows offsets with them. Undefined if it is not an offset. */
export function parseOffset(typed: string): number | undefined {
  const offset = /^\s*(\d+|\d{1,3}(,\d{3})+)\s*$/.test(typed) ? Number(typed.replaceAll(",", "")) : undefined;
  return Number.isSafeInteger(offset) ? offset : undefined;
}

const age = /^(\d+) *(sec|second|min|minute|hr|hour|day|week)s?( ago)?$/;
const dateAndTime =
  /^(?:(\d{4})[-/.](\d\d?)[-/.](\d\d?))?(?:(?:^|T|,? +)(\d\d?)(:\d\d(?::\d\d(?:[.,]\d+)?)?) *([ap]m)?)? *(Z|UTC|[+-][\d:]+)?$/i;

function normalize(text: string, nowMs: number): string {
  const offset = parseOffset(text);
  if (offset !== undefined) return String(offset);
  const [, count, unit] = age.exec(text.toLowerCase()) ?? [];
  if (unit !== undefined) return `${count}${unit[0]}`;
  const [, year, month = "", day = "", hours, rest, half, zone = ""] = dateAndTime.exec(text) ?? [];
  if (year === undefined && hours === undefined) return text;
  const today = localTime(new Date(nowMs)).slice(0, 10);
  const date = year === undefined ? today : `${year}-${month.padStart(2, "0")}-${day.padStart(2, "0")}`;
  const hour = half === undefined ? Number(hours) : (Number(hours) % 12) + (/p/i.test(half) ? 12 : 0);
  const time = hours === undefined ? "" : `T${String(hour).padStart(2, "0")}${rest}`;
  return date + time + zone.replace(/UTC/i, "Z");
}
