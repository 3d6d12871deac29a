/**
 * A store in a folder, which may be on a network volume.
 * - A node makes one call at a time. A call to a stuck mount blocks a thread of the pool that also syncs the journal.
 * - A node never creates the folder itself. If the volume is not mounted, no other node could read what it writes.
 * @module
 */
import type { Dir, Stats } from "node:fs";
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf } from "../host/system-errors.ts";
import { isBadMedium } from "../model/disk-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { AbandonedError, BlockingCalls } from "./blocking-calls.ts";
import { joinPages, type Listed, type OpenStore, pageObjectsMax, type StoreOptions, thenRetry } from "./store.ts";
import { defaultLimits } from "./store-limits.ts";
import { tooLarge, UnreadableError } from "./unreadable-error.ts";

/** Besides a bad medium: something else is at the file's path, or the file is not accessible. */
const singleFileCodes = ["EISDIR", "ENOTDIR", "ELOOP", "EACCES", "EPERM"];

const writeTriesMax = 5;
/** How many entries of a folder are examined concurrently. A store has a folder for each stream. */
const entriesAtOnce = 64;

export class Folder implements OpenStore {
  readonly name: string;
  readonly #root: string;
  readonly #usedBy: StoreOptions["usedBy"];
  readonly #responseMaxBytes: number;
  readonly #calls: BlockingCalls;

  constructor(name: string, { usedBy, limits }: StoreOptions) {
    this.name = name;
    this.#root = path.resolve(name);
    this.#usedBy = usedBy;
    const { requestMaxMs, waitingCallsMax, responseMaxBytes } = { ...defaultLimits[usedBy], ...limits };
    this.#responseMaxBytes = responseMaxBytes;
    const runningMax = usedBy === "node" ? 1 : entriesAtOnce;
    this.#calls = new BlockingCalls({ runningMax, waitingMax: waitingCallsMax, callMaxMs: requestMaxMs });
  }

  async *scan(folder: string): AsyncIterable<readonly Listed[]> {
    const page: Listed[] = [];
    for await (const files of this.#filesBelow(folder)) {
      page.push(...files);
      if (page.length >= pageObjectsMax) yield page.splice(0, pageObjectsMax);
    }
    if (page.length > 0) yield page;
  }

  list(folder: string): Promise<Listed[]> {
    return joinPages(this.scan(folder));
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#attempt("read", key, (file) => readAtMost(file, this.#responseMaxBytes).catch(this.#ifMissing));
  }

  sizeOf(key: string): Promise<number | undefined> {
    return this.#attempt("read", key, async (file) => {
      const entry = await fs.stat(file).catch(this.#ifMissing);
      return entry?.isFile() ? entry.size : undefined;
    });
  }

  put(key: string, bytes: Uint8Array): Promise<void> {
    return this.#attempt("write", key, async (file) => {
      for (let tries = 1; ; tries++) {
        try {
          await makeFolder(path.dirname(file), this.#usedBy === "node" ? this.#root : undefined);
          return await writeDurably(file, bytes);
        } catch (error) {
          // Another process removes the file's folder if it finds it empty.
          await this.#ifMissing(error);
          if (tries === writeTriesMax) throw error;
        }
      }
    });
  }

  remove(key: string): Promise<void> {
    return this.#attempt("remove", key, async (file) => {
      await fs.rm(file, { force: true });
      // Remove the folder too if it is now empty, as happens for a deleted stream. If the folder is not empty, `rmdir`
      // fails harmlessly.
      if (path.dirname(file) !== this.#root) await fs.rmdir(path.dirname(file)).catch(() => {});
    });
  }

  close(): void {
    this.#calls.close();
  }

  /** Reads each folder by itself: a recursive listing fails as a whole if another process removes one of them. */
  async *#filesBelow(folder: string): AsyncIterable<Listed[]> {
    const handle = await this.#attempt("list", folder, (at) => fs.opendir(at).catch(this.#ifMissing));
    if (handle === undefined) return;
    try {
      for (let isAtEnd = false; !isAtEnd;) {
        const names = (await this.#attempt("list", folder, () => nextNames(handle).catch(this.#ifMissing))) ?? [];
        isAtEnd = names.length < entriesAtOnce;
        const keys = names.map((name) => folder + name);
        const entries = await Promise.all(keys.map((key) => this.#attempt("list", key, statOf)));
        const files: Listed[] = [];
        for (const [i, key] of keys.entries()) {
          const entry = entries[i];
          if (entry?.isDirectory()) yield* this.#filesBelow(`${key}/`);
          else if (entry?.isFile()) files.push({ key, bytes: entry.size, modifiedMs: entry.mtimeMs });
        }
        yield files;
      }
    } finally {
      // Don't wait: after a timeout, the handle may still be busy.
      handle.close().catch(() => {});
    }
  }

  /** Rethrows all errors but a missing file. For a node, a missing root is an outage, not the loss of its objects. */
  readonly #ifMissing = async (error: unknown): Promise<undefined> => {
    ifMissing(error);
    if (this.#usedBy === "command" || (await fs.stat(this.#root).catch(ifMissing))) return;
    const hint = "Mount its volume, or create the folder. A node never creates it";
    throw new ArchiveError({ why: `Cannot use ${this.#root}: there is no such folder`, hint }, "location");
  };

  async #attempt<T>(verb: string, key: string, work: (file: string) => Promise<T>): Promise<T> {
    const file = path.join(this.#root, key);
    try {
      return await this.#calls.run(() => work(file));
    } catch (error) {
      if (error instanceof ArchiveError) throw error;
      const code = error instanceof AbandonedError ? error.message : (codeOf(error) ?? String(error));
      const words = {
        why: `Cannot ${verb} ${file}: ${code}`,
        hint: `${this.#hintFor(code)}${thenRetry(this.#usedBy)}`,
      };
      const isSingleFile = isBadMedium(code) || singleFileCodes.includes(code);
      throw isSingleFile ? new UnreadableError(words, code) : new ArchiveError(words);
    }
  }

  #hintFor(code: string): string {
    if (code === "ENOSPC") return "Free some space";
    if (code === "EISDIR") return "Remove the folder that has this file's name";
    return `Check that ${this.#root} is a folder that you can access`;
  }
}

