/**
 * The Markdown pages of the repository, and the code in them.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";

export const root: string = fileURLToPath(new URL("../..", import.meta.url));

/** Paths from the root. The changelog is left out: it describes earlier versions too. */
export const pages: readonly string[] = [
  "README.md",
  "CONTRIBUTING.md",
  "SECURITY.md",
  "bench/README.md",
  "deploy/README.md",
  "examples/README.md",
  "deploy/helm/README.md",
  "test/README.md",
  "test/sim/README.md",
  ...fs
    .readdirSync(path.join(root, "docs"), { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".md"))
    .map((name) => `docs/${name}`),
];

const fencedBlock = /^ *```(.*)\n([\s\S]*?)^ *```$/gm;

export function read(file: string): string {
  return fs.readFileSync(path.join(root, file), "utf8");
}

/** A page without its fenced blocks. */
export function proseOf(page: string): string {
  return read(page).replace(fencedBlock, "");
}

/** The inline code of a page, each span on one line. */
export function spansOf(page: string): string[] {
  return [...proseOf(page).matchAll(/`([^`]+)`/g)].map(([, span = ""]) => span.replace(/\s+/g, " "));
}

/** The commands in a page's shell, console and indented blocks. Continued lines are joined, and comments removed. */
export function commandLinesOf(page: string): string[] {
  const linesOf = (block: string) => block.replace(/\\\n */g, "").split("\n");
  const fenced = [...read(page).matchAll(fencedBlock)].flatMap(([, language, block = ""]) => {
    if (language === "console") return linesOf(block).filter((line) => line.startsWith("$ "));
    return language === "sh" ? linesOf(block) : [];
  });
  const indented = linesOf(proseOf(page)).filter((line) => line.startsWith("    "));
  // Indented blocks have comments without "#", in a column of their own.
  return [...fenced, ...indented].map((line) => line.trim().replace(/^\$ | +# .*| {2,}.*/g, ""));
}

/** The anchors that GitHub derives from the headings. */
export function anchorsOf(page: string): string[] {
  return [...proseOf(page).matchAll(/^#+ (.*)$/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replace(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );
}
