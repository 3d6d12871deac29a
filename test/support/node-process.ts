/**
 * Processes of `tailrace` that serve until a test ends them.
 * @module
 */
import { type ChildProcess, spawn } from "node:child_process";
import * as fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { awsIsolation } from "./aws-environment.ts";
import { getSecurely } from "./certificates.ts";
import { runtimeCommand } from "./runtime.ts";
import { pauseInWait, unmetConditions } from "./until.ts";

const defaultStartMaxMs = 120_000;
/** Limit for the retained output, in characters. The newest is kept. */
const outputMax = 1_000_000;
const crashSignals = ["SIGABRT", "SIGBUS", "SIGILL", "SIGSEGV", "SIGTRAP"];
const crashMessage = /The node (failed because of a bug|is stopping after an internal error)/;

/** `npm test` builds an executable, because it starts three times as fast as the sources. */
const executable = "Bun" in globalThis ? process.env["TAILRACE_TEST_EXECUTABLE"] : undefined;

/** Command and first arguments of the command line: the executable, or else the sources. */
export const cliCommand: [string, ...string[]] =
  executable === undefined ? runtimeCommand("../../src/cli/main", import.meta.url) : [executable];

/** A failed test leaves its processes running, so they are killed when the tests end. */
const running = new Map<ChildProcess, "SIGKILL" | "SIGTERM">();
process.once("exit", () => {
  for (const [child, signal] of running) child.kill(signal);
});

export interface ServerProcessOptions {
  /** Its complete environment, besides `awsIsolation`. Default: the test's own, without the limits on stream creation. */
  readonly env?: NodeJS.ProcessEnv;
  /** The signal that the process gets if it still runs when the tests end. Default: SIGKILL. */
  readonly lastSignal?: "SIGKILL" | "SIGTERM";
  /** The time limit of `until` and `ready`. Default: two minutes. */
  readonly startMaxMs?: number;
  /** The pause between their checks. By default it grows with the wait. */
  readonly pollMs?: number;
  /** Its output is appended to this file instead of a pipe, so that reading it costs this process nothing. */
  readonly logFile?: string;
}

/** One process, from its start to its end. */
export class ServerProcess {
  /** Set by a test that provokes a crash. Any other crash fails its test. */
  mayCrash = false;
  /**
   * Resolves with the exit code, the signal's name, or why it could not start, when the process has ended and its
   * output is complete.
   */
  readonly ended: Promise<number | string>;
  readonly #child: ChildProcess;
  readonly #options: ServerProcessOptions;
  #output = "";
  #ending: number | string | undefined;

