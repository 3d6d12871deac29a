/**
 * Formats and parses counts, sizes, durations and digests.
 * @module
 */

/** Adds thousands separators: `1,234,567`. */
export function formatCount(count: number | bigint): string {
  return String(count).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** A count with its noun: `1 stream`, `2,000 streams`. */
export function counted(count: number | bigint, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${Number(count) === 1 ? one : many}`;
}

export function formatRecords(count: number): string {
  return counted(count, "record");
}

/** A rate per second: `0.5`, `1,234`. */
export function formatRate(perS: number): string {
  return perS > 0 && perS < 10 ? perS.toFixed(1) : formatCount(Math.round(perS));
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/** `20.1 MB`, in decimal units. */
export function formatBytes(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let value = bytes;
  let unit = 0;
  while (value >= 999.95 && unit < units.length - 1) {
    value /= 1000;
    unit++;
  }
  return `${unit === 0 ? value : value.toFixed(1)} ${units[unit]}`;
}

/** Seconds: `0.02 s`, `75 s`. */
export function formatSeconds(milliseconds: number): string {
  const seconds = milliseconds / 1000;
  return `${seconds < 10 ? seconds.toFixed(2) : seconds.toFixed(0)} s`;
}

/** An approximate duration: `12 s`, `5 min`, `3 h`, `2 d`. */
export function formatDuration(milliseconds: number): string {
  const seconds = Math.max(milliseconds, 0) / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 48 * 3600 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} d`;
}

const unitBytes: ReadonlyMap<string, number> = new Map([
  ["", 1],
  ["b", 1],
  ["kb", 1e3],
  ["mb", 1e6],
  ["gb", 1e9],
  ["tb", 1e12],
  ["kib", 2 ** 10],
  ["mib", 2 ** 20],
  ["gib", 2 ** 30],
  ["tib", 2 ** 40],
]);

/** Parses a size such as `64MiB`, `1GB` or `1048576` into bytes; undefined if the text is invalid. */
export function parseBytes(text: string): number | undefined {
  const [, digits, unit = ""] = /^(\d+)\s*([a-z]*)$/i.exec(text) ?? [];
  const scale = unitBytes.get(unit.toLowerCase());
  return digits === undefined || scale === undefined ? undefined : Number(digits) * scale;
}

const unitMilliseconds: ReadonlyMap<string, number> = new Map([
  ["ms", 1],
  ["s", 1e3],
  ["m", 60e3],
  ["h", 3600e3],
  ["d", 86400e3],
  ["w", 7 * 86400e3],
]);

/** Parses a duration such as `90s`, `1.5h`, `1h30m` or `0` into whole milliseconds; undefined if the text is invalid. */
export function parseDurationMs(text: string): number | undefined {
  if (text === "0") return 0;
  if (!/^(\d*\.)?\d+\s*[a-z]+( ?\d+(\.\d+)?\s*[a-z]+)*$/i.test(text)) return undefined;
  let ms = 0;
  let lastScale = Number.POSITIVE_INFINITY;
  for (const [, whole, fraction = "", unit = ""] of text.matchAll(/(\d*)(?:\.(\d+))?\s*([a-z]+)/gi)) {
    // Other programs read a capital M as months. Reading it as minutes could make a retention setting delete records.
    const scale = unit === "M" ? undefined : unitMilliseconds.get(unit.toLowerCase());
    if (scale === undefined || scale >= lastScale) return undefined;
    ms += (Number(whole + fraction) * scale) / 10 ** fraction.length;
    lastScale = scale;
  }
  return Number.isInteger(ms) ? ms : undefined;
}