async function readAtMost(file: string, maxBytes: number): Promise<Uint8Array> {
  const { size } = await fs.stat(file);
  if (size <= maxBytes) return await fs.readFile(file);
  throw tooLarge(file, maxBytes);
}

/** Fewer than `entriesAtOnce` names only at the end of the folder. */
async function nextNames(folder: Dir): Promise<string[]> {
  const names: string[] = [];
  while (names.length < entriesAtOnce) {
    const entry = await folder.read();
    if (entry === null) break;
    names.push(entry.name);
  }
  return names;
}

function statOf(file: string): Promise<Stats | undefined> {
  // A loop of links leads to no file, like a dangling link.
  return fs.stat(file).catch((error: unknown) => (codeOf(error) === "ELOOP" ? undefined : ifMissing(error)));
}

/** Creates a folder and its missing parents, durably. Never creates `existing`. */
async function makeFolder(folder: string, existing: string | undefined): Promise<void> {
  if (folder === existing) return;
  try {
    // Make the folder private: a store contains all records, regardless of the access policy.
    await fs.mkdir(folder, { mode: 0o700 });
  } catch (error) {
    if (codeOf(error) === "EEXIST") return;
    if (codeOf(error) !== "ENOENT") throw error;
    await makeFolder(path.dirname(folder), existing);
    await fs.mkdir(folder, { mode: 0o700 }).catch((again: unknown) => {
      if (codeOf(again) !== "EEXIST") throw again;
    });
  }
  await sync(path.dirname(folder));
}

async function writeDurably(file: string, bytes: Uint8Array): Promise<void> {
  const folder = path.dirname(file);
  const draft = path.join(folder, `draft-${crypto.randomUUID()}`);
  try {
    await fs.writeFile(draft, bytes, { mode: 0o600 });
    await sync(draft);
    await fs.rename(draft, file).catch(async (error: unknown) => {
      if (codeOf(error) !== "EISDIR") throw error;
      // Replace a folder of the same name only if it is empty.
      await fs.rmdir(file).catch(() => Promise.reject(error));
      await fs.rename(draft, file);
    });
  } catch (error) {
    // A node retries for as long as the volume is full, and each try would leave a draft.
    await fs.unlink(draft).catch(() => {});
    throw error;
  }
  await sync(folder);
}

function ifMissing(error: unknown): undefined {
  if (codeOf(error) !== "ENOENT") throw error;
}

async function sync(file: string): Promise<void> {
  const handle = await fs.open(file, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}
