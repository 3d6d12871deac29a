/**
 * Keeps secrets out of the user's repository.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { createFiles } from "./whole-files.ts";

/** Writes a `.gitignore` beside a secret, unless there is one. It also covers keys and tokens that are added later. */
export async function ignoreInGit(secretFile: string): Promise<void> {
  const file = path.join(path.dirname(secretFile), ".gitignore");
  if (fs.existsSync(file)) return;
  const name = path.basename(secretFile).replace(/[\\*?[ ]/g, "\\$&");
  await createFiles([{ path: file, text: `/${name}\n/*.key\n/*.token\n`, mode: 0o644 }]);
}
