/**
 * Small files that others read at any time: each is replaced whole, and durable when a call returns.
 * @module
 */
import { randomBytes } from "node:crypto";
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf, diskFailure } from "../host/system-errors.ts";
import { CommandError } from "./exit.ts";

export interface WholeFile {
  readonly path: string;
  readonly text: string | Uint8Array;
  /** Permissions, which the file has from its first moment on. */
  readonly mode: number;
}

/** Creates files and their folders, and overwrites none. If one can't be written, those before it are removed again. */
export async function createFiles(files: readonly WholeFile[]): Promise<void> {
  const created: string[] = [];
  try {
    for (const file of files) {
      await fs.mkdir(path.dirname(file.path), { recursive: true }).catch((error) => {
        throw cannot("create the folder", path.dirname(file.path), error);
      });
      // An empty file claims the name: of two commands that run at once, one fails.
      await writeNew(file.path, "", file.mode);
      created.push(file.path);
      await replaceFiles([file]);
    }
  } catch (error) {
    await Promise.all(created.map((file) => fs.rm(file, { force: true })));
    throw error;
  }
}

/** Replaces files in their order, after all of them have been written beside the old ones. Missing ones are created. */
export async function replaceFiles(files: readonly WholeFile[]): Promise<void> {
  const written: { readonly from: string; readonly to: string }[] = [];
  try {
    for (const file of files) {
      // A link stays, and the file that it leads to is replaced.
      const to = await fs.realpath(file.path).catch(() => file.path);
      const from = `${to}.${randomBytes(4).toString("hex")}.tmp`;
      written.push({ from, to });
      await writeNew(from, file.text, file.mode, await ownerOf(to));
    }
    for (const { from, to } of written) {
      await fs.rename(from, to).catch((error) => {
        throw cannot("replace", to, error);
      });
    }
  } catch (error) {
    await Promise.all(written.map(({ from }) => fs.rm(from, { force: true })));
    throw error;
  }
  for (const folder of new Set(written.map(({ to }) => path.dirname(to)))) await syncFolder(folder);
}

interface Owner {
  readonly uid: number;
  readonly gid: number;
}

async function writeNew(file: string, text: WholeFile["text"], mode: number, owner?: Owner): Promise<void> {
  try {
    const handle = await fs.open(file, "wx", mode);
    try {
      if (owner !== undefined) await handle.chown(owner.uid, owner.gid);
      await handle.writeFile(text);
      await handle.sync();
    } finally {
      await handle.close();
    }
  } catch (error) {
    throw cannot("write", file, error);
  }
}

/** The owner that root must keep, so that a node of another user can still read the file. */
async function ownerOf(file: string): Promise<Owner | undefined> {
  if (process.getuid?.() !== 0) return undefined;
  return fs.stat(file).catch(() => undefined);
}

async function syncFolder(folder: string): Promise<void> {
  const handle = await fs.open(folder, "r");
  try {
    await handle.sync();
  } catch (error) {
    throw cannot("sync the folder", folder, error);
  } finally {
    await handle.close();
  }
}

function cannot(what: string, file: string, error: unknown): CommandError {
  const todo =
    codeOf(error) === "EEXIST" ? "Nothing was overwritten" : "Check the path, its permissions and free space";
  return new CommandError(`${diskFailure(`cannot ${what}`, file, error).message}. ${todo}.`);
}
