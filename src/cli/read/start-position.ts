/**
 * Parses `--from` and `--until`.
 * @module
 */
import { parseIsoTime } from "../../base/iso-time.ts";
import type { StartPosition } from "../../client/index.ts";
import { parseStartPosition } from "../../client/read/start-position.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { CommandError, exitCodes } from "../common/exit.ts";

/** The values of `--from`, for help and errors. */
export const startPositionWords =
  "earliest, latest, an offset, -N (N before the end), a time (2026-05-01T12:00:00Z), or an age (10m)";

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
  const end = parseStartPosition(text, nowMs);
  if (end?.case === "offset") return { untilOffset: Number(end.value) };
  if (end?.case === "appendTime") return { untilMicros: toMicros(end.value, "until") };
  throw notAPosition("--until", text, "an offset, a time (2026-05-01T12:00:00Z), or an age (10m)");
}

function notAPosition(flag: string, text: string, words: string): CommandError {
  const fault = parseIsoTime(text)?.fault ?? "is not a position";
  return new CommandError(`${flag} ${text} ${fault}. Give ${words}.`, exitCodes.usage);
}
