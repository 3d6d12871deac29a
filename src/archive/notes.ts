/**
 * The archive's small JSON objects: its owner, the holds of backups, and the bounds of the last sweep
 * (docs/internals/format.md, "Archive").
 * @module
 */

import { createHash } from "node:crypto";
import { ArchiveError } from "./archive-error.ts";
import type { Store } from "./store.ts";

const format = 1;

export function writeNote(store: Store, key: string, content: object): Promise<void> {
  return store.put(
    key,
    new TextEncoder().encode(`${JSON.stringify({ format, sha256: digestOf(content), content })}\n`),
  );
}

/**
 * Undefined if there is no such object.
 * @param hint What to do if it is corrupt.
 * @throws {ArchiveError} It is corrupt, or was written by a newer version.
 */
export async function readNote<Content>(store: Store, key: string, hint: string): Promise<Content | undefined> {
  const bytes = await store.get(key);
  if (bytes === undefined) return undefined;
  const note = parsed<Content>(new TextDecoder().decode(bytes));
  const what = `${key} in ${store.name}`;
  if (typeof note?.format === "number" && note.format > format)
    throw new ArchiveError(`${what} was written by a newer version of tailrace. Use that version.`);
  if (note?.content === undefined || note.sha256 !== digestOf(note.content))
    throw new ArchiveError(`${what} is corrupt. ${hint}.`);
  return note.content;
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
