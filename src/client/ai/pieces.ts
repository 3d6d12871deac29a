/**
 * Stores a large entry or chunk as several records. It counts only from its last record, so a crash leaves no half.
 * @module
 */
import { generateId } from "ai";
import { jsonTextsOf, textMaxLength } from "./json-texts.ts";
import { narrowed } from "./values.ts";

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

/** The value itself, or its pieces and their commit. */
export function split<Value>(value: Value, json: string = JSON.stringify(value)): (Value | Piece | Commit)[] {
  return json.length <= textMaxLength ? [value] : [...splitLazily(value)];
}

/** Like `split`, but holds only one piece at a time. */
export function* splitLazily<Value>(value: Value): Generator<Value | Piece | Commit> {
  const id = generateId();
  let pieces = 0;
  let last: string | undefined;
  for (const text of jsonTextsOf(value)) {
    if (last !== undefined) yield { type: "piece", id, text: last };
    last = text;
    pieces++;
  }
  if (last === undefined || pieces === 1) return yield value;
  yield { type: "piece", id, text: last };
  yield { type: "commit", id, pieces };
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
  if (part.type === "piece") return void waiting.set(part.id, [...texts, narrowed(part.text)]);
  waiting.delete(part.id);
  // A trim may have deleted the first pieces.
  return texts.length === part.pieces ? JSON.parse(texts.join("")) : undefined;
}
