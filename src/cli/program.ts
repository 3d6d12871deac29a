/**
 * Assembles the commands, runs one, and turns its result into a message and an exit code.
 * @module
 */

import { Command, CommanderError } from "commander";
import { version } from "../base/version.ts";
import { addAcl } from "./access/acl-commands.ts";
import { addCerts } from "./access/certs-commands.ts";
import { addKeys } from "./access/keys-commands.ts";
import { addTokens } from "./access/tokens-commands.ts";
import { addAppend } from "./append/command.ts";
import { addArchive } from "./archive/commands.ts";
import { addBackup } from "./backup/commands.ts";
import { addCluster } from "./cluster/commands.ts";
import { tidyEnvironment } from "./common/environment.ts";
import { exitCodeOf, exitCodes, isExplained, OutputClosedError } from "./common/exit.ts";
import type { Ending } from "./common/failure.ts";
import { notice, writeError } from "./common/notice.ts";
import { type Ended, exitCodeHelp } from "./common/options.ts";
import { jsonLine, standardOutput } from "./common/output.ts";
import { addCompletion } from "./completion-command.ts";
import { addCursors, addGroups } from "./consumers/commands.ts";
import { addCopy } from "./copy/command.ts";
import { addCredentialFlags } from "./credential-flags.ts";
import { addDebug } from "./debug/commands.ts";
import { addDoctor } from "./doctor/command.ts";
import { addInspect, addRepair, addVerify } from "./offline/commands.ts";
import { addPush } from "./push/commands.ts";
import { addRead, addTail } from "./read/commands.ts";
import { addDev, addServe } from "./serve/commands.ts";
import { addConfig } from "./settings/command.ts";
import { addStreams } from "./streams/commands.ts";
import { addQuotas } from "./streams/quotas-commands.ts";
import { addSnapshots } from "./streams/snapshots-commands.ts";
import { addTop } from "./top/command.ts";

/** Runs one command line; resolves with its exit code when all output is written. Never rejects. */
export async function runProgram(args: readonly string[]): Promise<number> {
  tidyEnvironment(process.env);
  let exitCode: number = exitCodes.ok;
  let help = "";
  const ended = (code: number) => {
    exitCode = code;
  };
  const writeOut = (text: string) => {
    help += text;
  };
  // Check the raw arguments, because an invalid command line fails before its flags are parsed.
  const isJson = args.slice(0, args.includes("--") ? args.indexOf("--") : undefined).includes("--json");
  const report = ({ message, exitCode, reason }: Ending) =>
    isJson ? writeError(jsonLine({ error: { message, exitCode, reason } })) : notice(message);
  const program = createProgram(ended, writeOut, (message) => report({ message, exitCode: exitCodes.usage }));
  try {
    if (args[0] === "__complete") {
      const { complete } = await import("./completion.ts");
      await standardOutput().write(await complete(program, args.slice(1)));
      return exitCodes.ok;
    }
    await program.parseAsync(args, { from: "user" }).catch((error: unknown) => {
      if (!(error instanceof CommanderError)) throw error;
      exitCode = error.exitCode === 0 ? exitCodes.ok : exitCodes.usage;
    });
    if (help !== "") await standardOutput().write(help);
    return exitCode;
  } catch (error) {
    const ending = await endingOf(error);
    if (ending.message !== "") report(ending);
    return ending.exitCode;
  }
}

/** The message and exit code for an error. `failure.ts` loads the client, so it is imported only when needed. */
async function endingOf(error: unknown): Promise<Ending> {
  if (error instanceof OutputClosedError) return { message: "", exitCode: exitCodes.ok };
  if (isExplained(error)) return { message: error.message, exitCode: exitCodeOf(error) };
  return (await import("./common/failure.ts")).explainFailure(error);
}

/**
 * @param writeOut Receives the output of `--help` and `--version`.
 * @param onUsageError Receives the message for an invalid command line.
 */
export function createProgram(
  ended: Ended,
  writeOut: (text: string) => void,
  onUsageError: (message: string) => void = notice,
): Command {
  const program = new Command("tailrace")
    .description("A durable, replicated log for the edge: gRPC, gRPC-Web, Connect and REST on one port.")
    .version(version, "--version", "print the version")
    .helpOption("-h, --help", "print this help")
    .helpCommand("help [command]", "print the help of a command")
    .exitOverride()
    .configureOutput({ writeOut, writeErr: writeError, outputError: (text) => onUsageError(usageLine(text)) });
  addServe(program, ended);
  addDoctor(program, ended);
  addConfig(program);
  addDev(program, ended);
  addAppend(program, ended);
  addRead(program, ended);
  addTail(program);
  addCopy(program, ended);
  addStreams(program);
  addSnapshots(program);
  addCursors(program);
  addGroups(program);
  addPush(program);
  addCluster(program, ended);
  addTop(program);
  addDebug(program, ended);
  addAcl(program, ended);
  addQuotas(program);
  addTokens(program, ended);
  addKeys(program);
  addCerts(program, ended);
  addArchive(program, ended);
  addBackup(program, ended);
  addInspect(program, ended);
  addVerify(program, ended);
  addRepair(program, ended);
  addCompletion(program);
  addCredentialFlags(program);
  return program.addHelpText(
    "after",
    `
Examples:
  tailrace serve                              start a node on 127.0.0.1:8400 with its data in ./data
  tailrace dev                                start a cluster of three nodes on this machine
  tailrace append app.log /var/log/app.log    append a file, one record per line
  tailrace read app.log --follow              print all records, then new ones as they arrive
  tailrace tail 'orders/*'                    follow all streams whose names begin with orders/
  tailrace COMMAND --help                     show the flags and examples of a command
${exitCodeHelp}`,
  );
}

/** Reformats an error message of Commander as one line. */
function usageLine(text: string): string {
  const [line = "", ...more] = text
    .replace(/^error: /, "")
    // Don't print excess arguments: one may be a secret that lacks its flag or its quotes.
    .replace(/^(too many arguments.*? but got \d+): .*/s, "$1")
    .trim()
    .split("\n");
  const message = line.replace(/\.$/, "");
  return `${[message, ...more].join(" ")}. Add --help for usage.`;
}
