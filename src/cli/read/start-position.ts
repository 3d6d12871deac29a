/**
 * Parses `--from` and `--until`.
 * @module
 */
import { parseIsoTime } from "../../base/iso-time.ts";
import { parseDurationMs } from "../../base/units.ts";
import type { StartPosition } from "../../client/index.ts";
import { positionLimit } from "../../wire/position.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { CommandError, exitCodes } from "../common/exit.ts";

/** The values of `--from`, for help and errors. */
export const startPositionWords =
  "earliest, latest, an offset, -N (N before the end), a time (2026-05-01T12:00:00Z), or an age (10m)";

/**
 * Parses `earliest`, `latest`, an offset, `-N`, an ISO 8601 time (local time if it has no zone), or an age such as
 * `10m` or `2h ago`, counted back from `nowMs`. Returns undefined for any other text.
 */
export function parseStartPosition(text: string, nowMs: number): StartPosition | undefined {
  if (text === "earliest") return { case: "earliest", value: true };
  if (text === "latest") return { case: "latest", value: true };
  if (/^-?\d+$/.test(text)) return ofNumber(text);
  const micros = parseTime(text, nowMs);
  return micros === undefined ? undefined : { case: "appendTime", value: fromMicros(micros) };
}

/** The value of `--from`. @throws {CommandError} */
export function startOf(text: string, nowMs: number): StartPosition {
  const start = parseStartPosition(text, nowMs);
  if (start === undefined) throw notAPosition("--from", text, startPositionWords);
  return start;
}

/**
 * The absolute time given in `--from`, or 0 for any other kind of position. Unlike an age, an absolute time is the same
 * in every run, and may be in the future.
 */
export function notBeforeOf(text: string): number {
  const time = parseIsoTime(text);
  return time === undefined || time.fault !== undefined ? 0 : time.micros;
}

/** The value of `--until`: an offset, a time or an age. @throws {CommandError} */
export function endOf(text: string, nowMs: number): { untilOffset?: number; untilMicros?: number } {
  if (/^\d+$/.test(text) && ofNumber(text) !== undefined) return { untilOffset: Number(text) };
  const untilMicros = /^-?\d+$/.test(text) ? undefined : parseTime(text, nowMs);
  if (untilMicros !== undefined) return { untilMicros };
  throw notAPosition("--until", text, "an offset, a time (2026-05-01T12:00:00Z), or an age (10m)");
}

function notAPosition(flag: string, text: string, words: string): CommandError {
  const fault = parseIsoTime(text)?.fault ?? "is not a position";
  return new CommandError(`${flag} ${text} ${fault}. Give ${words}.`, exitCodes.usage);
}

/** A time or an age, in microseconds since the epoch. */
function parseTime(text: string, nowMs: number): number | undefined {
  const ageMs = parseDurationMs(text.replace(/ ago$/, ""));
  if (ageMs !== undefined) return Math.max(0, nowMs - ageMs) * 1000;
  const time = parseIsoTime(text);
  return time === undefined || time.fault !== undefined ? undefined : time.micros;
}

function ofNumber(text: string): StartPosition | undefined {
  const value = BigInt(text.replace("-", ""));
  if (value >= BigInt(positionLimit)) return undefined;
  return text.startsWith("-") ? { case: "beforeEnd", value } : { case: "offset", value };
}