  constructor(command: readonly string[], options: ServerProcessOptions = {}) {
    const { env = testEnvironment(command), lastSignal = "SIGKILL", logFile } = options;
    const [program = "", ...args] = command;
    const log = logFile === undefined ? "pipe" : fs.openSync(logFile, "a");
    const child = spawn(program, args, { stdio: ["ignore", log, log], env: { ...awsIsolation, ...env } });
    if (log !== "pipe") fs.closeSync(log);
    this.#child = child;
    this.#options = options;
    running.set(child, lastSignal);
    for (const output of [child.stdout, child.stderr]) {
      output?.setEncoding("utf8").on("data", (text: string) => {
        this.#output = (this.#output + text).slice(-outputMax);
      });
    }
    this.ended = new Promise((resolve) => {
      const end = (ending: number | string) => {
        running.delete(child);
        this.#ending ??= ending;
        resolve(this.#ending);
      };
      child.once("error", ({ message }) => end(message));
      child.once("close", (code, signal) => {
        end(code ?? signal ?? "unknown");
        if (this.mayCrash) return;
        // Uncaught on purpose: a test that restarts its nodes, or needs only a majority, wouldn't notice.
        if (crashSignals.includes(signal ?? "") || crashMessage.test(this.#output)) {
          throw new Error(`${command.join(" ")} crashed with ${this.#ending}:\n${this.#output}`);
        }
      });
    });
  }

  get pid(): number {
    const { pid } = this.#child;
    if (pid === undefined) throw new Error("the process did not start");
    return pid;
  }

  /** The exit code, or the signal's name; `undefined` while the process runs. */
  get ending(): number | string | undefined {
    return this.#ending;
  }

  /** Its output so far, standard error included. */
  output(): string {
    const { logFile } = this.#options;
    return logFile === undefined ? this.#output : endOf(logFile);
  }

  /** Sends a signal and resolves as `ended` does. */
  end(signal: "SIGKILL" | "SIGTERM" | "SIGINT"): Promise<number | string> {
    this.#child.kill(signal);
    // A paused process reacts only to SIGKILL, so resume it.
    if (signal !== "SIGKILL") this.#child.kill("SIGCONT");
    return this.ended;
  }

  /** Freezes the process like a machine that is out of memory: its connections stay open. */
  pause(): void {
    this.#child.kill("SIGSTOP");
  }

  resume(): void {
    this.#child.kill("SIGCONT");
  }

  /** Resolves when `check` returns a value. @throws {Error} if the process exits first, or on timeout. */
  async until<Found>(what: string, check: () => Found | undefined | Promise<Found | undefined>): Promise<Found> {
    const { startMaxMs = defaultStartMaxMs, pollMs } = this.#options;
    const begin = performance.now();
    const condition = { what };
    unmetConditions.add(condition);
    while (this.#ending === undefined && performance.now() - begin < startMaxMs) {
      const found = await check();
      if (found !== undefined) {
        unmetConditions.delete(condition);
        return found;
      }
      await (pollMs === undefined ? pauseInWait(begin) : sleep(pollMs));
    }
    const why = this.#ending === undefined ? `took more than ${startMaxMs} ms` : `ended with ${this.#ending}`;
    throw new Error(`the process ${why} before ${what}:\n${this.output()}`);
  }

  async untilPrinted(text: string): Promise<void> {
    await this.until(`it printed "${text}"`, () => this.output().includes(text) || undefined);
  }

  /**
   * Resolves when the node at this address says that it is ready to serve.
   * @param ca For `https:`: the authority of its certificate, in PEM.
   */
  async ready(url: string, ca?: string): Promise<void> {
    await this.until("it was ready", async () => {
      if (ca !== undefined) {
        const answer = await getSecurely(`${url}/readyz`, { ca }).catch(() => undefined);
        return answer?.status === 200 ? true : undefined;
      }
      const answer = await fetch(`${url}/readyz`, { signal: AbortSignal.timeout(1_000) }).catch(() => undefined);
      await answer?.arrayBuffer().catch(() => undefined);
      return answer?.status === 200 ? true : undefined;
    });
  }
}

function endOf(logFile: string): string {
  const file = fs.openSync(logFile, "r");
  const bytes = Buffer.alloc(outputMax);
  const length = fs.readSync(file, bytes, 0, outputMax, Math.max(0, fs.fstatSync(file).size - outputMax));
  fs.closeSync(file);
  return bytes.toString("utf8", 0, length);
}

function testEnvironment(command: readonly string[]): NodeJS.ProcessEnv {
  // Tests overload a slow machine. Benchmarks keep the default, and older programs would warn of the variable.
  const admitsAll = process.env["NODE_ENV"] === "test" && cliCommand.every((word) => command.includes(word));
  // Tests create more streams in a second than a client should.
  return {
    ...process.env,
    // The chat example would write to the developer's database.
    DATABASE_URL: undefined,
    UV_THREADPOOL_SIZE: "16",
    TAILRACE_STREAM_CREATIONS_MAX_PER_S: "none",
    ...(admitsAll && { TAILRACE_OVERLOAD_DELAY_MS: "none" }),
  };
}

/** A running node. */
export interface NodeProcess extends ServerProcess {
  /** Where it listens, such as `http://127.0.0.1:40123`. */
  readonly url: string;
}

export interface NodeProcessOptions {
  readonly data: string;
  /** More arguments of `serve`. */
  readonly args?: readonly string[];
  /** The command and first arguments to run instead of the sources. */
  readonly program?: readonly string[];
  /** A wrapper command with its arguments, such as strace. */
  readonly wrapper?: readonly string[];
  /** For a node with TLS: the authority of its certificate, in PEM. */
  readonly ca?: string;
  /** For a node that never becomes ready: the text to await instead. */
  readonly prints?: string;
}

/** Starts a node on a port of the system's choice; resolves when it is ready. */
export async function startNode(options: NodeProcessOptions): Promise<NodeProcess> {
  const { data, args = [], program = cliCommand, wrapper = [], ca, prints } = options;
  const serve = ["serve", "--data", data, "--listen", "127.0.0.1:0", ...args];
  const node = new ServerProcess([...wrapper, ...program, ...serve]);
  try {
    // Skip URLs with a path: those name a trace collector, not the node.
    const address = /https?:\/\/(?:\[[0-9a-f:]+\]|[\w.-]+):[1-9]\d*(?![\d/])/;
    const url = await node.until("it listened", () => address.exec(node.output())?.[0]);
    await (prints === undefined ? node.ready(url, ca) : node.untilPrinted(prints));
    // The log of the start may arrive after the response.
    if (prints === undefined && program === cliCommand) await node.untilPrinted("Ready at");
    return Object.assign(node, { url });
  } catch (error) {
    await node.end("SIGKILL");
    throw error;
  }
}
