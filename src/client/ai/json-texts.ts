/**
 * Serializes a large value without holding its whole JSON, in which one emoji would double the size of a photo.
 * @module
 */
import { generateId } from "ai";
import { hashOf } from "../common/adapters.ts";
import { bytesOf, sliceOf } from "./values.ts";

const longMinLength = 128;
/** A UTF-16 unit of JSON takes at most three bytes in a piece, so a piece fits into a record of 1 MiB. */
export const textMaxLength: number = 256 << 10;

/** Joined, the texts are `JSON.stringify(value)`. Each fits into a piece, and splits no character. */
export function* jsonTextsOf(value: unknown): Generator<string> {
  let rest = "";
  for (const stretch of stretchesOf(value)) {
    rest += stretch;
    while (rest.length > textMaxLength) {
      const text = sliceOf(rest, 0, textMaxLength);
      rest = rest.slice(text.length);
      yield text;
    }
  }
  yield rest;
}

export function jsonBytesOf(value: unknown): number {
  let bytes = 0;
  for (const stretch of stretchesOf(value)) bytes += bytesOf(stretch);
  return bytes;
}

/** For a value that takes one text, this is the hash of its JSON. */
export async function jsonHashOf(value: unknown): Promise<string> {
  let hash = "";
  for (const text of jsonTextsOf(value)) hash = await hashOf(hash + text);
  return hash;
}

function* stretchesOf(value: unknown): Generator<string> {
  const marker = generateId();
  const longs: string[] = [];
  const outline = JSON.stringify(value, (_, each) =>
    typeof each === "string" && each.length >= longMinLength && longs.push(each) ? marker : each,
  );
  for (const [at, between] of outline.split(marker).entries()) {
    yield between;
    const long = longs[at] ?? "";
    for (let start = 0; start < long.length;) {
      const slice = sliceOf(long, start, textMaxLength);
      // Base64 needs no escapes, and so no copy.
      yield /[^ !#-[\]-~]/.test(slice) ? JSON.stringify(slice).slice(1, -1) : slice;
      start += slice.length;
    }
  }
}
