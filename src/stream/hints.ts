/**
 * What a stream's state machine has concluded, kept in the row of its log, so that passes needn't load it again. Hints
 * are unknown after any change of the log. They only save work: nothing is deleted because of them.
 * @module
 */
import type { LogHints } from "../log/state/types.ts";
import { closeReasons } from "../model/close-reason.ts";
import { hasLocalRetention } from "../model/stream-settings.ts";
import type { StreamLog } from "./stream-log.ts";
import type { CopyFacts } from "./types.ts";

/** These are stored: see docs/internals/format.md. */
const Flag = {
  /** 0 for an open stream, otherwise the number of its `CloseReason`. */
  close: 7,
  /** The stream is open, and has a writer timeout. */
  hasWriter: 8,
  hasRetentionAge: 16,
  hasArchiveList: 32,
  hasLocalRetention: 64,
  /** `dueS` doesn't cover the archive, because the node had none. */
  omitsArchive: 128,
} as const;

const neverS = 2 ** 40;
/** Any work is due within this time. So a hint from when the clocks were ahead delays it by no more than that. */
const dueMaxS = 7 * 86_400;

/**
 * Notes the hints of a stream whose state machine is loaded.
 * @param dueMicros When retention or the archive next has work. 0 if that hasn't been checked.
 */
export function saveHints(log: StreamLog, dueMicros: number): void {
  const { replica, context, closeReason } = log;
  if (replica === undefined || replica.isCorrupt || !replica.isAtRest) return;
  const { storage } = replica;
  // rule hints-need-a-committed-log: a later commit could close the stream, or change its settings
  if (replica.commit.index < storage.durableEnd.index) return;
  const { settings, archive } = log.machine.facts;
  const flags =
    (closeReason === undefined ? 0 : closeReasons.indexOf(closeReason) + 1) |
    (closeReason === undefined && settings.writerTimeoutS > 0 ? Flag.hasWriter : 0) |
    (settings.retentionAgeS > 0 ? Flag.hasRetentionAge : 0) |
    (archive === undefined ? 0 : Flag.hasArchiveList) |
    (hasLocalRetention(settings) ? Flag.hasLocalRetention : 0) |
    (context.archive === undefined ? Flag.omitsArchive : 0);
  const known = storage.hints?.flags === flags ? storage.hints : undefined;
  const dueS = dueSecondsOf(dueMicros, context.time.now()?.earliestMicros);
  // A stream that was opened again for a read has forgotten its last check.
  if (known === undefined || (dueS !== 0 && !isSameDue(known.dueS, dueS, dueMicros))) storage.setHints({ flags, dueS });
}

export function closeIn(hints: LogHints | undefined): CopyFacts["close"] {
  return hints === undefined ? "unknown" : (closeReasons[(hints.flags & Flag.close) - 1] ?? "open");
}

export function mayHaveWriter(hints: LogHints | undefined): boolean {
  return hints === undefined || (hints.flags & Flag.hasWriter) !== 0;
}

export function hasRetentionAge({ flags }: LogHints): boolean {
  return (flags & Flag.hasRetentionAge) !== 0;
}

export function hasArchiveList({ flags }: LogHints): boolean {
  return (flags & Flag.hasArchiveList) !== 0;
}

export function mayUseArchive(hints: LogHints | undefined): boolean {
  return hints === undefined || (hints.flags & (Flag.hasArchiveList | Flag.hasLocalRetention)) !== 0;
}

/** Whether retention or the archive may have work. @param nowMicros Undefined while the time is unknown. */
export function isDue(hints: LogHints, nowMicros: number | undefined, hasArchive: boolean): boolean {
  const { flags, dueS } = hints;
  if (hasArchive && (flags & Flag.omitsArchive) !== 0 && mayUseArchive(hints)) return true;
  if (nowMicros === undefined || dueS === neverS) return dueS === 0;
  const leftS = dueS - nowMicros / 1e6;
  return leftS <= 0 || leftS > 2 * dueMaxS;
}

function dueSecondsOf(dueMicros: number, nowMicros = 0): number {
  if (dueMicros === Number.POSITIVE_INFINITY) return neverS;
  return nowMicros === 0 ? 0 : Math.floor(Math.min(dueMicros / 1e6, nowMicros / 1e6 + dueMaxS));
}

/** A time that is cut off at `dueMaxS` moves with the clock. That is worth a new hint only now and then. */
function isSameDue(knownS: number, dueS: number, dueMicros: number): boolean {
  const isCutOff = dueS !== neverS && dueS < Math.floor(dueMicros / 1e6);
  return isCutOff ? Math.abs(dueS - knownS) < dueMaxS / 2 : dueS === knownS;
}
