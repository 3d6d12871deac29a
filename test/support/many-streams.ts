import * as fs from "node:fs";
import * as path from "node:path";
import { encodeMetaChange } from "../../src/catalogue/change.ts";
import type { LocalStreams } from "../../src/stream/local-streams.ts";
import { rawRequest } from "../protocols/support/raw-call.ts";
import type { ClusterNode } from "./cluster-node.ts";
import { runtimeCommand } from "./runtime.ts";
import { until } from "./until.ts";

/** A command line whose former limit is 10 streams. */
export const tinyThresholdsProgram = runtimeCommand("./tiny-thresholds", import.meta.url);

interface Servers {
  readonly cluster?: { readonly id: string; readonly downgrade?: { readonly blockedBy?: readonly string[] } };
  readonly servers?: readonly { readonly peerAddress: string }[];
}

/**
 * Sets the gate `many_streams` as stream 10,001 would, on a running cluster without TLS whose nodes are all up.
 * @param urls API ports. Resolves when each of these nodes has applied the change.
 */
export async function useManyStreams(urls: readonly string[]): Promise<void> {
  const change = Buffer.from(encodeMetaChange({ kind: "featureUsed", feature: "many_streams" })).toString("base64");
  let last = "";
  const isSetOn = async (url: string) => {
    const { cluster, servers = [] } = JSON.parse(await post(url, "v1.ClusterService/GetServers", {})) as Servers;
    if (cluster?.downgrade?.blockedBy?.includes("many_streams")) return true;
    // Only the leader of `_meta` accepts the change.
    for (const { peerAddress } of servers) {
      last = await post(`http://${peerAddress}`, "peer.v1.PeerService/ChangeTokens", {
        clusterId: cluster?.id,
        change,
      });
    }
    return false;
  };
  for (const url of urls)
    await until(
      () => isSetOn(url),
      () => last,
    );
}

/** Creates the streams `s0`, `s1` and so on, many at a time. */
export async function createStreams(streams: LocalStreams, count: number): Promise<void> {
  const atOnce = 500;
  for (let first = 0; first < count; first += atOnce) {
    const length = Math.min(atOnce, count - first);
    await Promise.all(Array.from({ length }, (_, at) => streams.create(`s${first + at}`, {})));
  }
}

/**
 * How far the nodes have got with a node that was wiped.
 * @returns `voting`: its replicas that vote or sleep, including `_meta`. `queued`: the groups that a node has work for.
 */
export async function replacementOf(wiped: ClusterNode, nodes: readonly ClusterNode[]) {
  const sum = async ({ url }: ClusterNode, series: RegExp) => {
    // A node that is still starting has none of these.
    const page = await fetch(`${url}/metrics`).then((response) => response.text(), String);
    return [...page.matchAll(series)].reduce((sum, { groups }) => sum + Number(groups?.["value"]), 0);
  };
  const voting = await sum(wiped, /^tailrace_groups(_dormant|\{role="(leader|follower)"\}) (?<value>\d+)$/gm);
  let queued = 0;
  for (const node of nodes)
    queued += await sum(node, /^tailrace_(groups_queued|streams_under_replicated) (?<value>\d+)$/gm);
  return { voting, queued };
}

/** Whether a data folder has packed logs. */
export function hasTable(data: string): boolean {
  return fs.readdirSync(path.join(data, "journal")).some((name) => name.startsWith("packed."));
}

async function post(url: string, rpc: string, message: object): Promise<string> {
  const headers = { "content-type": "application/json" };
  const body = Buffer.from(JSON.stringify(message));
  return (await rawRequest(url, { path: `/tailrace.${rpc}`, headers, body })).body.toString();
}
