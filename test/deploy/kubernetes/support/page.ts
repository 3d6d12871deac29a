/**
 * The commands of docs/reference/kubernetes.md, for the tests that run them.
 * @module
 */
import * as fs from "node:fs";
import { present } from "../../../../src/base/assert.ts";

export const page: string = fs.readFileSync(
  new URL("../../../../docs/reference/kubernetes.md", import.meta.url),
  "utf8",
);

/** The lines of each shell block. Continued lines are joined. */
const blocks = [...page.matchAll(/^ *```sh\n(.*?)^ *```$/gms)].map(([, block = ""]) =>
  block
    .replace(/\\\n */g, "")
    .trim()
    .split(/\n */),
);

export const commands: readonly string[] = blocks.flat();

export function commandWith(text: string): string {
  const found = commands.find((line) => line.includes(text));
  return present(found, `docs/reference/kubernetes.md has a command with "${text}"`);
}

/** The first shell block that contains the text, as a script. */
export function blockWith(text: string): string {
  const found = blocks.map((lines) => lines.join("\n")).find((block) => block.includes(text));
  return present(found, `docs/reference/kubernetes.md has a block with "${text}"`);
}
