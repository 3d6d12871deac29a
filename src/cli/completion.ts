/**
 * `tailrace __complete BEFORE LINE`, called by the scripts of `tailrace completion`. BEFORE is the line up to the
 * cursor, and LINE is the whole line if the shell provides it.
 *
 * Prints `files` if the shell should complete a path. Otherwise prints `words`, then one line for each candidate, with
 * a tab before its description. After `--flag=`, a candidate is only the value.
 * @module
 */
import { homedir } from "node:os";
import { type Argument, Command, type Option } from "commander";
import type { NodeClient } from "../client/common/client.ts";
import { onOneLine } from "./common/one-line.ts";
import { serverOption } from "./common/options.ts";
import { addCredentialFlags } from "./credential-flags.ts";

/** Timeout for fetching names from a node. It is short, because the shell is blocked meanwhile. */
const namesMaxMs = 1_000;
/** The help placeholders and flags whose values are completed as stream names. */
const streamValues = /^(stream|streams|--prefix|--streams)$/;
/** The help placeholders whose values are completed as paths. */
const pathValues = /^(file|folder|path|place|what)$/;

/** Never rejects, and writes nothing to stderr. */
export async function complete(program: Command, [before = "", line = before]: readonly string[]): Promise<string> {
  const words = wordsOf(before).slice(1);
  const typed = words.pop() ?? "";
  const { command, pendingOption, position, takesFlags } = parse(program, words);
  const help = command.createHelp();
  const [, flag = "", value = ""] = (takesFlags && /^(--[^=]+)=(.*)$/s.exec(typed)) || [];
  if (pendingOption !== undefined) return await valuesOf(pendingOption, typed, command, line);
  if (flag !== "") return await valuesOf(optionOf(command, flag), value, command, line);
  if (takesFlags && typed.startsWith("-")) {
    return listed(
      help.visibleOptions(command).map(({ long = "", description }) => [long, description]),
      typed,
    );
  }
  if (command.commands.length > 0) {
    return listed(
      help.visibleCommands(command).map((child) => [child.name(), child.summary()]),
      typed,
    );
  }
  const last = command.registeredArguments.at(-1);
  return await valuesOf(
    command.registeredArguments[position] ?? (last?.variadic ? last : undefined),
    typed,
    command,
    line,
  );
}

/**
 * Splits a line into words as a shell would, without running anything. The last word may be empty or lack its closing
 * quote.
 */
function wordsOf(line: string): string[] {
  const expanded = (text: string) =>
    text.replace(/\\(.)|\$(\w+)|\$\{(\w+)\}/gs, (_, char, name, braced) => char ?? process.env[name ?? braced] ?? "");
  const words = [""];
  let isInWord = false;
  for (const [part, single, double] of line.matchAll(/\s+|\\\n|'([^']*)'?|"((?:\\.|[^"\\])*)"?|(?:\\.|[^\s'"\\])+/g)) {
    const isGap = /^(\s|\\\n)/.test(part);
    if (isGap && isInWord) words.push("");
    const bare = isInWord ? part : part.replace(/^~(?=\/)/, homedir());
    if (!isGap) words.push(words.pop() + (single ?? expanded(double ?? bare)));
    isInWord = !isGap;
  }
  // Some shells include the variable assignments that precede the command.
  while (words.length > 1 && /^\w+=/.test(words[0] ?? "")) {
    const [, name = "", value] = /^(\w+)=(.*)$/s.exec(words.shift() ?? "") ?? [];
    if (name.startsWith("TAILRACE_")) process.env[name] = value;
  }
  return words;
}

interface ParsedWords {
  command: Command;
  /** The flag whose value comes next. */
  pendingOption: Option | undefined;
  /** Index of the next positional argument. */
  position: number;
  /** False after `--`. */
  takesFlags: boolean;
  readonly values: Map<string, string>;
}

