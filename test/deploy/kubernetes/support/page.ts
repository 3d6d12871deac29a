/**
 * The commands of docs/reference/kubernetes.md, for the tests that run them.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { present } from "../../../../src/base/assert.ts";
import type { Kubernetes } from "./kubernetes.ts";

export const page: string = fs.readFileSync(
  new URL("../../../../docs/reference/kubernetes.md", import.meta.url),
  "utf8",
);

/** The lines of its shell blocks. Continued lines are joined. */
export const commands: readonly string[] = [...page.matchAll(/^ *```sh\n(.*?)^ *```$/gms)]
  .flatMap(([, block = ""]) => block.replace(/\\\n */g, "").split("\n"))
  .map((line) => line.trim());

export function commandWith(text: string): string {
  const found = commands.find((line) => line.includes(text));
  return present(found, `docs/reference/kubernetes.md has a command with "${text}"`);
}

/**
 * Runs the commands that make certificates, and puts these into secrets as the page's `kubectl create secret` would.
 */
export function createSecrets({ folder, bin, secrets }: Kubernetes): void {
  const env = { ...process.env, PATH: `${bin}:${process.env["PATH"]}` };
  execFileSync("sh", ["-ec", commandWith("tailrace certs init")], { cwd: folder, env, stdio: "pipe" });
  for (const name of ["tailrace-certs", "tailrace-admin"]) {
    const files = [...commandWith(`create secret generic ${name} `).matchAll(/--from-file=(?:(\S+)=)?(\S+)/g)];
    const read = (file: string) => fs.readFileSync(path.join(folder, file), "utf8");
    secrets.set(name, Object.fromEntries(files.map(([, key, file = ""]) => [key ?? path.basename(file), read(file)])));
  }
}
