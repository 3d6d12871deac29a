/**
 * Stores a large entry or chunk as several records. It counts only from its last record, so a crash leaves no half.
 * @module
 */
import { generateId } from "ai";
import { sliceOf } from "./values.ts";

export interface Piece {
  readonly type: "piece";
  readonly id: string;
  readonly text: string;
}

export interface Commit {
  readonly type: "commit";
  readonly id: string;
  readonly pieces: number;
}

/** A UTF-16 unit of JSON takes at most three bytes in a piece, so a piece fits into a record of 1 MiB. */
const pieceMaxLength = 256 << 10;

/** The value itself, or its pieces and their commit. */
export function split<Value>(value: Value, json: string = JSON.stringify(value)): (Value | Piece | Commit)[] {
  if (json.length <= pieceMaxLength) return [value];
  const id = generateId();
  const pieces: Piece[] = [];
  for (let start = 0; start < json.length; ) {
    const text = sliceOf(json, start, pieceMaxLength);
    pieces.push({ type: "piece", id, text });
    start += text.length;
  }
  return [...pieces, { type: "commit", id, pieces: pieces.length }];
}

/**
 * Returns the value that a record completes, if any.
 * @param waiting The uncommitted pieces by id. Those of several writers may be interleaved.
 */
export function join<Value extends { readonly type?: string | undefined }>(
  waiting: Map<string, readonly string[]>,
  record: Value | Piece | Commit,
): Value | undefined {
  if (record.type !== "piece" && record.type !== "commit") return record as Value;
  const part = record as Piece | Commit;
  const texts = waiting.get(part.id) ?? [];
  if (part.type === "piece") return void waiting.set(part.id, [...texts, part.text]);
  waiting.delete(part.id);
  // A trim may have deleted the first pieces.
  return texts.length === part.pieces ? JSON.parse(texts.join("")) : undefined;
}