/** Parses the words typed so far. Commander's own parser can't be used, because it rejects an incomplete line. */
function parse(program: Command, words: readonly string[]): ParsedWords {
  const parsed: ParsedWords = {
    command: program,
    pendingOption: undefined,
    position: 0,
    takesFlags: true,
    values: new Map(),
  };
  for (const word of words) {
    const child = parsed.command.commands.find((each) => each.name() === word);
    if (parsed.pendingOption !== undefined) {
      parsed.values.set(parsed.pendingOption.long ?? "", word);
      parsed.pendingOption = undefined;
    } else if (parsed.takesFlags && word === "--") parsed.takesFlags = false;
    else if (parsed.takesFlags && /^-./.test(word)) {
      const [, flag = word, value] = /^(--[^=]+)=(.*)$/s.exec(word) ?? [];
      const option = optionOf(parsed.command, flag);
      if (value !== undefined) parsed.values.set(flag, value);
      else if (option?.required) parsed.pendingOption = option;
    } else if (child !== undefined) parsed.command = child;
    else parsed.position++;
  }
  return parsed;
}

function optionOf({ options }: Command, flag: string): Option | undefined {
  return options.find(({ long, short }) => flag === long || flag === short);
}

async function valuesOf(
  parameter: Option | Argument | undefined,
  typed: string,
  command: Command,
  line: string,
): Promise<string> {
  if (parameter === undefined) return listed([], typed);
  const names =
    "flags" in parameter ? [/[<[]([\w-]+)/.exec(parameter.flags)?.[1] ?? "", parameter.long ?? ""] : [parameter.name()];
  if (names.some((name) => pathValues.test(name))) return "files\n";
  let values = parameter.argChoices ?? (names[0] === "position" ? ["earliest", "latest"] : []);
  const isStream = names.some((name) => streamValues.test(name));
  if ((isStream || names[0] === "subscription") && optionOf(command, "--server") !== undefined) {
    let program = command;
    while (program.parent !== null) program = program.parent;
    const list = isStream ? (client: NodeClient) => streamNames(client, typed) : subscriptionNames;
    values = await fetchNames(parse(program, wordsOf(line).slice(1)).values, list).catch(() => []);
  }
  return listed(
    values.map((value) => [value]),
    typed,
  );
}

/**
 * Fetches names, connecting to the node as the command itself would.
 * @param given The values of the flags on the line.
 */
async function fetchNames(
  given: ReadonlyMap<string, string>,
  list: (client: NodeClient) => Promise<string[]>,
): Promise<string[]> {
  const { withCluster } = await import("./common/cluster-connection.ts");
  const caller = new Command()
    .addOption(serverOption())
    .exitOverride()
    .configureOutput({ writeErr: () => {} });
  addCredentialFlags(caller);
  let names: string[] = [];
  caller.action(async ({ server }) => {
    names = await withCluster(server, list);
  });
  const flags = [...given].filter(([flag]) => optionOf(caller, flag) !== undefined).map((pair) => pair.join("="));
  const late = new Promise<undefined>((resolve) => setTimeout(() => resolve(undefined), namesMaxMs));
  await Promise.race([caller.parseAsync(flags, { from: "user" }), late]);
  // The shell inserts candidates as they are, so don't trust the server: pass only valid names.
  return names.filter((name) => /^[\w./-]+$/.test(name));
}

/** Uses Watch: unlike ListStreams, it doesn't make the node contact other nodes. */
async function streamNames({ streams }: NodeClient, prefix: string): Promise<string[]> {
  const names = new Set<string>();
  for await (const { changes, caughtUp } of streams.watch({ prefix })) {
    for (const { name, deleted } of changes) {
      if (deleted) names.delete(name);
      else names.add(name);
    }
    if (caughtUp) break;
  }
  return [...names];
}

async function subscriptionNames({ push }: NodeClient): Promise<string[]> {
  const { subscriptions } = await push.listSubscriptions({ pageSize: 1_000 });
  return subscriptions.map(({ name }) => name);
}

function listed(candidates: readonly (readonly string[])[], typed: string): string {
  const fitting = candidates.filter(([word = ""]) => word.startsWith(typed));
  return `words\n${fitting.map((parts) => `${parts.map(onOneLine).join("\t")}\n`).join("")}`;
}
