/**
 * Runs shell commands in one folder and environment, and keeps a transcript.
 * @module
 */
import { spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";

export interface Result {
  readonly code: number | null;
  readonly stdout: string;
  /** Standard output and standard error. */
  readonly output: string;
}

export interface Job {
  readonly stdin: Writable;
  readonly stdout: Readable;
  readonly ended: Promise<Result>;
  kill(): void;
}

/** Longer than Helm's timeout, whose error says more. */
const commandMaxMs = 360_000;

export class Shell {
  transcript = "";
  readonly #options: { readonly cwd: string; readonly env: NodeJS.ProcessEnv };
  readonly #jobs = new Set<Job>();

  constructor(cwd: string, env: NodeJS.ProcessEnv) {
    this.#options = { cwd, env };
  }

  /** Returns the standard output of a command that must succeed. */
  async run(command: string, input = ""): Promise<string> {
    const { code, stdout, output } = await this.attempt(command, input);
    if (code !== 0) throw new Error(`${command}\n${code === null ? "was stopped" : `exited with ${code}`}: ${output}`);
    return stdout;
  }

  attempt(command: string, input = ""): Promise<Result> {
    const job = this.start(command);
    job.stdin.end(input);
    const timer = setTimeout(job.kill, commandMaxMs);
    return job.ended.finally(() => clearTimeout(timer));
  }

  start(command: string): Job {
    const heading = `${new Date().toISOString()} $ ${command}`;
    // With a process group of its own, a pipeline can be killed as a whole, and Ctrl-C doesn't reach the cleanup.
    const child = spawn("bash", ["--norc", "-eo", "pipefail", "-c", command], { ...this.#options, detached: true });
    let stdout = "";
    let output = "";
    child.stdin.on("error", () => {});
    child.stdout.setEncoding("utf8").on("data", (text: string) => {
      stdout += text;
      output += text;
    });
    child.stderr.setEncoding("utf8").on("data", (text: string) => {
      output += text;
    });
    const ended = new Promise<Result>((resolve, reject) => {
      child.once("error", reject).once("close", (code) => {
        this.#jobs.delete(job);
        this.transcript += `${heading}\n${output}\n`;
        resolve({ code, stdout, output });
      });
    });
    const kill = () => {
      try {
        if (child.pid !== undefined && this.#jobs.has(job)) process.kill(-child.pid, "SIGKILL");
      } catch {
        // The group has just ended.
      }
    };
    const job = { stdin: child.stdin, stdout: child.stdout, ended, kill };
    this.#jobs.add(job);
    return job;
  }

  killAll(): void {
    for (const job of this.#jobs) job.kill();
  }
}
