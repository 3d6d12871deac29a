/**
 * Data folders that outlive a run of `idle.ts`, and the nodes that run on them under a memory limit.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { memoryLimit } from "../../test/overload/support/memory-limit.ts";
import { startCluster } from "../../test/support/cluster.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { host, type oneNode, type threeNodes } from "../cluster/setups.ts";

export type Setup = typeof oneNode | typeof threeNodes;

/** What a later run needs to continue. */
interface Progress {
  /** On other ports, the nodes would first have to find each other again. */
  readonly ports?: readonly number[];
  /** The idle streams below this number exist. Absent: the busy ones may be missing too. */
  readonly idle?: number;
  readonly isStoppedCleanly?: boolean;
  /** The time that an unfinished replacement has taken so far. */
  readonly replacingMs?: number | undefined;
}

export class KeptNodes {
  readonly folder: string;
  readonly setup: Setup;
  readonly #memoryBytes: number;
  /** Whether the kernel enforced the memory limit in the last run. */
  isLimitEnforced = false;

  constructor(folder: string, setup: Setup, memoryBytes: number) {
    this.folder = folder;
    this.setup = setup;
    this.#memoryBytes = memoryBytes;
    fs.mkdirSync(folder, { recursive: true });
  }

  get progress(): Progress {
    return fs.existsSync(this.#file) ? JSON.parse(fs.readFileSync(this.#file, "utf8")) : {};
  }

  save(changed: Progress): void {
    fs.writeFileSync(`${this.#file}.new`, JSON.stringify({ ...this.progress, ...changed }));
    fs.renameSync(`${this.#file}.new`, this.#file);
  }

  /** Spawns the nodes, calls `work` without waiting for them, and stops them cleanly. */
  async spawned<T>(work: (nodes: readonly ClusterNode[]) => Promise<T>, args: readonly string[] = []): Promise<T> {
    const { setup, folder } = this;
    const { ports = await freePorts(host, 2 * setup.nodes.length) } = this.progress;
    this.save({ ports, isStoppedCleanly: false });
    using limits = new DisposableStack();
    const nodes = setup.nodes.map((id, at) => {
      const { wrapper, isEnforced } = limits.use(memoryLimit(this.#memoryBytes, path.join(folder, `${id}.limit`)));
      this.isLimitEnforced = isEnforced;
      return { id, port: ports[2 * at], program: [...(isEnforced ? wrapper : []), ...setup.program] };
    });
    const env = { ...process.env, UV_THREADPOOL_SIZE: "16" };
    const processOptions = (node: ClusterNode) => ({ ...setup.processOptions(node), env });
    await using cluster = await startCluster({ ...setup, nodes, args, processOptions, folder, start: 0 });
    for (const node of cluster.nodes) node.start();
    const result = await work(cluster.nodes);
    await cluster.end("SIGTERM");
    this.save({ isStoppedCleanly: true });
    return result;
  }

  /** Like `spawned`, once the nodes are ready. */
  ready<T>(work: (nodes: readonly ClusterNode[]) => Promise<T>, args: readonly string[] = []): Promise<T> {
    return this.spawned(async (nodes) => {
      await Promise.all(nodes.map((node) => node.ready()));
      return await work(nodes);
    }, args);
  }

  get #file(): string {
    return path.join(this.folder, "progress.json");
  }
}
