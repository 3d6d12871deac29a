/**
 * A cluster in which a test injects a fault while its metrics are recorded.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { withClient } from "../../../src/cli/common/connection.ts";
import { lead } from "../../cluster/support/servers.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import type { ClusterNode, NodeOptions } from "../../support/cluster-node.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { needsPrometheus } from "./prometheus.ts";
import { metricsOf, Recording } from "./recording.ts";

export const stream = "orders";

type ThreeNodes = readonly [ClusterNode, ClusterNode, ClusterNode];

export class Scenes {
  /** A separate volume, because the machine's own disk may be almost full, which would fire an alert. */
  readonly #volume = SmallVolume.mount(4 * 2 ** 30);
  /** Options for `test`. */
  readonly options = {
    timeout: 900_000,
    ...needsPrometheus,
    ...unless(this.#volume instanceof SmallVolume, `no tmpfs can be mounted: ${this.#volume}`),
  };

  /** A new folder, on a volume with free space. */
  folder(): string {
    assert.ok(this.#volume instanceof SmallVolume);
    return fs.mkdtempSync(path.join(this.#volume.folder, "scene-"));
  }

  /** Records three nodes while `body` runs, and returns the alerts that fired. */
  async cluster(
    body: (nodes: ThreeNodes, recording: Recording) => Promise<void>,
    optionsOf: (id: string, peerPort: number) => Partial<NodeOptions> | Promise<Partial<NodeOptions>> = () => ({}),
  ): Promise<Map<string, number>> {
    const folder = this.folder();
    const recording = await withCluster({ nodes: 3, start: 0, folder }, async (cluster) => {
      const nodes = [cluster.node("a"), cluster.node("b"), cluster.node("c")] as const;
      for (const node of nodes) node.start(await optionsOf(node.id, node.peerPort));
      await cluster.ready();
      await untilLed(nodes);
      const recording = new Recording(nodes);
      await body(nodes, recording);
      return recording;
    });
    fs.rmSync(folder, { recursive: true });
    return recording.alerts();
  }

  /** Like `cluster`, for a standalone node. */
  standalone(
    options: Partial<NodeOptions>,
    body: (node: ClusterNode, recording: Recording) => Promise<void>,
  ): Promise<Map<string, number>> {
    return withCluster({ nodes: [options], standalone: true, folder: this.folder() }, async (cluster) => {
      const recording = new Recording(cluster.nodes);
      await body(cluster.node(0), recording);
      return recording.alerts();
    });
  }
}

/** Creates the stream on all nodes, and makes the first node lead both it and the catalogue. */
export async function ledByFirst(nodes: ThreeNodes): Promise<void> {
  await append(nodes[0]);
  const votes = new RegExp(`^tailrace_group_role\\{stream="${stream}",role="(leader|follower)"\\} 1`, "m");
  await untilAll(nodes, votes);
  await lead(nodes[0], stream);
  await lead(nodes[0], "_meta");
  await untilLed(nodes);
}

export async function append({ url }: ClusterNode, valueBytes = 10): Promise<void> {
  const records = [{ value: new Uint8Array(valueBytes) }];
  await despiteElections(() => withClient(url, ({ log }) => log.append({ stream, records })));
}

/** Repeats a call until it succeeds: leaders change at any time on a busy machine. */
export async function despiteElections(call: () => Promise<unknown>): Promise<void> {
  let failure: unknown;
  const succeeds = async () => {
    try {
      await call();
      return true;
    } catch (error) {
      failure = error;
      return false;
    }
  };
  await until(succeeds, () => String(failure));
}

export async function untilLed(nodes: readonly ClusterNode[]): Promise<void> {
  await untilAll(nodes, /^tailrace_groups_leaderless 0$/m);
}

/** Resolves when the metrics of each node match. */
export async function untilAll(nodes: readonly ClusterNode[], pattern: RegExp): Promise<void> {
  for (const node of nodes) {
    const matches = async () => {
      if (pattern.test(await metricsOf(node).catch(() => ""))) return true;
      await new Promise((resolve) => setTimeout(resolve, 100));
      return false;
    };
    await until(matches, () => `${pattern} at ${node.id}`);
  }
}
