/**
 * The index of all commands, from their declarations.
 * @module
 */
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { inline, type Parts, table } from "./markdown.ts";

export function commandParts(): Parts {
  const ignore = () => {};
  const rows = createProgram(ignore, ignore).commands.map((command) => [
    `\`tailrace ${command.name()}\``,
    inline(command.summary()),
    subcommandsOf(command)
      .map((name) => `\`${name}\``)
      .join(", "),
  ]);
  return { commands: table(["command", "purpose", "subcommands"], rows) };
}

function subcommandsOf(command: Command): string[] {
  return command.commands.flatMap((child) =>
    child.commands.length === 0 ? [child.name()] : subcommandsOf(child).map((name) => `${child.name()} ${name}`),
  );
}
