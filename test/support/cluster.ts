/**
 * Clusters of `tailrace serve` processes, for tests and benchmarks. By default all nodes listen on 127.0.0.1, which
 * needs no privileges.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { present } from "../../src/base/assert.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { between, client, type Host, type Hosts, type Link } from "../cluster/support/host.ts";
import { isLeading } from "../cluster/support/leader-probe.ts";
import type { TestAuthority } from "./certificates.ts";
import { ClusterNode, mutualTls, type NodeOptions, peerAddressOf } from "./cluster-node.ts";
import { until } from "./until.ts";

const defaultIds = "abcdefghijklmnopqrstuvwxyz";
const thisMachine: Host = { name: client, ipv4: "127.0.0.1", wrapper: [] };
/** More processes starting at once would only slow each other down. */
const startsAtOnce = 3;
/** Characters of each node's output that are printed after a failure. */
const printedMax = 6_000;

/**
 * Arguments of `serve` for tests whose calls must outlast an election without a retry. On a busy machine, that can take
 * longer than the default wait.
 */
export const patientArgs = ["--leader-max-wait-ms", "30000"];

/** A node's id, or the options in which it differs from the rest of the cluster. */
export type NodeSpec = string | Partial<NodeOptions>;

export interface ClusterOptions
  extends Pick<NodeOptions, "program" | "args" | "family" | "standalone" | "processOptions"> {
  /** The nodes, or their number. The default ids are a, b, c and so on. */
  readonly nodes: number | readonly NodeSpec[];
  /** The first `voters` nodes bootstrap the cluster. Default: all but the observers, which must come last. */
  readonly voters?: number;
  /** Only the first `start` nodes are started. Default: all. */
  readonly start?: number;
  /** Both ports use mutual TLS, with certificates of this authority. */
  readonly tls?: TestAuthority;
  /** Gives each node its own host: `separateHosts` or `switchedHosts` of test/cluster/support/hosts.ts. */
  readonly network?: () => Promise<Hosts>;
  /** Holds a data folder for each node, named by its id. Default: a temporary folder that `close` removes. */
  readonly folder?: string;
}

/** Resolves when the started nodes are ready. If one of them fails, no process is left. */
export async function startCluster(options: ClusterOptions): Promise<Cluster> {
  const specs: Partial<NodeOptions>[] =
    typeof options.nodes === "number"
      ? Array.from({ length: options.nodes }, () => ({}))
      : options.nodes.map((spec) => (typeof spec === "string" ? { id: spec } : spec));
  const { voters = specs.filter(({ role }) => role !== "observer").length } = options;
  const cluster = new Cluster(options, await options.network?.());
  try {
    await cluster.add(specs.map((spec, at) => (at < voters ? { bootstrapExpect: voters, ...spec } : spec)));
    const due = cluster.nodes.slice(0, options.start).map(({ id }) => id);
    // The nodes that bootstrap the cluster wait for each other.
    await cluster.start(due.splice(0, voters));
    while (due.length > 0) await cluster.start(due.splice(0, startsAtOnce));
    return cluster;
  } catch (error) {
    cluster.printOutput();
    await cluster.close();
    throw error;
  }
}

export class Cluster {
  readonly nodes: ClusterNode[] = [];
  readonly #options: ClusterOptions;
  readonly #hosts: Hosts | undefined;
  readonly #folder: string;

  constructor(options: ClusterOptions, hosts: Hosts | undefined) {
    this.#options = options;
    this.#hosts = hosts;
    this.#folder = options.folder ?? fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-cluster-"));
  }

  get hosts(): Hosts {
    return present(this.#hosts, "the cluster was started with a `network`");
  }

  get urls(): string[] {
    return this.nodes.map(({ url }) => url);
  }

  /** The node with this id, or at this index. */
  node(which: string | number): ClusterNode {
    const found = typeof which === "number" ? this.nodes[which] : this.nodes.find(({ id }) => id === which);
    return present(found, `there is a node ${which}`);
  }

  others(node: ClusterNode): ClusterNode[] {
    return this.nodes.filter((other) => other !== node);
  }

  /** Adds nodes, but doesn't start them. Their seeds are all nodes of the cluster. */
  async add(specs: readonly Partial<NodeOptions>[]): Promise<void> {
    const { tls } = this.#options;
    const ports = this.#hosts ? [] : await freePorts(thisMachine.ipv4, 2 * specs.length);
    const added: NodeOptions[] = [];
    for (const spec of specs) {
      const id = spec.id ?? present(defaultIds[this.nodes.length + added.length], "a letter is left for the id");
      const host = spec.host ?? (await this.#hosts?.add(id)) ?? thisMachine;
      const [port] = ports.splice(0, 2);
      const secured = tls && (await mutualTls(tls, { id, host }));
      added.push({ ...this.#options, id, host, port, data: path.join(this.#folder, id), ...secured, ...spec });
    }
    const seeds = [...this.nodes.map(({ peerAddress }) => peerAddress), ...added.map(peerAddressOf)];
    this.nodes.push(...added.map((options) => new ClusterNode({ seeds, ...options })));
  }

  /** Starts these nodes, or all, at the same time. Resolves when they are ready. */
  async start(ids?: readonly string[]): Promise<void> {
    for (const node of this.#select(ids)) node.start();
    await this.ready(ids);
  }

  async ready(ids?: readonly string[]): Promise<void> {
    await Promise.all(this.#select(ids).map((node) => node.ready()));
  }

  /** Ends these nodes, or all, at the same time. */
  async end(signal: "SIGKILL" | "SIGTERM", ids?: readonly string[]): Promise<void> {
    await Promise.all(this.#select(ids).map((node) => node.end(signal)));
  }

  /** Stops these nodes, or all, before it starts any of them again. */
  async restart(ids?: readonly string[]): Promise<void> {
    await this.end("SIGTERM", ids);
    await this.start(ids);
  }

  /** Waits until a running, reachable node says that it leads the stream, and returns that node. */
  async leaderOf(stream: string, among: readonly ClusterNode[] = this.nodes): Promise<ClusterNode> {
    let leader: ClusterNode | undefined;
    const hasLeader = async () => {
      for (const node of among) if (!leader && node.isUp && (await isLeading(node, stream))) leader = node;
      return leader !== undefined;
    };
    await until(hasLeader, () => `${stream} has no leader`);
    return present(leader, "the wait has found it");
  }

  /** All links of a host, including those to the test's clients. */
  linksOf(node: ClusterNode): Link[] {
    return between([node.host.name], [...hostNames(this.nodes), client]);
  }

  /** All links between nodes of two sides. */
  linksBetween(one: readonly ClusterNode[], other: readonly ClusterNode[]): Link[] {
    return between(hostNames(one), hostNames(other));
  }

  printOutput(): void {
    for (const { id, output } of this.nodes) console.log(`---- node ${id}:\n${output.slice(-printedMax)}`);
  }

  async close(): Promise<void> {
    await this.end("SIGKILL");
    await this.#hosts?.close();
    if (this.#options.folder === undefined) fs.rmSync(this.#folder, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #select(ids: readonly string[] | undefined): ClusterNode[] {
    return ids?.map((id) => this.node(id)) ?? this.nodes;
  }
}

function hostNames(nodes: readonly ClusterNode[]): string[] {
  return nodes.map(({ host }) => host.name);
}
