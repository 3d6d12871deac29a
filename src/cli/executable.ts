/**
 * Entry point of the executable (`npm run build:executable`).
 * @module
 */
import { runtimeVariables } from "../host/runtime-variables.ts";

const [, , ...args] = process.argv;

const lacksVariable = Object.keys(runtimeVariables).some((name) => process.env[name] === undefined);
if ((args[0] === "serve" || args[0] === "doctor") && lacksVariable) {
  const { execve } = process as { execve?: (file: string, args: string[], env: NodeJS.ProcessEnv) => never };
  try {
    execve?.(process.execPath, [process.argv0, ...args], { ...runtimeVariables, ...process.env });
  } catch {
    // Emulators and sandboxes may forbid it. The node is only slower then, and its check `threads` says what to set.
  }
}
await import("./main.ts");
