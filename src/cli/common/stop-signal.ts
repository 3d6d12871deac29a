import { exitCodes } from "./exit.ts";

/** A request to stop, made by the first SIGINT or SIGTERM. */
export interface Stop {
  /** Aborts on the first signal. */
  readonly signal: AbortSignal;
  /** Resolves on the first signal. */
  readonly requested: Promise<undefined>;
  /** The exit code for that signal. Undefined until a signal arrives. */
  readonly exitCode: number | undefined;
}

/** Listens for SIGINT and SIGTERM. */
function onStopSignals(listener: (exitCode: number, name: NodeJS.Signals) => void): void {
  process.on("SIGINT", () => listener(exitCodes.interrupted, "SIGINT"));
  process.on("SIGTERM", () => listener(exitCodes.terminated, "SIGTERM"));
}

/** Makes SIGINT and SIGTERM end the process immediately and silently, with the documented exit codes. */
export function exitOnSignals(): void {
  onStopSignals((code) => process.exit(code));
}

/**
 * The kernel ignores signals to process 1 of a container unless the process handles them. This function makes SIGINT
 * and SIGTERM end the process as usual, unless the command has its own listener.
 */
export function exitOnSignalsAsInit(): void {
  if (process.pid !== 1) return;
  onStopSignals((code, name) => {
    if (process.listenerCount(name) === 1) process.exit(code);
  });
}

/** `tailrace dev` passes its process id to its nodes in this variable. */
export const devProcessVariable = "TAILRACE_DEV_PROCESS";
const parentPollMs = 250;

/**
 * Sends SIGTERM to this process when its parent exits without stopping it. This happens when `tailrace dev` is killed.
 * It also happens under `npx tailrace` or an npm script: npm signals the intermediate shell, and the shell exits
 * without forwarding the signal.
 */
export function endWithParent(): void {
  const { [devProcessVariable]: devProcess, npm_lifecycle_script: script } = process.env;
  if (devProcess === undefined && !runsInForeground(script)) return;
  const parent = devProcess ?? String(process.ppid);
  const timer = setInterval(() => {
    if (String(process.ppid) === parent) return;
    clearInterval(timer);
    process.kill(process.pid, "SIGTERM");
  }, parentPollMs);
  timer.unref();
}

/** Whether an npm script runs `tailrace` itself, and doesn't leave it running in the background with "&". */
function runsInForeground(script = ""): boolean {
  return /(^|[\s'"/])tailrace($|[\s'"])/.test(script) && !/(^|[^&>])&($|[^&>])/.test(script);
}

/**
 * A signal that repeats within this time is ignored. One Ctrl-C, or one stop of a service, can reach a process twice:
 * directly, and forwarded by npm or another parent.
 */
const sameSignalMs = 1_000;

/**
 * Listens for SIGINT and SIGTERM. The caller handles the first signal. A second signal ends the process immediately,
 * unless it is a repeat of the first within one second.
 */
export function stopSignal(): Stop {
  const abort = new AbortController();
  let exitCode: number | undefined;
  let firstAtMs = 0;
  onStopSignals((code) => {
    if (exitCode === code && performance.now() - firstAtMs < sameSignalMs) return;
    if (exitCode !== undefined) process.exit(code);
    firstAtMs = performance.now();
    exitCode = code;
    abort.abort();
  });
  return {
    signal: abort.signal,
    requested: new Promise((resolve) => abort.signal.addEventListener("abort", () => resolve(undefined))),
    get exitCode() {
      return exitCode;
    },
  };
}
