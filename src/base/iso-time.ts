/**
 * Parses times in ISO 8601 and RFC 3339. `Date.parse` turns 30 February into 2 March, so its result is compared with
 * the text to detect dates that don't exist.
 * @module
 */

/**
 * Microseconds since 1970, or a `fault`. A fault completes a sentence that starts with the invalid text, as in "TEXT
 * does not exist".
 */
export type IsoTime =
  { readonly micros: number; readonly hasZone: boolean; readonly fault?: undefined } | { readonly fault: string };

const pattern =
  /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?)?(?:Z|([+-])([01]\d|2[0-3])(?::?([0-5]\d)|(?<=:.*)))?$/i;

/**
 * Parses a date with an optional time: `2026-05-01`, `2026-05-01 12:00`, `2026-05-01T12:00:00.5+02:00`. Without a zone
 * it is local time. Fractions of a microsecond are rounded up. Returns undefined if the text does not look like a time.
 */
export function parseIsoTime(text: string): IsoTime | undefined {
  const match = pattern.exec(text);
  if (match === null) return /^\d{4}-\d\d-\d\d(?!\d)/.test(text) ? { fault: "is not a valid time" } : undefined;
  const [, date, minutes = "00:00", seconds = "00", fraction = "0", sign, zoneHours = "0", zoneMinutes = "0"] = match;
  const written = `${date}T${minutes}:${seconds}`;
  const utcMs = Date.parse(`${written}Z`);
  if (Number.isNaN(utcMs) || !new Date(utcMs).toISOString().startsWith(written)) return { fault: "does not exist" };
  const fractionMicros = Math.ceil(Number(`0.${fraction}`) * 1e6);
  const hasZone = sign !== undefined || /z$/i.test(text);
  if (hasZone) {
    const zoneMs = (Number(zoneHours) * 60 + Number(zoneMinutes)) * 60_000;
    return { micros: (sign === "-" ? utcMs + zoneMs : utcMs - zoneMs) * 1000 + fractionMicros, hasZone };
  }
  const localMs = Date.parse(written);
  // Reject a local time in the hour that daylight saving time skips. Tolerate a difference of less than a minute:
  // 19th-century zone offsets include seconds, which the runtime rounds.
  const shownMs = localMs - new Date(localMs).getTimezoneOffset() * 60_000;
  if (Math.abs(shownMs - utcMs) >= 60_000) return { fault: "does not exist in the time zone of this machine" };
  return { micros: localMs * 1000 + fractionMicros, hasZone };
}
