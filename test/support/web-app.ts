/**
 * A web application's folder, with the client library as `npm install` would install it.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { temporaryFolder } from "./data-folder.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));

/** Creates a folder in which `tailrace/client` can be imported. */
export function createWebApp(): string {
  const folder = temporaryFolder();
  const installed = path.join(folder, "node_modules", "tailrace");
  // The same as `npm run build`, without the types.
  for (const layer of ["base", "model", "access", "wire", "host", "http", "client"]) {
    fs.cpSync(path.join(root, "src", layer), path.join(installed, "src", layer), { recursive: true });
  }
  execFileSync("node", [path.join(root, "scripts/descriptors.mjs"), path.join(installed, "src/wire/gen")]);
  const manifest = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
  for (const [name, entry] of Object.entries<{ default: string }>(manifest.exports)) {
    manifest.exports[name] = entry.default.replace(/^\.\/dist\/(.*)\.js$/, "./src/$1.ts");
  }
  fs.writeFileSync(path.join(installed, "package.json"), JSON.stringify(manifest));
  fs.symlinkSync(path.join(root, "node_modules"), path.join(installed, "node_modules"));
  fs.symlinkSync(path.join(root, "node_modules", ".bin"), path.join(folder, "node_modules", ".bin"));
  return folder;
}

/** Adds packages that the project in `from` has installed. */
export function linkPackages(folder: string, names: readonly string[], from = root): void {
  for (const name of names)
    fs.symlinkSync(path.join(from, "node_modules", name), path.join(folder, "node_modules", name));
}

/** Bundles the code of a page in the application's folder. Returns the script. */
export function bundlePage(folder: string, code: string): string {
  fs.writeFileSync(path.join(folder, "page.ts"), code);
  const args = ["build", "page.ts", "--target=browser", "--minify", "--outfile=page.js"];
  execFileSync(path.join(root, "node_modules/.bin/bun"), args, { cwd: folder });
  return fs.readFileSync(path.join(folder, "page.js"), "utf8");
}
