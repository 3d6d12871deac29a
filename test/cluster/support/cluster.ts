/**
 * A cluster of processes that lives as long as a test.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after } from "node:test";
import { Code } from "@connectrpc/connect";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/errors.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { Routing } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { pauseInWait, waitMaxMs } from "../../support/until.ts";
import { client, type Hosts, type Link } from "./host.ts";
import { between, makeHosts } from "./hosts.ts";
import { ClusterNode, type NodeOptions, peerAddressOf } from "./node-process.ts";

const names = "abcdefghijklmnopqrstuvwxyz";
/** An offset that no stream reaches, so a leader rejects an append that expects it. */
const beyondAll = 2n ** 50n;
const askMaxMs = 2_000;
/** More processes starting at once would only slow each other down. */
const startsAtOnce = 3;
/** Characters of each node's output that are printed when a test fails. */
const printedMax = 6_000;

export interface ClusterOptions extends Pick<NodeOptions, "args" | "family"> {
  readonly nodes: number;
  /** The first `voters` nodes bootstrap the cluster. Default: all. */
  readonly voters?: number;
  /** Only the first `start` nodes are started. Default: all. */
  readonly start?: number;
  /** Whether to use the user-space switch, whose links can have delay and loss. */
  readonly switched?: boolean;
  /** A node's data folder. Default: a temporary folder that is removed after the test. */
  readonly dataOf?: (id: string) => string | undefined;
}

type ClusterTest = (cluster: Cluster) => Promise<void>;

/** Runs `body` with a running cluster. Prints the nodes' output if `body` fails, and always stops the nodes. */
export async function withCluster(options: ClusterOptions, body: ClusterTest): Promise<void> {
  const cluster = await Cluster.make(options);
  try {
    await runChecked(cluster, async () => {
      await cluster.start();
      await body(cluster);
    });
  } finally {
    await cluster.close();
  }
}

/**
 * Returns a `withCluster` for the tests of one file that need only their own streams. A test must leave all nodes
 * running. After a test that fails, the next one gets a new cluster.
 */
export function shareCluster(options: ClusterOptions): (body: ClusterTest) => Promise<void> {
  let idle: Cluster | undefined;
  after(() => idle?.close());
  return async (body) => {
    const [cluster, isNew] = [idle ?? (await Cluster.make(options)), idle === undefined];
    idle = undefined;
    try {
      await runChecked(cluster, async () => {
        if (isNew) await cluster.start();
        await body(cluster);
      });
    } catch (error) {
      await cluster.close();
      throw error;
    }
    idle = cluster;
  };
}

async function runChecked(cluster: Cluster, work: () => Promise<void>): Promise<void> {
  try {
    await work();
    // In every test: no node may exit because of another node's behaviour, or fail a call with an internal error.
    // The first text is the wording of version 0.1.0, which runs in the tests of upgrades.
    const faults = ["ends by a fault of its own", "because of a bug", "after an internal error", "Internal error in a"];
    const faulty = cluster.nodes.filter(({ output }) => faults.some((fault) => output.includes(fault)));
    if (faulty.length > 0) throw new Error(`${faulty.map(({ id }) => id).join(", ")} exited or had internal errors`);
  } catch (error) {
    for (const node of cluster.nodes) console.log(`---- node ${node.id}:\n${node.output.slice(-printedMax)}`);
    throw error;
  }
}

export class Cluster {
  readonly hosts: Hosts;
  readonly nodes: ClusterNode[] = [];
  readonly #options: ClusterOptions;
  readonly #folder: string;

  private constructor(hosts: Hosts, options: ClusterOptions) {
    this.hosts = hosts;
    this.#options = options;
    this.#folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-cluster-"));
  }

  /** Creates the hosts and nodes, but starts no node. */
  static async make(options: ClusterOptions): Promise<Cluster> {
    const cluster = new Cluster(await makeHosts({ switched: options.switched ?? false }), options);
    const hosts = [];
    for (const id of names.slice(0, options.nodes)) hosts.push(await cluster.hosts.add(id));
    const { family = 4, args } = options;
    const seeds = hosts.map((host) => peerAddressOf(host, family));
    for (const [i, host] of hosts.entries()) {
      const id = host.name;
      const begins = i < (options.voters ?? options.nodes);
      cluster.nodes.push(
        new ClusterNode({
          ...{ id, host, data: cluster.#dataOf(id), seeds, family },
          ...(begins ? { bootstrapExpect: options.voters ?? options.nodes } : {}),
          ...(args && { args }),
        }),
      );
    }
    return cluster;
  }

  #dataOf(id: string): string {
    return this.#options.dataOf?.(id) ?? path.join(this.#folder, id);
  }

  /** Starts nodes; resolves when they are ready. */
  async start(): Promise<void> {
    const { start, voters, nodes } = this.#options;
    const due = this.nodes.slice(0, start);
    for (let i = 0; i < due.length; ) {
      // The nodes that bootstrap the cluster wait for each other.
      const together = due.slice(i, i === 0 ? (voters ?? nodes) : i + startsAtOnce);
      for (const node of together) node.start();
      await Promise.all(together.map((node) => node.ready()));
      i += together.length;
    }
  }

  node(id: string): ClusterNode {
    const found = this.nodes.find((node) => node.id === id);
    if (!found) throw new Error(`there is no node ${id}`);
    return found;
  }

  others(node: ClusterNode): ClusterNode[] {
    return this.nodes.filter((other) => other !== node);
  }

  /** Waits until a running, reachable node says that it leads the stream, and returns that node. */
  async leaderOf(stream: string, among: readonly ClusterNode[] = this.nodes): Promise<ClusterNode> {
    const begin = performance.now();
    while (performance.now() - begin < waitMaxMs) {
      for (const node of among) if (node.isUp && (await isLeading(node, stream))) return node;
      await pauseInWait(begin);
    }
    throw new Error(`${stream} has no leader after ${waitMaxMs} ms`);
  }

  /** All links of a host, including those to the test's clients. */
  linksOf(node: ClusterNode): Link[] {
    return between([node.host.name], [...this.#hostNames(), client]);
  }

  /** All links between nodes of two sides. */
  linksBetween(one: readonly ClusterNode[], other: readonly ClusterNode[]): Link[] {
    const hostsOf = (nodes: readonly ClusterNode[]) => nodes.map(({ host }) => host.name);
    return between(hostsOf(one), hostsOf(other));
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.end("SIGKILL")));
    await this.hosts.close();
    fs.rmSync(this.#folder, { recursive: true, force: true });
  }

  #hostNames(): string[] {
    return this.nodes.map(({ host }) => host.name);
  }
}

/** Probes with an append that can't succeed. The leader rejects its expected offset; other nodes reject it earlier. */
async function isLeading(node: ClusterNode, stream: string): Promise<boolean> {
  const connection = connectTo(node.url);
  // The value is valid in a stream of JSON, too.
  const records = [{ value: Buffer.from("0") }];
  const append = { stream, records, expectedOffset: beyondAll, routing: Routing.REFUSE };
  try {
    await connection.client.log.append(append, { timeoutMs: askMaxMs, signal: AbortSignal.timeout(askMaxMs) });
    return false;
  } catch (error) {
    const { code, detail } = toRequestError(error);
    return code === Code.FailedPrecondition && detail?.reason === Reason.OFFSET_TAKEN;
  } finally {
    connection.close();
  }
}
