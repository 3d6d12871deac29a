/**
 * The program of examples/go, for tests that signal it or start it often.
 * @module
 */
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { promisify } from "node:util";
import { root } from "../../support/doc-pages.ts";
import { needs, type Skip } from "../../support/skip.ts";
import { needsPrograms } from "../../support/tools.ts";
import { downloads } from "../../tools/downloads.ts";

export const needsGo: Skip = { ...needs(downloads.goExample), ...needsPrograms("go") };
export const goVariables = { GOMODCACHE: downloads.goExample.path("modules"), GOPROXY: "off" };

/** Builds in a copy, because another test may be generating code in the checkout. Returns the program's path. */
export async function buildGoExample(): Promise<string> {
  // It must outlast the hook that builds it.
  const copy = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-go-"));
  process.once("exit", () => fs.rmSync(copy, { recursive: true, force: true }));
  const cwd = path.join(copy, "examples/go");
  const filter = (source: string) => path.basename(source) !== "gen";
  for (const part of ["proto", "examples/go"])
    fs.cpSync(path.join(root, part), path.join(copy, part), { recursive: true, filter });
  const options = { cwd, env: { ...process.env, ...goVariables } };
  await promisify(execFile)(path.join(root, "node_modules/.bin/buf"), ["generate"], options);
  await promisify(execFile)("go", ["build", "-o", "example", "."], options);
  return path.join(cwd, "example");
}
