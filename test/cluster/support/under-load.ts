import type { Cluster, ClusterOptions } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { chooseSeed, seeded } from "../../support/seeded.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { judge } from "./judge.ts";
import { Load, type LoadOptions } from "./load.ts";

/** Appends succeed again within this time after a fault is over, on a slow machine too. */
export const backMaxMs = 60_000;

const stream = "history";

/** The context of a fault: a cluster whose clients keep appending and reading. */
export interface Scene {
  readonly cluster: Cluster;
  readonly load: Load;
  /** The stream that the clients use. */
  readonly stream: string;
}

export interface UnderLoadOptions extends ClusterOptions, Pick<LoadOptions, "replicationFactor"> {
  /** The nodes at which the stream is tailed. Default: all. */
  readonly followAt?: (cluster: Cluster) => readonly ClusterNode[];
}

/**
 * Runs `fault` on a cluster under load. Afterwards checks that appends succeed again, and that all responses were
 * correct.
 */
export async function underLoad(
  name: string,
  options: UnderLoadOptions,
  fault: (scene: Scene) => Promise<void>,
): Promise<void> {
  const random = seeded(chooseSeed(name), 16);
  await withCluster(options, async (cluster) => {
    const { replicationFactor, followAt = () => cluster.nodes } = options;
    const load = await Load.start({
      ...{ nodes: cluster.nodes, stream, random, followAt: followAt(cluster) },
      ...(replicationFactor !== undefined && { replicationFactor }),
    });
    try {
      await load.nextAck(backMaxMs);
      await fault({ cluster, load, stream });
      await load.nextAck(backMaxMs);
      const up = cluster.nodes.filter(({ isUp }) => isUp);
      await judge(load, up, stream);
    } finally {
      // Otherwise the clients of a failed test would keep running during the next one.
      load.abandon();
    }
  });
}

/** Resolves after `ms`. */
export function passed(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
