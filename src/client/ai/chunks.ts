/**
 * Compacts the chunks of an answer, so that their number doesn't grow with its tokens. A merged chunk keeps the place
 * of its first one. So a reader that has a part of an answer can compare place by place to find the rest.
 * @module
 */
import type { UIMessageChunk } from "ai";
import { isEqual, isObject } from "./values.ts";

export class CompactChunks {
  readonly chunks: UIMessageChunk[] = [];
  /** The place of each subject's last chunk. */
  readonly #places = new Map<string, number>();

  add(chunk: UIMessageChunk): void {
    if (isTransient(chunk)) return;
    if (chunk.type === "reset-step") this.#places.clear();
    const subject = subjectOf(chunk);
    const place = this.#places.get(subject) ?? -1;
    const earlier = this.chunks[place];
    const merged = earlier?.type === chunk.type && merge(earlier, chunk);
    if (merged) this.chunks[place] = merged;
    else this.#places.set(subject, this.chunks.push(chunk) - 1);
  }

  /** The chunks that take a reader from these to the whole answer. */
  restOf(whole: readonly UIMessageChunk[]): UIMessageChunk[] {
    return whole.flatMap((chunk, place) => {
      const known = this.chunks[place];
      if (known === undefined) return [chunk];
      if (isEqual(known, chunk)) return [];
      const delta = deltaOf(chunk);
      return [delta === undefined ? chunk : withDelta(chunk, delta.slice(deltaOf(known)?.length))];
    });
  }
}

export function isTransient(chunk: UIMessageChunk): boolean {
  return "transient" in chunk && chunk.transient === true;
}

/** Whether the chunk has something that a model has produced. */
export function isContent(chunk: UIMessageChunk): boolean {
  return Boolean(deltaOf(chunk)) || /^(tool-input-(available|error)|(reasoning-)?file)$/.test(chunk.type);
}

export function subjectOf(chunk: UIMessageChunk): string {
  if ("toolCallId" in chunk) return `tool ${chunk.toolCallId}`;
  if ("id" in chunk) return `${chunk.type.replace(/^(text|reasoning)-.*/, "$1")} ${chunk.id}`;
  return "messageMetadata" in chunk ? "metadata" : "";
}

/** One chunk that has the effect of two with the same type and subject, if there is one. */
function merge(earlier: UIMessageChunk, later: UIMessageChunk): UIMessageChunk | undefined {
  const both = { ...earlier, ...later } as UIMessageChunk;
  const delta = deltaOf(later);
  if (delta !== undefined) return withDelta(both, deltaOf(earlier) + delta);
  if (later.type === "tool-output-available") return later.preliminary ? both : undefined;
  if (later.type === "message-metadata") return overwrites(later, earlier) ? later : undefined;
  return "data" in later && typeof later.id === "string" ? both : undefined;
}

/** The SDK merges metadata field by field. */
function overwrites(later: unknown, earlier: unknown): boolean {
  const hasFields = (value: unknown): value is Record<string, unknown> => isObject(value) && !Array.isArray(value);
  if (!hasFields(earlier)) return later !== undefined && !hasFields(later);
  return hasFields(later) && Object.keys(earlier).every((key) => overwrites(later[key], earlier[key]));
}

export function deltaOf(chunk: UIMessageChunk): string | undefined {
  if (chunk.type === "tool-input-delta") return chunk.inputTextDelta;
  return chunk.type === "text-delta" || chunk.type === "reasoning-delta" ? chunk.delta : undefined;
}

export function withDelta(chunk: UIMessageChunk, delta: string): UIMessageChunk {
  return { ...chunk, [chunk.type === "tool-input-delta" ? "inputTextDelta" : "delta"]: delta };
}
