/**
 * Parses positions as users type them.
 * @module
 */
import { parseIsoTime } from "../../base/iso-time.ts";
import { parseDurationMs } from "../../base/units.ts";
import type { Position } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { positionLimit } from "../../wire/position.ts";
import { fromMicros } from "../../wire/timestamp.ts";

/**
 * Parses `earliest`, `latest`, an offset, `-N`, an ISO 8601 time (local time if it has no zone), or an age such as
 * `10m` or `2h ago`, counted back from `nowMs`. Returns undefined for any other text.
 */
export function parseStartPosition(text: string, nowMs: number): Position["at"] | undefined {
  if (text === "earliest") return { case: "earliest", value: true };
  if (text === "latest") return { case: "latest", value: true };
  if (/^-?\d+$/.test(text)) return ofNumber(text);
  const micros = parseTime(text, nowMs);
  return micros === undefined ? undefined : { case: "appendTime", value: fromMicros(micros) };
}

/** A time or an age, in microseconds since the epoch. */
function parseTime(text: string, nowMs: number): number | undefined {
  const ageMs = parseDurationMs(text.replace(/ ago$/, ""));
  if (ageMs !== undefined) return Math.max(0, nowMs - ageMs) * 1000;
  const time = parseIsoTime(text);
  return time === undefined || time.fault !== undefined ? undefined : time.micros;
}

function ofNumber(text: string): Position["at"] | undefined {
  const value = BigInt(text.replace("-", ""));
  if (value >= BigInt(positionLimit)) return undefined;
  return text.startsWith("-") ? { case: "beforeEnd", value } : { case: "offset", value };
}
