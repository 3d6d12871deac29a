import * as path from "node:path";
import { present } from "../../../src/base/assert.ts";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { cliCommand, ServerProcess } from "../../support/node-process.ts";

export interface LoopbackNode {
  readonly id: string;
  readonly region: string;
  readonly role?: "observer";
  /** The command and first arguments to run instead of the current version. */
  readonly program?: readonly string[];
  /** More arguments of `serve`. */
  readonly args?: readonly string[];
}

/** Nodes with regions and roles on 127.0.0.1, where a browser can reach them. Each keeps its addresses when it restarts. */
export class LoopbackCluster {
  readonly #folder: string;
  readonly #nodes: readonly LoopbackNode[];
  readonly #addresses: readonly string[];
  readonly #processes = new Map<string, ServerProcess>();

  private constructor(folder: string, nodes: readonly LoopbackNode[], ports: readonly number[]) {
    this.#folder = folder;
    this.#nodes = nodes;
    this.#addresses = ports.map((port) => `127.0.0.1:${port}`);
  }

  /** Resolves when all nodes are ready. */
  static async start(folder: string, nodes: readonly LoopbackNode[]): Promise<LoopbackCluster> {
    const cluster = new LoopbackCluster(folder, nodes, await freePorts("127.0.0.1", 2 * nodes.length));
    await Promise.all(nodes.map(({ id }) => cluster.start(id)));
    return cluster;
  }

  url(id: string): string {
    return `http://${this.#addresses[this.#indexOf(id)]}`;
  }

  process(id: string): ServerProcess {
    return present(this.#processes.get(id), `node ${id} was started`);
  }

  /** Resolves when the node is ready. */
  async start(id: string, changed: Pick<LoopbackNode, "program" | "args"> = {}): Promise<void> {
    const at = this.#indexOf(id);
    const {
      region,
      role,
      program = cliCommand,
      args = [],
    } = { ...present(this.#nodes[at], `there is a node ${id}`), ...changed };
    const peers = this.#addresses.slice(this.#nodes.length);
    const voters = this.#nodes.filter((node) => node.role === undefined).length;
    const started = new ServerProcess([
      ...[...program, "serve", "--data", path.join(this.#folder, id), "--listen", `${this.#addresses[at]}`],
      ...["--node-id", id, "--region", region, "--peer-listen", `${peers[at]}`, "--seeds", peers.join()],
      ...(role === undefined ? ["--bootstrap-expect", `${voters}`] : ["--role", role]),
      ...args,
    ]);
    this.#processes.set(id, started);
    await started.ready(this.url(id));
  }

  async close(): Promise<void> {
    await Promise.all([...this.#processes.values()].map((node) => node.end("SIGKILL")));
  }

  #indexOf(id: string): number {
    return this.#nodes.findIndex((node) => node.id === id);
  }
}
