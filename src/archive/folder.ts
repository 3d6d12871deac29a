/**
 * A store in a folder, which may be on a network volume.
 * @module
 */
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf } from "../host/system-errors.ts";
import { isBadMedium } from "../model/disk-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { joinPages, type Listed, type OpenStore, pageObjectsMax, type StoreOptions } from "./store.ts";
import { UnreadableError } from "./unreadable-error.ts";

/** Besides a bad medium: something else is at the file's path, or the file is not accessible. */
const singleFileCodes = ["EISDIR", "ENOTDIR", "ELOOP", "EACCES", "EPERM"];

const writeTriesMax = 5;
/** How many entries of a folder are examined concurrently. A store has a folder for each stream. */
const entriesAtOnce = 64;

export class Folder implements OpenStore {
  readonly name: string;
  readonly #root: string;
  readonly #usedBy: StoreOptions["usedBy"];

  constructor(name: string, { usedBy }: StoreOptions) {
    this.name = name;
    this.#root = path.resolve(name);
    this.#usedBy = usedBy;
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
    return this.#attempt("read", key, (file) => fs.readFile(file).catch(ifMissing));
  }

  sizeOf(key: string): Promise<number | undefined> {
    return this.#attempt("read", key, async (file) => {
      const entry = await fs.stat(file).catch(ifMissing);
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
          if (codeOf(error) !== "ENOENT" || tries === writeTriesMax) throw error;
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

  close(): void {}

  /** Reads each folder by itself: a recursive `readdir` fails as a whole if another process removes one of them. */
  async *#filesBelow(folder: string): AsyncIterable<Listed[]> {
    const names = (await this.#attempt("list", folder, (at) => fs.readdir(at).catch(ifMissing))) ?? [];
    for (let from = 0; from < names.length; from += entriesAtOnce) {
      const keys = names.slice(from, from + entriesAtOnce).map((name) => folder + name);
      const entries = await Promise.all(keys.map((key) => this.#attempt("list", key, statOf)));
      const files: Listed[] = [];
      for (const [i, key] of keys.entries()) {
        const entry = entries[i];
        if (entry?.isDirectory()) yield* this.#filesBelow(`${key}/`);
        else if (entry?.isFile()) files.push({ key, bytes: entry.size, modifiedMs: entry.mtimeMs });
      }
      yield files;
    }
  }

  async #attempt<T>(verb: string, key: string, work: (file: string) => Promise<T>): Promise<T> {
    const file = path.join(this.#root, key);
    try {
      return await work(file);
    } catch (error) {
      const code = codeOf(error) ?? String(error);
      const message = `Cannot ${verb} ${file}: ${code}. ${this.#hintFor(code)}, then run the command again.`;
      const isSingleFile = isBadMedium(code) || singleFileCodes.includes(code);
      throw isSingleFile ? new UnreadableError(message, code) : new ArchiveError(message);
    }
  }

  #hintFor(code: string): string {
    if (code === "ENOSPC") return "Free some space";
    if (code === "EISDIR") return "Remove the folder that has this file's name";
    return `Check that ${this.#root} is a folder that you can access`;
  }
}

function statOf(file: string) {
  return fs.stat(file).catch((error: unknown) => {
    // A loop of links leads to no file, like a dangling link.
    return codeOf(error) === "ELOOP" ? undefined : ifMissing(error);
  });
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
