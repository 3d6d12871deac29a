/**
 * Clusters that live as long as a test or a test file, and fail it if a node has had an internal error.
 * @module
 */
import { after } from "node:test";
import { type Cluster, type ClusterOptions, startCluster } from "./cluster.ts";

type ClusterTest<Result = void> = (cluster: Cluster) => Promise<Result>;

/** Runs `body` with a running cluster. Prints the nodes' output if `body` fails, and always stops the nodes. */
export async function withCluster<Result>(options: ClusterOptions, body: ClusterTest<Result>): Promise<Result> {
  const cluster = await startCluster(options);
  return await runChecked(cluster, body).finally(() => cluster.close());
}

/**
 * Returns a `withCluster` for the tests of one file that need only their own streams. A test must leave all nodes
 * running. After a test that fails, the next one gets a new cluster.
 */
export function shareCluster(options: ClusterOptions): (body: ClusterTest) => Promise<void> {
  let idle: Cluster | undefined;
  after(() => idle?.close());
  return async (body) => {
    const cluster = idle ?? (await startCluster(options));
    idle = undefined;
    try {
      await runChecked(cluster, body);
    } catch (error) {
      await cluster.close();
      throw error;
    }
    idle = cluster;
  };
}

async function runChecked<Result>(cluster: Cluster, body: ClusterTest<Result>): Promise<Result> {
  try {
    const result = await body(cluster);
    // In every test: no node may exit because of another node's behaviour, or fail a call with an internal error.
    // The first text is the wording of version 0.1.0, which runs in the tests of upgrades.
    const faults = ["ends by a fault of its own", "because of a bug", "after an internal error", "Internal error in a"];
    const faulty = cluster.nodes.filter(({ output }) => faults.some((fault) => output.includes(fault)));
    if (faulty.length > 0) throw new Error(`${faulty.map(({ id }) => id).join(", ")} exited or had internal errors`);
    return result;
  } catch (error) {
    cluster.printOutput();
    throw error;
  }
}
