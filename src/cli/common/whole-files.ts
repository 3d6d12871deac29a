/**
 * Writes small files that other processes may read at any time. Each file is replaced atomically, and is durable when
 * the call returns.
 * @module
 */
import { randomBytes } from "node:crypto";
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { codeOf, diskFailure } from "../../host/system-errors.ts";
import { CommandError } from "./exit.ts";

export interface WholeFile {
  readonly path: string;
  readonly text: string | Uint8Array;
  /** Permissions, set when the file is created. */
  readonly mode: number;
}

/**
 * Creates files and their folders, and never overwrites a file. After a failure, the files created so far are removed.
 */
export async function createFiles(files: readonly WholeFile[]): Promise<void> {
  const created: string[] = [];
  try {
    for (const file of files) {
      await fs.mkdir(path.dirname(file.path), { recursive: true }).catch((error) => {
        throw cannot("create the folder", path.dirname(file.path), error);
      });
      // Reserve the name with an empty file, so that one of two concurrent commands fails.
      await writeNew(file.path, "", file.mode);
      created.push(file.path);
      await replaceFiles([file]);
    }
  } catch (error) {
    await discard(created);
    throw error;
  }
}

/** Writes all files under temporary names, then renames them in order. Missing files are created. */
export async function replaceFiles(files: readonly WholeFile[]): Promise<void> {
  const written: { readonly from: string; readonly to: string }[] = [];
  try {
    for (const file of files) {
      // If the path is a symbolic link, keep the link and replace its target.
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
    await discard(written.map(({ from }) => from));
    throw error;
  }
  for (const folder of new Set(written.map(({ to }) => path.dirname(to)))) await syncFolder(folder);
}

/** Never rejects: on a read-only file system, even the removal of a missing file fails, and would hide the first error. */
async function discard(files: readonly string[]): Promise<void> {
  await Promise.allSettled(files.map((file) => fs.rm(file)));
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

/**
 * The owner for the replacement file. When running as root, keep the existing owner, so that a node that runs as
 * another user can still read the file.
 */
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
  const hint =
    codeOf(error) === "EEXIST" ? "Nothing was overwritten" : "Check the path, its permissions and free space";
  return new CommandError(`${diskFailure(`cannot ${what}`, file, error).message}. ${hint}.`);
}
