/**
 * Declares commands with a uniform help. All declarations are loaded at each start, so an action imports its
 * implementation only when it runs.
 * @module
 */
import type { Command } from "commander";
import { type Addresses, exitCodeHelp, serverOption } from "./options.ts";

export interface CommandHelp {
  /** One line for the list of commands. */
  readonly summary: string;
  /** Paragraphs, separated by empty lines. They are rewrapped to the width of the terminal. */
  readonly description: string;
  /** Printed verbatim below the flags. Must begin and end with a newline. */
  readonly notes?: string;
  readonly examples: readonly string[];
}

/** The flags that nearly all commands for a running node have. */
export interface ClientOptions {
  readonly server: Addresses;
  readonly json?: boolean;
}

export function subcommand(parent: Command, name: string, help: CommandHelp): Command {
  const { summary, description, notes = "", examples } = help;
  const paragraphs = description.split(/\n\s*\n/).map((paragraph) => paragraph.trim().replace(/\s+/g, " "));
  const heading = examples.length === 1 ? "Example" : "Examples";
  const lines = examples.map((example) => `  ${example}\n`).join("");
  return parent
    .command(name)
    .summary(summary)
    .description(paragraphs.join("\n\n"))
    .addHelpText("after", `${notes}\n${heading}:\n${lines}${exitCodeHelp}`);
}

/** A command that connects to a node. It has `--server`, and therefore gets the flags of `addCredentialFlags`. */
export function clientCommand(parent: Command, name: string, help: CommandHelp): Command {
  return subcommand(parent, name, help).addOption(serverOption());
}
