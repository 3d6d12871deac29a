/**
 * A fork is a stream that begins with a copy of another stream's records. It is made in three steps:
 * 1. The catalogue records a draft: a stream that holds its name, but that clients don't find.
 * 2. The node that the client called copies the records. Each append names its offset, so any number of nodes can copy
 *    at once, or continue an interrupted copy. The snapshot comes last.
 * 3. The catalogue records the completion, which makes the fork visible.
 * A draft has a short idle lifetime, so it expires if no node copies to it.
 * @module
 */
import type { Lifetime } from "./lifetime.ts";

export interface Fork {
  /**
   * The name of the source, then those of the earlier sources that the fork reserves. If it doesn't reserve the source's
   * name, `unreserved` follows that. At most `ancestorsMax`.
   */
  readonly ancestors: readonly string[];
  readonly sourceId: number;
  /** The source's records from `startOffset` up to `endOffset` are copied. */
  readonly startOffset: number;
  readonly endOffset: number;
  /** If above 0, so is the record at `endOffset`, with this many bytes of its value. */
  readonly partialBytes: number;
  /** The request had no offset, and `endOffset` was the source's end. */
  readonly isAtEnd: boolean;
  readonly isDraft: boolean;
}

/** Each fork lists its own ancestors, so the catalogue keeps nothing about deleted streams. */
const ancestorsMax = 16;
/** No stream has this name, so earlier releases keep it and ignore it. */
const unreserved = "";
/** Longer than an election, during which a node can't renew its drafts. */
const draftIdleTtlS = 10;

/** The ancestors of a new fork. @param ofSource Undefined if the source is not a fork. */
export function ancestorsOf(
  source: string,
  ofSource: Fork | undefined,
  mayReserve: (name: string) => boolean,
): string[] {
  const first = mayReserve(source) ? [source] : [source, unreserved];
  return [...first, ...reservedNames(ofSource).filter(mayReserve)].slice(0, ancestorsMax);
}

/** The names that Durable Streams can't use again while the fork exists. */
export function reservedNames(fork: Fork | undefined): string[] {
  return fork?.ancestors.filter((name, at, all) => name !== unreserved && all[at + 1] !== unreserved) ?? [];
}

/** The offset after the copied records. */
export function copyEndOf({ endOffset, partialBytes }: Fork): number {
  return partialBytes > 0 ? endOffset + 1 : endOffset;
}

export function draftLifetime(nowMicros = 0): Lifetime {
  return { expiresAtMicros: 0, idleTtlS: draftIdleTtlS, renewedMicros: nowMicros, hasExpired: false };
}
