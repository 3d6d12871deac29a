/**
 * Runs the commands in a page of documentation. A line that starts with "$ " is a command, and the following lines are
 * its output. "…" matches any text within a line, or any lines if it stands alone.
 * @module
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { stripVTControlCharacters } from "node:util";

export interface Step {
  readonly command: string;
  readonly expected: readonly string[];
}

/**
 * Runs a command and compares its output with the page's.
 * @param adapted The command as it is run, with the addresses of the test.
 */
export async function check(
  { command, expected }: Step,
  adapted: string,
  env: NodeJS.ProcessEnv,
  cwd: string,
): Promise<void> {
  const output = await run(adapted, env, cwd);
  const comparison = `${command}\n${output.join("\n")}\n--- the page has\n${expected.join("\n")}`;
  assert.ok(matches(output, expected), comparison);
}

export function chapterOf(page: string, title: string): string {
  const [, rest = ""] = page.split(`\n## ${title}\n`);
  return rest.split("\n## ", 1)[0] ?? "";
}

/** The steps of all console blocks of a chapter, in order. */
export function stepsIn(page: string, chapter: string): Step[] {
  return stepsOf(chapterOf(page, chapter));
}

export function stepsOf(text: string): Step[] {
  const steps: { command: string; expected: string[] }[] = [];
  for (const [, block = ""] of text.matchAll(/```console\n(.*?)```/gs)) {
    for (const line of block.trimEnd().split("\n")) {
      if (line.startsWith("$ ")) steps.push({ command: line.slice(2), expected: [] });
      else steps.at(-1)?.expected.push(line);
    }
  }
  return steps;
}

/** Runs a command as a user would, and returns the lines that it printed, including errors. */
export function run(command: string, env: NodeJS.ProcessEnv, cwd: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    // npm 12 prints a notice for each program that it runs.
    const shell = spawn("bash", ["-c", `exec 2>&1; ${command}`], {
      cwd,
      env: { ...env, npm_config_loglevel: "error" },
    });
    const chunks: Buffer[] = [];
    shell.stdout.on("data", (chunk: Buffer) => chunks.push(chunk));
    shell.on("error", reject);
    shell.on("close", () => {
      const text = stripVTControlCharacters(Buffer.concat(chunks).toString()).trimEnd();
      resolve(text === "" ? [] : text.split("\n"));
    });
  });
}

function matches(output: readonly string[], expected: readonly string[]): boolean {
  const [first, ...rest] = expected;
  if (first === undefined) return output.length === 0;
  if (first === "…") return output.some((_, i) => matches(output.slice(i), rest)) || matches([], rest);
  const [line, ...more] = output;
  return line !== undefined && lineMatches(line, first) && matches(more, rest);
}

function lineMatches(line: string, pattern: string): boolean {
  const parts = pattern.split("…").map((part) => part.replace(/[.*+?^${}()|[\]\\]/g, "\\$&"));
  return new RegExp(`^${parts.join(".*")}$`).test(line);
}
