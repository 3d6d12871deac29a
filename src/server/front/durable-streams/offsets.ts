/**
 * The protocol's two tokens for a reader's position: offsets, and the cursors that make the URLs of live reads unique.
 * @module
 */
import { invalidField } from "../../../model/errors.ts";

/**
 * An offset is two numbers of 16 digits, because the protocol's test suite expects that shape. The record's offset is
 * the first number. The protocol's Yjs server adds 1 to the second, and expects to skip no message that way.
 */
const offsetPattern = /^(\d{1,16})_0{0,15}[01]$/;

export function formatOffset(offset: number): string {
  return `${String(offset).padStart(16, "0")}_0000000000000000`;
}

/** @throws {TailraceError} `invalid_field` */
export function parseOffset(text: string, field: string): number {
  const offset = Number(offsetPattern.exec(text)?.[1]);
  if (Number.isSafeInteger(offset)) return offset;
  const why = `${JSON.stringify(text.slice(0, 80))} is not an offset of this server`;
  throw invalidField(field, why, "Use the Stream-Next-Offset of an earlier response");
}

/** The protocol counts intervals of 20 seconds from this day. */
const cursorEpochMicros = Date.UTC(2024, 9, 9) * 1000;
const cursorIntervalMicros = 20e6;
/** The last digits of a cursor are those of the stream's id, to keep two streams of one name apart. */
const idModulus = 10_000;
/** Room for the empty polls of one interval, each of which adds 1. */
const cursorStep = 32;
/** Keeps a cursor within the 15 digits that all releases accept. */
const offsetModulus = 1e9;

/**
 * The cursor for a reader's next request. It is above the cursor that the reader sent, so a reader never gets the same
 * cached response twice. Each interval and each record raise it by a whole step, which overtakes the sent cursor. So
 * readers at the same position request the same URL, whenever they joined.
 */
export function nextCursor(
  sent: number,
  { streamId, nextOffset }: { readonly streamId: number; readonly nextOffset: number },
  nowMicros: number,
): number {
  const interval = Math.floor((nowMicros - cursorEpochMicros) / cursorIntervalMicros);
  const shared = (interval + (nextOffset % offsetModulus)) * cursorStep;
  return Math.max(shared, Math.floor(sent / idModulus) + 1) * idModulus + (streamId % idModulus);
}

/** Whether a cursor may have been issued for this stream. */
export function isCursorOf(cursor: number, streamId: number): boolean {
  return cursor % idModulus === streamId % idModulus;
}

/** 0 if the reader sent none, or one that tailrace didn't issue: those of other servers have at most 8 digits. */
export function parseCursor(text: string | null): number {
  return text !== null && /^[1-9]\d{10,14}$/.test(text) ? Number(text) : 0;
}
