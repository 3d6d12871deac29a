/**
 * Where backups and archives are kept: a folder, or a bucket.
 * @module
 */
import type { StoreLimits } from "./store-limits.ts";

/** Objects by key, such as `backups/NAME.json`. All methods throw `ArchiveError`. */
export interface Store {
  /** The store's location, as the user gave it. */
  readonly name: string;
  /**
   * Lists the objects below a folder, such as `logs/`, in no particular order. A page has at most `pageObjectsMax`
   * objects. The caller may remove objects between pages.
   */
  scan(folder: string): AsyncIterable<readonly Listed[]>;
  /** All pages of `scan`. */
  list(folder: string): Promise<Listed[]>;
  /** Undefined if there is no such object. @throws {UnreadableError} */
  get(key: string): Promise<Uint8Array | undefined>;
  /** An object's size in bytes. Undefined if there is no such object. */
  sizeOf(key: string): Promise<number | undefined>;
  /** Durable when it resolves, and `bytes` may be reused then. If it is interrupted, the object is complete or absent. */
  put(key: string, bytes: Uint8Array): Promise<void>;
  remove(key: string): Promise<void>;
}

export interface OpenStore extends Store {
  /** Rejects running and later calls at once. A write or removal that was running may still take effect. */
  close(): void;
}

export interface StoreOptions {
  /** A node shares its threads with the journal, and retries by itself. A command has a user, who can run it again. */
  readonly usedBy: "command" | "node";
  /** Receives a message for the user while the store is slow, or credentials can't be refreshed. */
  readonly notify?: (message: string) => void;
  /** The source of the address and the key pair. Default: `process.env`, which profiles and roles always follow. */
  readonly environment?: NodeJS.ProcessEnv;
  /** Overrides the limits that `usedBy` implies. */
  readonly limits?: Partial<StoreLimits>;
}

export interface Listed {
  readonly key: string;
  readonly bytes: number;
  /** When it was written, by the store's clock. */
  readonly modifiedMs: number;
  /** Its storage class can be read only after a restore by the bucket's provider, and then only for some days. */
  readonly isCold?: boolean;
}

export const pageObjectsMax = 1_000;

/** Ends the hint of an error that may pass. */
export function thenRetry(usedBy: StoreOptions["usedBy"]): string {
  return usedBy === "command" ? ", then run the command again" : "";
}

export async function joinPages(pages: AsyncIterable<readonly Listed[]>): Promise<Listed[]> {
  const listed: Listed[] = [];
  for await (const page of pages) listed.push(...page);
  return listed;
}

/** Whether an object was left by an interrupted write. */
export function isDraft(key: string): boolean {
  return /\/draft-[0-9a-f-]{36}$/.test(key);
}
