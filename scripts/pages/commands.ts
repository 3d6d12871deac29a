/**
 * The index of all commands, from their declarations.
 * @module
 */
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { inline, type Parts, table } from "./markdown.ts";

export function commandParts(): Parts {
  const ignore = () => {};
  return { commands: table(["command", "purpose"], rowsOf(createProgram(ignore, ignore), "tailrace")) };
}

function rowsOf(command: Command, name: string): string[][] {
  if (command.commands.length === 0) return [[`\`${name}\``, inline(command.summary())]];
  return command.commands.flatMap((child) => rowsOf(child, `${name} ${child.name()}`));
}
