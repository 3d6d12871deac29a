/**
 * Parses scripts: a comment that says what the script shows, then blocks of commands, each with its output below
 * `----`.
 * @module
 */

/** A line with commands or a comment. */
export interface Line {
  readonly text: string;
  readonly commands: readonly string[];
}

/** Commands and their output. */
export interface Block {
  readonly lines: readonly Line[];
  readonly output: readonly string[];
}

export interface Script {
  /** The first sentence of its comment. */
  readonly title: string;
  readonly blocks: readonly Block[];
}

/** Parses a script. Empty lines separate its blocks. */
export function readScript(text: string): Script {
  const blocks = text
    .trim()
    .split(/\n\n+/)
    .map((block) => {
      const [commands = "", output = ""] = block.split(/^----$/m);
      return { lines: commands.trim().split("\n").map(readLine), output: output.trim().split("\n").filter(Boolean) };
    });
  const comment = blocks[0]?.lines
    .filter(({ text: line }) => line.startsWith("#"))
    .map(({ text: line }) => line.slice(2));
  const title = /^(?:\d+\. )?.*?[.:](?=\s|$)/.exec(comment?.join(" ") ?? "")?.[0].slice(0, -1);
  if (title === undefined) throw new Error("a script begins with a comment that says what it shows");
  return { title, blocks };
}

export function writeScript({ blocks }: Script): string {
  const texts = blocks.map(({ lines, output }) => {
    const commands = lines.map(({ text }) => text).join("\n");
    return output.length > 0 ? `${commands}\n----\n${output.join("\n")}` : commands;
  });
  return `${texts.join("\n\n")}\n`;
}

function readLine(text: string): Line {
  if (text.startsWith("#")) return { text, commands: [] };
  return { text, commands: text.split(";").map((command) => command.trim()) };
}

/** The words of a command, and its options (`name=value`). */
export interface Words {
  readonly words: readonly string[];
  readonly options: ReadonlyMap<string, string>;
}

export function parseCommand(command: string): Words {
  const words: string[] = [];
  const options = new Map<string, string>();
  for (const [word] of command.matchAll(/"[^"]*"|[^\s"]+/g)) {
    const [, name, value] = /^(\w+)=(.+)$/.exec(word) ?? [];
    if (name !== undefined && value !== undefined) options.set(name, value);
    else words.push(word);
  }
  return { words, options };
}

/** Parses `(1,2,3)`, or a single name. */
export function list(text = ""): string[] {
  return text
    .replace(/[()]/g, "")
    .split(",")
    .filter((name) => name !== "");
}

/** Parses a time such as `1500ms` or `2s`. */
export function milliseconds(text: string): number {
  const [, number, unit] = /^([\d.]+)(ms|s)$/.exec(text) ?? [];
  if (number === undefined) throw new Error(`"${text}" is not a time`);
  return Number(number) * (unit === "s" ? 1000 : 1);
}
