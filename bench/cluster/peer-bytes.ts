import { spawnSync } from "node:child_process";
import type { ClusterNode } from "../../test/support/cluster-node.ts";

/**
 * Bytes sent so far in both directions over the open connections between nodes, as the kernel counts them. Undefined if
 * `ss` is not installed.
 */
export async function peerBytes(nodes: readonly ClusterNode[]): Promise<number | undefined> {
  const ports = nodes.map(({ peerPort }) => `sport = :${peerPort} or dport = :${peerPort}`).join(" or ");
  const { status, stdout } = spawnSync("ss", ["-tinH", `( ${ports} )`], { encoding: "utf8" });
  if (status !== 0) return undefined;
  // Both ends of each connection are on this machine, and each reports the bytes that it sent.
  return [...stdout.matchAll(/bytes_sent:(\d+)/g)].reduce((sum, [, bytes]) => sum + Number(bytes), 0);
}
