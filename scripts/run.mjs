/**
 * Runs the development tools. Those that `npm ci` installed take precedence over the system's.
 */
import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { fileURLToPath } from "node:url";

/** The checkout's folder. */
export const root = fileURLToPath(new URL("..", import.meta.url));

/**
 * Processes of tests end before Bun's slowest compiler pays off: with it, they take up to half as much CPU time again.
 * `npm run test:long` and the benchmarks keep it.
 */
export const shortRunEnvironment = { BUN_JSC_useFTLJIT: "0" };

/** On Debian, nginx and HAProxy are in a folder that only root has in its PATH. */
const path = [join(root, "node_modules", ".bin"), process.env.PATH, "/usr/sbin"].join(delimiter);

/** The running process groups. Ctrl-C doesn't reach them, so the signal handlers below kill them. */
const groups = new Set();
for (const [signal, status] of [
  ["SIGINT", 130],
  ["SIGTERM", 143],
]) {
  process.on(signal, () => {
    for (const pid of groups) endGroup(pid);
    process.exit(status);
  });
}

function endGroup(pid) {
  groups.delete(pid);
  try {
    process.kill(-pid, "SIGKILL");
  } catch {
    // All of its processes have ended.
  }
}

/**
 * Runs a command in the checkout. Processes that it leaves behind are killed.
 * @returns its exit status (1 if a signal ended it or it did not start), its output, and how long it took.
 */
export function run(command, args, { timeoutMs = 0, env = {} } = {}) {
  const begin = performance.now();
  return new Promise((resolve) => {
    const output = [];
    const [program, ...first] = commandLineOf(command);
    const child = spawn(program, [...first, ...args], {
      cwd: root,
      env: { ...process.env, PATH: path, AWS_EC2_METADATA_DISABLED: "true", ...env },
      stdio: ["ignore", "pipe", "pipe"],
      // Windows has no process groups, and would open a window.
      detached: process.platform !== "win32",
    });
    if (child.pid !== undefined) groups.add(child.pid);
    let timer;
    if (timeoutMs > 0) {
      timer = setTimeout(() => {
        output.push(`\nerror: ${command} did not end within ${timeoutMs / 1000} s and was killed\n`);
        endGroup(child.pid);
      }, timeoutMs);
    }
    child.stdout.on("data", (chunk) => output.push(chunk));
    child.stderr.on("data", (chunk) => output.push(chunk));
    child.once("error", (error) => output.push(`${error.message}\n`));
    child.once("exit", () => endGroup(child.pid));
    child.once("close", (status) => {
      clearTimeout(timer);
      resolve({ status: status ?? 1, output: output.join(""), seconds: (performance.now() - begin) / 1000 });
    });
  });
}

/** On Windows, npm's commands are batch files, which need a shell. So the tools of the build start by their own paths. */
function commandLineOf(command) {
  const line = {
    bun: [join(root, "node_modules", "bun", "bin", "bun.exe")],
    tsc: ["node", join(root, "node_modules", "typescript", "bin", "tsc")],
  }[command];
  return line && existsSync(line.at(-1)) ? line : [command];
}

/**
 * Bundles the console. The server imports the result, so this precedes every build, type check and test run.
 * @throws {Error} with the output of the bundler.
 */
export async function buildConsole() {
  const { status, output } = await run("bun", ["--no-env-file", join("scripts", "build-console.mjs")]);
  if (status !== 0) throw new Error(`Cannot build the console:\n${output}`);
}

/** Prints the result of one step in a line. */
export function report(ok, what, detail, seconds) {
  console.log(`${ok ? "ok    " : "FAILED"}  ${what}${detail === "" ? "" : `: ${detail}`} (${seconds.toFixed(1)} s)`);
}
