/**
 * Puts one node of a cluster behind a slow link, and watches it catch up.
 * @module
 */
import { randomBytes } from "node:crypto";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { GetServersResponse, Lag } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { getText } from "../../support/certificates.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { serversAt } from "./servers.ts";

export interface SlowLink {
  readonly kbitPerSecond: number;
  readonly roundTripMs: number;
}

/** All traffic between the node and its peers shares one line in each direction. The test's own requests don't use it. */
export async function slowDown(cluster: Cluster, far: ClusterNode, link: SlowLink): Promise<void> {
  const bottleneck = { bitsPerSecond: 1000 * link.kbitPerSecond, queueMs: 1000 };
  const quality = { delayMs: link.roundTripMs / 2, jitterMs: 0, loss: 0, bottleneck };
  const links = cluster.linksBetween([far], cluster.others(far));
  for (const end of ["from", "to"] as const) {
    const direction = links.filter((one) => one[end] === far.host.name);
    await cluster.hosts.setNetwork(quality, direction);
  }
}

/** Appends batches of one incompressible record each. */
export async function appendRandom(
  node: ClusterNode,
  stream: string,
  { count, bytes }: { readonly count: number; readonly bytes: number },
): Promise<void> {
  const { client, close } = connectTo(node.url);
  try {
    for (let i = 0; i < count; i++) await client.log.append({ stream, records: [{ value: randomBytes(bytes) }] });
  } finally {
    close();
  }
}

/** Whether a node's gossip has a member that is suspected or dead. */
export async function suspectsAny({ url }: ClusterNode): Promise<boolean> {
  const page = await getText(`${url}/metrics`, undefined);
  return /^tailrace_gossip_members\{state="(suspect|dead)"\} [1-9]/m.test(page);
}

/** The largest lag of a node that the other nodes report, with the number of all streams in which it lags. */
export async function lagOf(cluster: Cluster, far: ClusterNode): Promise<Lag | undefined> {
  let answers: (GetServersResponse | undefined)[] = [];
  await until(async () => {
    answers = await Promise.all(cluster.others(far).map(serversAt));
    return !answers.includes(undefined);
  });
  const lags = answers.flatMap((answer) => answer?.servers.find(({ id }) => id === far.id)?.lag ?? []);
  const [worst] = lags.toSorted((a, b) => Number((b.batches ?? 0n) - (a.batches ?? 0n)));
  return worst && { ...worst, streams: lags.reduce((sum, { streams }) => sum + streams, 0n) };
}
