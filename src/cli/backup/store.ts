/**
 * Where backups are kept: a folder, or a bucket.
 * @module
 */
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf } from "../../host/system-errors.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { Bucket } from "./bucket.ts";

/** Objects by key, such as `backups/NAME.json`. All methods throw `CommandError`. */
export interface Store {
  /** The store's location, as the user gave it. */
  readonly name: string;
  /** Lists the objects below a folder, such as `logs/`. */
  list(folder: string): Promise<Listed[]>;
  /** Undefined if there is no such object. */
  get(key: string): Promise<Uint8Array | undefined>;
  /** Durable when it resolves. If it is interrupted, the object is complete or absent. */
  put(key: string, bytes: Uint8Array<ArrayBuffer>): Promise<void>;
  remove(key: string): Promise<void>;
}

export interface Listed {
  readonly key: string;
  readonly bytes: number;
}

/** @param place A path, or `s3://BUCKET/PREFIX`. */
export function openStore(place: string): Store {
  if (place.startsWith("s3://")) return new Bucket(place, process.env);
  // Reject other URL schemes, so that a mistyped bucket URL is not taken for a local folder.
  if (!/^[a-z][a-z0-9]*:/i.test(place)) return new Folder(place);
  const hint =
    "Give a folder or s3://BUCKET/PREFIX. If the folder's name contains a colon, put ./ before it. For an S3-compatible server, set AWS_ENDPOINT_URL to its address.";
  throw new CommandError(`Cannot keep backups at ${place}. ${hint}`, exitCodes.usage);
}

/** Whether an object was left by an interrupted write. */
export function isDraft(key: string): boolean {
  return /\/draft-[0-9a-f-]{36}$/.test(key);
}

class Folder implements Store {
  readonly name: string;
  readonly #root: string;

  constructor(name: string) {
    this.name = name;
    this.#root = path.resolve(name);
  }

  list(folder: string): Promise<Listed[]> {
    return this.#attempt("list", folder, async (at) => {
      const listed: Listed[] = [];
      for (const name of (await fs.readdir(at, { recursive: true }).catch(ifMissing)) ?? []) {
        const entry = await fs.stat(path.join(at, name)).catch(ifMissing);
        if (entry?.isFile()) listed.push({ key: folder + name.replaceAll(path.sep, "/"), bytes: entry.size });
      }
      return listed;
    });
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#attempt("read", key, (file) => fs.readFile(file).catch(ifMissing));
  }

  put(key: string, bytes: Uint8Array): Promise<void> {
    return this.#attempt("write", key, async (file) => {
      const folder = path.dirname(file);
      // Make the folder private: a backup contains all records, regardless of the access policy.
      const made = await fs.mkdir(folder, { recursive: true, mode: 0o700 });
      const draft = path.join(folder, `draft-${crypto.randomUUID()}`);
      await fs.writeFile(draft, bytes, { mode: 0o600 });
      await sync(draft);
      await fs.rename(draft, file);
      const top = made === undefined ? folder : path.dirname(made);
      for (let each = folder; each.length >= top.length; each = path.dirname(each)) {
        await sync(each);
        if (each === path.dirname(each)) break;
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
      const code = codeOf(error);
      const hint = code === "ENOSPC" ? "Free some space" : `Check that ${this.#root} is a folder that you can access`;
      throw new CommandError(`Cannot ${verb} ${file}: ${code ?? error}. ${hint}, then run the command again.`);
    }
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
