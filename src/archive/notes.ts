/**
 * JSON objects with a format number and a checksum: the manifests of backups, and the archive's owner, holds and bounds
 * of the last sweep (docs/internals/format.md, "Backups" and "Archive").
 * @module
 */
import { createHash } from "node:crypto";
import { ArchiveError } from "./archive-error.ts";
import type { Store } from "./store.ts";

export function encodeNote(content: object, format = 1): Uint8Array {
  return new TextEncoder().encode(`${JSON.stringify({ format, sha256: digestOf(content), content })}\n`);
}

export function writeNote(store: Store, key: string, content: object): Promise<void> {
  return store.put(key, encodeNote(content));
}

/**
 * Undefined if there is no such object.
 * @param hint The remedy if it is corrupt.
 * @throws {ArchiveError} It is corrupt, or was written by a newer version.
 */
export async function readNote<Content>(
  store: Store,
  key: string,
  hint: string,
  newestFormat = 1,
): Promise<Content | undefined> {
  const bytes = await store.get(key);
  if (bytes === undefined) return undefined;
  const note = parsed<Content>(new TextDecoder().decode(bytes));
  if (typeof note?.format === "number" && note.format > newestFormat)
    throw new ArchiveError({
      why: `${key} in ${store.name} was written by a newer version of tailrace`,
      hint: "Use that version",
    });
  if (note?.content === undefined || note.sha256 !== digestOf(note.content)) throw corruptNote(store, key, hint);
  return note.content;
}

export function corruptNote(store: Store, key: string, hint: string): ArchiveError {
  return new ArchiveError({ why: `${key} in ${store.name} is corrupt`, hint });
}

function parsed<Content>(text: string): { format?: unknown; sha256?: unknown; content?: Content } | undefined {
  try {
    return JSON.parse(text) ?? undefined;
  } catch {
    return undefined;
  }
}

function digestOf(content: unknown): string {
  return createHash("sha256").update(JSON.stringify(content)).digest("hex");
}
