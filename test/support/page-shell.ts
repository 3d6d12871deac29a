/**
 * Runs the commands of the manual as a reader would: in a shell, in one folder.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after } from "node:test";
import { shellWord } from "../../src/base/shell-word.ts";
import { temporaryFolder } from "./data-folder.ts";
import { commandLinesOf, spansOf } from "./doc-pages.ts";
import { cliCommand, ServerProcess } from "./node-process.ts";
import { unless } from "./skip.ts";

/** Parts of a command, and the text to put in their place. */
export type Replacements = Readonly<Record<string, string>>;

const commandMaxMs = 120_000;

/**
 * The pages' hosts 10.0.0.N become loopback addresses that no other test uses, so the documented ports can be used
 * unchanged.
 */
const subnet = `127.${1 + ((process.pid >> 8) % 250)}.${process.pid % 256}.`;

export const needsLoopbackHosts = unless(process.platform === "linux", "only Linux has all of 127.0.0.0/8 by default");

/** The address that stands for 10.0.0.`number`. */
export function host(number: number): string {
  return `${subnet}${number}`;
}

export class PageShell {
  readonly folder: string;
  readonly env: NodeJS.ProcessEnv;
  readonly #used = new Set<string>();
  readonly #started: ServerProcess[] = [];

  constructor(folder = temporaryFolder()) {
    this.folder = folder;
    const bin = temporaryFolder();
    const script = `#!/bin/sh\nexec ${cliCommand.map(shellWord).join(" ")} "$@"\n`;
    fs.writeFileSync(path.join(bin, "tailrace"), script, { mode: 0o755 });
    this.env = { ...process.env, UV_THREADPOOL_SIZE: "16", PATH: `${bin}${path.delimiter}${process.env["PATH"]}` };
    // The chat example would write to the developer's database.
    delete this.env["DATABASE_URL"];
    after(() => Promise.all(this.#started.map((started) => started.end("SIGKILL"))));
  }

  /** Runs the first command of a page that begins with `start`, expects exit code 0, and returns its standard output. */
  run(page: string, start: string, replacements: Replacements = {}): string {
    return this.sh(this.command(page, start, replacements));
  }

  /** Starts a command that runs until it is ended. */
  start(page: string, start: string, replacements: Replacements = {}): ServerProcess {
    return this.spawn(this.command(page, start, replacements));
  }

  /** The command `start` of a page, or else the first one that begins with it. Blocks take precedence over inline code. */
  command(page: string, start: string, replacements: Replacements = {}): string {
    const findIn = (all: string[]) => all.find((one) => one === start) ?? all.find((one) => one.startsWith(start));
    const written = findIn(commandLinesOf(`docs/${page}`)) ?? findIn(spansOf(`docs/${page}`));
    assert.ok(written !== undefined, `docs/${page} has no command "${start}"`);
    this.markRun(page, written);
    let command = written;
    for (const [part, text] of Object.entries(replacements)) {
      assert.ok(command.includes(part), `docs/${page}: "${part}" is not in ${command}`);
      command = command.replaceAll(part, text);
    }
    return command.replaceAll("10.0.0.", subnet);
  }

  markRun(page: string, command: string): void {
    this.#used.add(`${page} ${command}`);
  }

  /** Runs a command, expects one of these exit codes, and returns its standard output. */
  sh(command: string, exitCodes: readonly number[] = [0]): string {
    const options = { cwd: this.folder, env: this.env, encoding: "utf8", timeout: commandMaxMs } as const;
    const { status, stdout, stderr } = spawnSync("bash", ["-o", "pipefail", "-c", command], options);
    assert.ok(exitCodes.includes(status ?? -1), `exit code ${status}: ${command}\n${stdout}${stderr}`);
    return stdout;
  }

  spawn(command: string): ServerProcess {
    const script = `cd ${shellWord(this.folder)} && exec ${command}`;
    const started = new ServerProcess(["bash", "-c", script], { env: this.env });
    this.#started.push(started);
    return started;
  }

  write(file: string, text: string): void {
    fs.writeFileSync(path.join(this.folder, file), text);
  }

  read(file: string): string {
    return fs.readFileSync(path.join(this.folder, file), "utf8");
  }

  /** The commands in the blocks of these pages that call tailrace directly, and that this shell has not run. */
  notRun(...pages: readonly string[]): string[] {
    const callsTailrace = (command: string) => /^(?:[^|]*\| |\w+=.* )?tailrace /.test(command);
    const written = pages.flatMap((page) =>
      commandLinesOf(`docs/${page}`).flatMap((command) => (callsTailrace(command) ? `${page} ${command}` : [])),
    );
    return [...new Set(written)].filter((command) => !this.#used.has(command));
  }
}
