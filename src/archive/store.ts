/**
 * Where backups are kept: a folder, or a bucket.
 * @module
 */
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf } from "../host/system-errors.ts";
import { isBadMedium } from "../model/disk-errors.ts";
import { ArchiveError } from "./archive-error.ts";
import { UnreadableError } from "./unreadable-error.ts";

/** Objects by key, such as `backups/NAME.json`. All methods throw `ArchiveError`. */
export interface Store {
  /** The store's location, as the user gave it. */
  readonly name: string;
  /** Lists the objects below a folder, such as `logs/`. */
  list(folder: string): Promise<Listed[]>;
  /** Undefined if there is no such object. @throws {UnreadableError} */
  get(key: string): Promise<Uint8Array | undefined>;
  /** Durable when it resolves. If it is interrupted, the object is complete or absent. */
  put(key: string, bytes: Uint8Array): Promise<void>;
  remove(key: string): Promise<void>;
}

export interface Listed {
  readonly key: string;
  readonly bytes: number;
  /** When it was written, by the store's clock. */
  readonly modifiedMs: number;
}

/** Besides a bad medium: something else is at the file's path, or the file is not accessible. */
const singleFileCodes = ["EISDIR", "ENOTDIR", "ELOOP", "EACCES", "EPERM"];

const writeTriesMax = 5;
/** How many entries of a folder are examined concurrently. A store has a folder for each stream. */
const entriesAtOnce = 64;

/** Whether an object was left by an interrupted write. */
export function isDraft(key: string): boolean {
  return /\/draft-[0-9a-f-]{36}$/.test(key);
}

export class Folder implements Store {
  readonly name: string;
  readonly #root: string;

  constructor(name: string) {
    this.name = name;
    this.#root = path.resolve(name);
  }

  list(folder: string): Promise<Listed[]> {
    return this.#attempt("list", folder, (at) => filesBelow(at, folder));
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#attempt("read", key, (file) => fs.readFile(file).catch(ifMissing));
  }

  put(key: string, bytes: Uint8Array): Promise<void> {
    return this.#attempt("write", key, async (file) => {
      for (let tries = 1; ; tries++) {
        try {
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
      await fs.rmdir(path.dirname(file)).catch(() => {});
    });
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

/** Reads each folder by itself: a recursive `readdir` fails as a whole if another process removes one of them. */
async function filesBelow(folder: string, prefix: string): Promise<Listed[]> {
  const filesAt = async (name: string): Promise<Listed[]> => {
    const entry = await fs.stat(path.join(folder, name)).catch((error: unknown) => {
      // A loop of links leads to no file, like a dangling link.
      if (codeOf(error) !== "ELOOP") ifMissing(error);
    });
    if (entry?.isDirectory()) return await filesBelow(path.join(folder, name), `${prefix}${name}/`);
    return entry?.isFile() ? [{ key: prefix + name, bytes: entry.size, modifiedMs: entry.mtimeMs }] : [];
  };
  const names = (await fs.readdir(folder).catch(ifMissing)) ?? [];
  const listed: Listed[][] = [];
  for (let at = 0; at < names.length; at += entriesAtOnce)
    listed.push(...(await Promise.all(names.slice(at, at + entriesAtOnce).map(filesAt))));
  return listed.flat();
}

async function writeDurably(file: string, bytes: Uint8Array): Promise<void> {
  const folder = path.dirname(file);
  // Make the folder private: a backup contains all records, regardless of the access policy.
  const made = await fs.mkdir(folder, { recursive: true, mode: 0o700 });
  const draft = path.join(folder, `draft-${crypto.randomUUID()}`);
  await fs.writeFile(draft, bytes, { mode: 0o600 });
  await sync(draft);
  await fs.rename(draft, file).catch(async (error: unknown) => {
    if (codeOf(error) !== "EISDIR") throw error;
    // Replace a folder of the same name only if it is empty.
    await fs.rmdir(file).catch(() => Promise.reject(error));
    await fs.rename(draft, file);
  });
  const top = made === undefined ? folder : path.dirname(made);
  for (let each = folder; each.length >= top.length; each = path.dirname(each)) {
    await sync(each);
    if (each === path.dirname(each)) break;
  }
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
