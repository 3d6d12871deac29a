/**
 * A cluster of processes on this machine, started by `tailrace dev` from the sources.
 * @module
 */
import { cliCommand, ServerProcess } from "./node-process.ts";

/** A running cluster. */
export interface DevCluster extends ServerProcess {
  /** The URLs of its nodes, n1 first. */
  readonly urls: readonly string[];
}

export interface DevClusterOptions {
  readonly nodes: number;
  readonly data?: string;
  /** The first node's port. If absent, free ports are used. */
  readonly port?: number;
  readonly auth?: boolean;
  readonly push?: boolean;
  readonly serveFlags?: readonly string[];
}

/** Starts a cluster. Resolves when all its nodes are ready, and rejects with its output if it exits first. */
export async function startDev(options: DevClusterOptions): Promise<DevCluster> {
  const { nodes, data, port = 0, push = false, serveFlags = [] } = options;
  const flags = [...(data === undefined ? [] : ["--data", data]), ...(push ? ["--push"] : [])];
  if (options.auth) flags.push("--auth");
  const dev = new ServerProcess(
    [...cliCommand, "dev", "--nodes", `${nodes}`, "--port", `${port}`, ...flags, "--", ...serveFlags],
    {
      // Its nodes outlive it if it is killed.
      lastSignal: "SIGTERM",
    },
  );
  await dev.until("it was ready", () => dev.output().includes("Try, in another terminal:") || undefined);
  return Object.assign(dev, {
    urls: [...dev.output().matchAll(/^ {2}n\d+ {2}(https?:\S+)$/gm)].map(([, url = ""]) => url),
  });
}
