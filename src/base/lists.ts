/**
 * Lists that cost nothing while they are empty. An empty array takes about 64 bytes, and a node has a dozen lists for
 * each of thousands of idle streams.
 * @module
 */

/** The shared empty list. */
export const none: readonly never[] = [];

/**
 * Appends to a list that the caller owns. An empty list is replaced by a new array; any other list is changed in place.
 * The caller must keep the returned list.
 */
export function pushed<T>(list: readonly T[], item: T): readonly T[] {
  if (list.length === 0) return [item];
  (list as T[]).push(item);
  return list;
}

/** Returns `list`, or the shared empty list if `list` is empty. */
export function orNone<T>(list: readonly T[]): readonly T[] {
  return list.length === 0 ? none : list;
}
