/**
 * Entry point of the executable (`npm run build:executable`).
 * @module
 */
const [, , ...args] = process.argv;

// Enlarge the runtime's thread pool, which file reads and syncs share. The runtime fixes the pool's size at startup, so
// re-execute with UV_THREADPOOL_SIZE set.
if ((args[0] === "serve" || args[0] === "doctor") && process.env["UV_THREADPOOL_SIZE"] === undefined) {
  const { execve } = process as { execve?: (file: string, args: string[], env: NodeJS.ProcessEnv) => never };
  try {
    execve?.(process.execPath, [process.argv0, ...args], { ...process.env, UV_THREADPOOL_SIZE: "16" });
  } catch {
    // This fails under an emulator, for example. Both commands then warn that they have few threads. The runtime's
    // pending warning that execve is experimental would only distract from that.
    process.removeAllListeners("warning").on("warning", () => {});
  }
}
await import("./main.ts");
