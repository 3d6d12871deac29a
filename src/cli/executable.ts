/**
 * Entry point of the executable (`npm run build:executable`).
 * @module
 */
const [, , ...args] = process.argv;

// Reads and syncs share the runtime's thread pool. The pool size is read only at startup, so re-execute with
// UV_THREADPOOL_SIZE set.
if ((args[0] === "serve" || args[0] === "doctor") && process.env["UV_THREADPOOL_SIZE"] === undefined) {
  const { execve } = process as { execve?: (file: string, args: string[], env: NodeJS.ProcessEnv) => never };
  execve?.(process.execPath, [process.argv0, ...args], { ...process.env, UV_THREADPOOL_SIZE: "16" });
}
await import("./main.ts");
