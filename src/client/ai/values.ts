/**
 * Copies and compares JSON values without serializing them, because a message may hold megabytes of photos.
 * @module
 */

/** The copy shares the strings, which `structuredClone` would duplicate. */
export function copyOf<Value>(value: Value): Value {
  if (Array.isArray(value)) return value.map(copyOf) as Value;
  if (!isObject(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, copyOf(each)])) as Value;
}

/** Ignores the order of fields, and fields that are undefined. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (!isObject(a) || !isObject(b) || Array.isArray(a) !== Array.isArray(b)) return false;
  return Object.keys({ ...a, ...b }).every((key) => isEqual(a[key], b[key]));
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

/** The length in UTF-8. */
export function bytesOf(text: string): number {
  return /[\u0080-\uffff]/.test(text) ? new TextEncoder().encode(text).length : text.length;
}

/** At most `length` UTF-16 units from `start`, without splitting a character. */
export function sliceOf(text: string, start: number, length: number): string {
  const splitsPair = (text.codePointAt(start + length - 1) ?? 0) > 0xffff;
  return text.slice(start, start + length - (splitsPair ? 1 : 0));
}
