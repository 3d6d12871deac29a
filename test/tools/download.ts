/**
 * Programs and packages that `npm run test:tools` puts into the user's cache. Tests only use them.
 * @module
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";

export const cacheFolder = path.join(
  process.env["XDG_CACHE_HOME"] || path.join(os.homedir(), ".cache"),
  "tailrace-tests",
);

/** Enough to compile the OpenTelemetry Collector on one core. */
const installMaxMs = 30 * 60_000;

export interface Recipe {
  /** The contents, in words. */
  readonly what: string;
  /** The commands that `script` runs. */
  readonly needs: readonly string[];
  /** The text of the files that `script` finds in the folder, by name. */
  readonly files?: Readonly<Record<string, string>>;
  /** Shell commands that fill the current folder. */
  readonly script: string;
}

export class Download {
  readonly recipe: Recipe;
  /** Its name includes a digest of the recipe, so checkouts that need different versions can share the cache. */
  readonly folder: string;

  constructor(name: string, recipe: Recipe) {
    const digest = createHash("sha256").update(JSON.stringify([recipe.files, recipe.script]));
    this.recipe = recipe;
    this.folder = path.join(cacheFolder, `${name}-${digest.digest("hex").slice(0, 12)}`);
  }

  get isInstalled(): boolean {
    return fs.existsSync(this.path("installed"));
  }

  /** The reason for skipping a test while this is not installed. */
  get hint(): string {
    return `"npm run test:tools" has not installed ${this.recipe.what}`;
  }

  path(name: string): string {
    return path.join(this.folder, name);
  }

  /** @throws {Error} with the output of the script. */
  async install(): Promise<void> {
    if (this.isInstalled) return;
    const { what, files = {}, script } = this.recipe;
    fs.rmSync(this.folder, { recursive: true, force: true });
    fs.mkdirSync(this.folder, { recursive: true });
    for (const [name, text] of Object.entries(files)) fs.writeFileSync(this.path(name), text);
    await runInstaller({ what, script, cwd: this.folder });
    fs.writeFileSync(this.path("installed"), "");
  }
}

/** @throws {Error} with the output of the script. */
export function runInstaller({
  what,
  script,
  cwd,
}: Pick<Recipe, "what" | "script"> & { readonly cwd: string }): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = execFile("sh", ["-ec", script], { cwd, timeout: installMaxMs }, (error, stdout, stderr) => {
      if (error === null) resolve();
      else reject(new Error(`Cannot install ${what}: ${(stdout + stderr).trim() || error.message}`));
    });
    child.stdin?.end();
  });
}
