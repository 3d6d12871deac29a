/**
 * Copies and compares JSON values without serializing them, because a message may hold megabytes of photos.
 * @module
 */

/** The copy shares the strings, which `structuredClone` would duplicate. */
export function copyOf<Value>(value: Value): Value {
  if (Array.isArray(value)) return value.map(copyOf) as Value;
  if (!isObject(value)) return value;
  const copy: Record<string, unknown> = { ...value };
  for (const key in copy) if (isObject(copy[key])) copy[key] = copyOf(copy[key]);
  return copy as Value;
}

/** Ignores the order of fields, and fields that are undefined. It may take time for the size of either value. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (Array.isArray(a)) return Array.isArray(b) && a.length === b.length && a.every((each, at) => isEqual(each, b[at]));
  if (!isObject(a) || !isObject(b) || Array.isArray(b)) return false;
  for (const key in a) if (!isEqual(a[key], b[key])) return false;
  for (const key in b) if (b[key] !== undefined && !Object.hasOwn(a, key)) return false;
  return true;
}

/** The number of values inside a value. An empty array or object counts as if it had one, as in the body's scan. */
export function valuesIn(value: unknown): number {
  let count = 0;
  // No recursion: a stored message may have any depth.
  for (const open = [value]; open.length > 0;) {
    const next = open.pop();
    if (!isObject(next)) continue;
    const children = Array.isArray(next) ? next : Object.values(next);
    count += children.length || 1;
    for (const child of children) if (isObject(child)) open.push(child);
  }
  return count;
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

/** A stretch of JSON in ASCII. Otherwise one emoji doubles the memory of all that is joined with it, or parsed from it. */
export function narrowed(json: string): string {
  if (!/[\u0080-\uffff]/.test(json)) return new TextDecoder().decode(new TextEncoder().encode(json));
  const bytes = new Uint8Array(json.length * 6);
  let end = 0;
  for (let at = 0; at < json.length; at++) {
    const unit = json.charCodeAt(at);
    bytes[end++] = unit < 0x80 ? unit : 0x5c;
    if (unit < 0x80) continue;
    bytes[end++] = 0x75;
    for (let shift = 12; shift >= 0; shift -= 4) bytes[end++] = "0123456789abcdef".charCodeAt((unit >> shift) & 15);
  }
  return new TextDecoder().decode(bytes.subarray(0, end));
}
