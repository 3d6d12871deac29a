/**
 * A marker is a comment that names the rule which the statement below it enforces:
 *
 *     // rule commit-own-term: a later leader may still replace entries of earlier terms
 *     if (end <= log.commit || log.termAt(end - 1) !== g.term) return;
 *
 * The statement begins at the first line below the comment, and includes the more deeply indented lines after it, and
 * their closing brackets. Mutants replace that statement.
 * @module
 */
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

/** A marked statement. */
export interface Marker {
  readonly rule: string;
  readonly path: string;
  /** Number of the comment's line. */
  readonly line: number;
  /** Index of the statement's first line. */
  readonly begin: number;
  /** Index of the first line after the statement. */
  readonly end: number;
}

/** Finds all markers in the source files below a folder. Tests have none. */
export async function findMarkers(folder: string): Promise<Marker[]> {
  const names = await readdir(folder, { recursive: true });
  const paths = names
    .filter((name) => name.endsWith(".ts") && !name.endsWith(".test.ts"))
    .map((name) => join(folder, name));
  const found = await Promise.all(paths.map(async (path) => markersIn(path, await readFile(path, "utf8"))));
  return found.flat();
}

/** @throws {SyntaxError} if a marker's name is not in kebab-case, or there is no statement below. */
export function markersIn(path: string, source: string): Marker[] {
  if (!source.includes("// rule ")) return [];
  const lines = source.split("\n");
  return lines.flatMap((line, i) => {
    const [, name] = /^\s*\/\/ rule (.*)/.exec(line) ?? [];
    if (name === undefined) return [];
    const [, rule] = /^([a-z0-9]+(?:-[a-z0-9]+)*)(?:$|: )/.exec(name) ?? [];
    if (rule === undefined)
      throw new SyntaxError(`${path}:${i + 1}: write "// rule some-name" or "// rule some-name: why"`);
    let begin = i + 1;
    while (/^\s*\/\//.test(lines[begin] ?? "")) begin++;
    if (/^\s*([)\]}]|$)/.test(lines[begin] ?? "")) throw new SyntaxError(`${path}:${i + 1}: no statement follows`);
    return [{ rule, path, line: i + 1, begin, end: endOfStatement(lines, begin) }];
  });
}

function endOfStatement(lines: readonly string[], begin: number): number {
  const indentation = indentationOf(lines[begin] ?? "");
  let end = begin + 1;
  for (let i = end; i < lines.length; i++) {
    const line = lines[i] ?? "";
    if (/^\s*(\/\/|$)/.test(line)) continue;
    const isWithin = indentationOf(line) > indentation;
    const isContinued = indentationOf(line) === indentation && /^\s*([)\]}]|else\b)/.test(line);
    if (!isWithin && !isContinued) break;
    end = i + 1;
  }
  return end;
}

function indentationOf(line: string): number {
  return line.length - line.trimStart().length;
}
