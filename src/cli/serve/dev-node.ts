/**
 * One node of `tailrace dev`: a process that runs `serve`, and is restarted when it exits unexpectedly.
 * @module
 */
import { type ChildProcess, spawn } from "node:child_process";
import { setMaxListeners } from "node:events";
import * as fs from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import * as path from "node:path";
import * as readline from "node:readline";
import { fileURLToPath } from "node:url";
import { pause } from "../../client/common/retry.ts";
import { devProcessVariable } from "../common/stop-signal.ts";

export interface DevNodeOptions {
  /** URL of the API port. */
  readonly url: string;
  /** Arguments of `tailrace serve`. */
  readonly serveArgs: readonly string[];
  /** Contains the process id while the node runs. */
  readonly pidFile: string;
  /** Receives the node's log lines, and messages about its restarts. */
  readonly log: (line: string) => void;
  /** Called when the node is ready for the first time. */
  readonly onReady: () => void;
  /** Stops the node. */
  readonly stop: AbortSignal;
}

/** Delay before a restart. It doubles each time the node exits soon after a restart. */
const restartMinMs = 1_000;
const restartMaxMs = 30_000;
/** A process that ran this long resets the delay. */
const stableUptimeMs = 10_000;
const readyPollMs = 50;

/**
 * Keeps the node running until it is stopped. Resolves with false if the node failed to start or didn't stop cleanly,
 * and with true otherwise.
 */
export async function runDevNode(options: DevNodeOptions): Promise<boolean> {
  const { url, stop, log, pidFile, onReady } = options;
  let child: ChildProcess | undefined;
  let wasReady = false;
  // Each node adds its own listeners, which is no leak.
  setMaxListeners(0, process, stop);
  // Don't leave the node running if this process exits abruptly.
  process.once("exit", () => child?.kill("SIGKILL"));
  stop.addEventListener("abort", () => child?.kill("SIGTERM"));
  let delayMs = restartMinMs;
  while (!stop.aborted) {
    const sinceMs = performance.now();
    child = spawnNode(options);
    void becomesReady(child, options).then((isReady) => {
      if (!isReady) return;
      if (wasReady) log(`Ready again at ${url}`);
      else onReady();
      wasReady = true;
    });
    const status = await exitOf(child);
    fs.rmSync(pidFile, { force: true });
    // A node that is just starting has no signal handler yet, so SIGTERM kills it.
    if (stop.aborted) return status === 0 || status === "SIGTERM";
    if (!wasReady) return false;
    if (performance.now() - sinceMs > stableUptimeMs) delayMs = restartMinMs;
    const how = typeof status === "number" ? `with exit code ${status}` : `by ${status}`;
    log(`The process ended ${how}. Restarting it in ${delayMs / 1000} s`);
    await pause(delayMs, stop);
    delayMs = Math.min(2 * delayMs, restartMaxMs);
  }
  return true;
}

function spawnNode({ serveArgs, log, pidFile }: DevNodeOptions): ChildProcess {
  const [command, ...args] = tailraceCommand();
  // Use a separate process group. Otherwise Ctrl-C would reach the node directly, and our SIGTERM would be a second
  // signal, which ends the node without a clean stop.
  const child = spawn(command, [...args, "serve", ...serveArgs], {
    stdio: ["ignore", "pipe", "pipe"],
    detached: true,
    // Syncs and reads share the runtime's thread pool, whose size must be set before the runtime starts.
    env: { UV_THREADPOOL_SIZE: "16", ...process.env, [devProcessVariable]: String(process.pid) },
  });
  for (const output of [child.stdout, child.stderr]) readline.createInterface({ input: output }).on("line", log);
  if (child.pid !== undefined) fs.writeFileSync(pidFile, `${child.pid}\n`);
  return child;
}

/** Resolves with the exit code of a process, or the signal that ended it. */
function exitOf(child: ChildProcess): Promise<number | string> {
  return new Promise((resolve) => {
    child.once("error", (error) => resolve(error.message));
    child.once("close", (code, signal) => resolve(code ?? signal ?? "unknown"));
  });
}

/** Resolves with false if the process ends first. */
async function becomesReady(child: ChildProcess, { url, stop }: DevNodeOptions): Promise<boolean> {
  while (child.exitCode === null && child.signalCode === null && !stop.aborted) {
    if (await isServing(`${url}/readyz`)) return true;
    await pause(readyPollMs, stop);
  }
  return false;
}

/**
 * Whether a page answers with status 200. The certificate is not verified: the node is this command's own child, and
 * the request has no credential.
 */
export function isServing(url: string): Promise<boolean> {
  const { get } = url.startsWith("https:") ? https : http;
  return new Promise((resolve) => {
    const request = get(url, { rejectUnauthorized: false, agent: false }, (response) => {
      response.resume();
      resolve(response.statusCode === 200);
    });
    request.on("error", () => resolve(false));
  });
}

/** The command that started this program: the executable, or the same runtime with the sources or the build. */
function tailraceCommand(): [string, ...string[]] {
  if ((globalThis as { Bun?: { isStandaloneExecutable: boolean } }).Bun?.isStandaloneExecutable)
    return [process.execPath];
  const here = fileURLToPath(import.meta.url);
  const main = path.join(path.dirname(here), "..", `main${path.extname(here)}`);
  if ("Deno" in globalThis) return [process.execPath, "run", "-A", main];
  // Without these flags, Bun loads settings and code from .env and bunfig.toml in the current folder.
  const flags = "Bun" in globalThis ? ["--no-env-file", "--config=/dev/null"] : [];
  return [process.execPath, ...flags, main];
}
