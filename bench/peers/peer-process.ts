import { type ChildProcess, spawn } from "node:child_process";
import * as fs from "node:fs";
import type { ServerProcess } from "./system.ts";

const readyMaxMs = 60_000;
/** How much of a server's log an error quotes. */
const quotedCharacters = 2_000;

/** The server process of another system. It is killed when the benchmark exits. */
export class PeerProcess implements ServerProcess {
  readonly #program: string;
  readonly #args: readonly string[];
  readonly #logFile: string;
  #child: ChildProcess;
  #ended: Promise<void> = Promise.resolve();

  constructor(program: string, { args, logFile }: { args: readonly string[]; logFile: string }) {
    this.#program = program;
    this.#args = args;
    this.#logFile = logFile;
    this.#child = this.#spawn();
    process.once("exit", () => this.#child.kill("SIGKILL"));
  }

  start(): void {
    this.#child = this.#spawn();
  }

  #spawn(): ChildProcess {
    const log = fs.openSync(this.#logFile, "a");
    const child = spawn(this.#program, this.#args, { stdio: ["ignore", log, log] });
    fs.closeSync(log);
    this.#ended = new Promise((resolve) => child.once("exit", () => resolve()));
    return child;
  }

  /**
   * Resolves when `attempt` succeeds, which shows that the server accepts requests.
   * @throws {Error} if the server exits or isn't ready in time.
   */
  async waitUntilReady(attempt: () => Promise<unknown>): Promise<void> {
    const beginMs = performance.now();
    for (;;) {
      try {
        await attempt();
        return;
      } catch (error) {
        const hasEnded = this.#child.exitCode !== null || this.#child.signalCode !== null;
        if (hasEnded || performance.now() - beginMs > readyMaxMs) {
          const log = fs.readFileSync(this.#logFile, "utf8").slice(-quotedCharacters);
          throw new Error(`${this.#program} does not accept requests: ${error}. Its log ends with:\n${log}`);
        }
      }
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }

  async end(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    this.#child.kill(signal);
    await this.#ended;
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }
}
