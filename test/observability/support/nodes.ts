/**
 * Node processes that listen on loopback, so that default settings don't count as an exposure.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as os from "node:os";
import * as path from "node:path";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { cliCommand, ServerProcess } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";

export interface LoopbackOptions {
  /** More arguments of `serve`. */
  readonly args?: readonly string[];
  /** The command and first arguments to run instead of `cliCommand`. */
  readonly program?: readonly string[];
  /** For a node with TLS: the authority of its certificate, in PEM. */
  readonly ca?: string;
  readonly data?: string;
}

/** A node that keeps its address across restarts. */
export class LoopbackNode {
  readonly id: string;
  readonly url: string;
  readonly data: string;
  readonly ca: string | undefined;
  readonly #command: readonly string[];
  process: ServerProcess;

  constructor(folder: string, id: string, port: number, options: LoopbackOptions) {
    const { args = [], program = cliCommand, ca, data = path.join(folder, id) } = options;
    this.id = id;
    this.url = `${ca === undefined ? "http" : "https"}://127.0.0.1:${port}`;
    this.data = data;
    this.ca = ca;
    this.#command = [...program, "serve", "--data", data, "--listen", `127.0.0.1:${port}`, "--node-id", id, ...args];
    this.process = new ServerProcess(this.#command);
  }

  restart(): void {
    this.process = new ServerProcess(this.#command);
  }

  ready(): Promise<void> {
    return this.process.ready(this.url, this.ca);
  }
}

/** Starts a standalone node, without waiting for it. */
export async function launchStandalone(folder: string, options: LoopbackOptions = {}, id = "a"): Promise<LoopbackNode> {
  const [port = 0] = await freePorts("127.0.0.1", 1);
  return new LoopbackNode(folder, id, port, options);
}

export type ThreeNodes = readonly [LoopbackNode, LoopbackNode, LoopbackNode];

/** Starts the voters a, b and c, without waiting for them. */
export async function launchCluster(
  folder: string,
  optionsOf: (id: string, peerPort: number) => LoopbackOptions | Promise<LoopbackOptions> = () => ({}),
): Promise<ThreeNodes> {
  const [first = 0] = await freePorts("127.0.0.1", 6);
  const seeds = [3, 4, 5].map((at) => `127.0.0.1:${first + at}`).join();
  const launch = async (id: string, at: number) => {
    const peerPort = first + 3 + at;
    const { args = [], ...options } = await optionsOf(id, peerPort);
    const peers = ["--peer-listen", `127.0.0.1:${peerPort}`, "--seeds", seeds, "--bootstrap-expect", "3"];
    return new LoopbackNode(folder, id, first + at, { ...options, args: [...peers, ...args] });
  };
  return await Promise.all([launch("a", 0), launch("b", 1), launch("c", 2)]);
}

/** Runs `body` once the nodes are ready, and always kills them afterwards. */
export async function withNodes(nodes: readonly LoopbackNode[], body: () => Promise<void>): Promise<void> {
  try {
    await Promise.all(nodes.map((node) => node.ready()));
    await body();
  } catch (error) {
    for (const { id, process } of nodes) console.log(`---- node ${id}:\n${process.output().slice(-1_500)}`);
    throw error;
  } finally {
    await Promise.all(nodes.map(({ process }) => process.end("SIGKILL")));
  }
}

/**
 * A command that runs `program` with a folder in the place of /sys/fs/cgroup. Nothing enforces the limits in its files.
 */
export function withControlGroups(folder: string, program: readonly string[] = cliCommand): string[] {
  return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"', folder, ...program];
}

export const needsMounts = unless(
  spawnSync("unshare", ["--mount", "mount", "--bind", os.tmpdir(), "/sys/fs/cgroup"]).status === 0,
  "a process can't get mounts of its own",
);
