/**
 * Keeps secrets out of the user's repository.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { notice } from "./notice.ts";
import { createFiles } from "./whole-files.ts";

/** Writes a `.gitignore` beside a secret, unless there is one. It also covers keys and tokens that are added later. */
export async function ignoreInGit(secretFile: string): Promise<void> {
  const file = path.join(path.dirname(secretFile), ".gitignore");
  const name = path.basename(secretFile).replace(/[\\*?[ ]/g, "\\$&");
  if (!fs.existsSync(file))
    return await createFiles([{ path: file, text: `/${name}\n/*.key\n/*.token\n`, mode: 0o644 }]);
  const patterns = fs
    .readFileSync(file, "utf8")
    .split("\n")
    .map((line) => line.trim().replace(/^\//, ""));
  if (![name, "*", `*${path.extname(name)}`].some((pattern) => patterns.includes(pattern)))
    notice(`${secretFile} is secret. Check that git ignores it.`);
}
