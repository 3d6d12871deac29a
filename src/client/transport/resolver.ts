/**
 * Finds the nodes of a cluster.
 * @module
 */
import { Code } from "@connectrpc/connect";
import {
  type GetServersResponse,
  type Server,
  ServerHealth,
  ServerState,
  type WatchServersResponse,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import type { NodeClient, TailraceClient } from "../common/client.ts";
import { toRequestError } from "../common/errors.ts";
import { Watchdog } from "../common/retry.ts";

/** A node that a resolver has discovered. */
export interface FoundNode {
  /** URL of the node's API. */
  readonly url: string;
  /**
   * The node's cluster id and node id. The client uses the URL only if the node at that URL reports the same identity.
   * If absent, any node is accepted.
   */
  readonly identity?: string | undefined;
  readonly region?: string | undefined;
  /** Streams that the node leads. The list may be incomplete. */
  readonly leads?: readonly string[] | undefined;
  /** The URL is a configured one, and a node has named it as near. The client uses it without a check. */
  readonly isNear?: boolean | undefined;
}

/**
 * Yields the list of serving nodes, and a new list after each change. If the resolver ends or fails, the client calls
 * it again after a delay.
 * @param client A client of a reachable node.
 * @param signal Aborts when the client is closed or idle.
 * @param addresses The configured addresses.
 */
export type Resolver = (
  client: TailraceClient,
  signal: AbortSignal,
  addresses?: string[],
) => AsyncIterable<readonly FoundNode[]>;

/**
 * Timeout of `GetServers`. A node that takes longer counts as dead, so the timeout must be long enough for a busy node.
 */
export const checkMaxMs = 10_000;
/**
 * For each node, a response names at most this many of the streams that the node leads. The client learns the leaders
 * of other streams from NOT_LEADER errors.
 */
const namesMax = 100;

/**
 * Asks a node for the list of the cluster's nodes, then watches that list for changes. A caller that may not list them
 * learns which of its own addresses are near that node.
 */
export const clusterNodes: Resolver = async function* (client, signal, addresses = []) {
  const knownUrls = addresses.length > 1 ? addresses : [];
  const ifDenied = () => nodesIfDenied(client, signal, checkMaxMs, knownUrls);
  const first =
    (isPage() && (await ifDenied())) ||
    (await client.cluster.getServers({ namesMax }, { signal, timeoutMs: checkMaxMs }).catch(async (error) => {
      const mayAsk = knownUrls.length > 0 && toRequestError(error, signal).kind === "refused";
      const near = mayAsk && (await ifDenied());
      if (!near) throw error;
      return near;
    }));
  if (Array.isArray(first)) return yield first;
  yield nodesIn(first);
  // Don't watch in a browser: browsers allow only a few HTTP/1.1 connections per server, and the page's readers may
  // need them all.
  if (first.servers.length < 2 || isPage()) return;
  const watchdog = new Watchdog(signal);
  try {
    for await (const response of client.cluster.watchServers({ namesMax }, { signal: watchdog.signal })) {
      watchdog.reset();
      yield nodesIn(response);
    }
  } finally {
    watchdog.end();
  }
};

/**
 * The identity of the node that answers. Empty if this caller may not see it, and undefined if the node is starting or
 * stopping.
 * @throws {RequestError} No node answered.
 */
export async function identityAt(
  client: TailraceClient,
  signal: AbortSignal,
  timeoutMs: number,
): Promise<string | undefined> {
  try {
    if (isPage() && (await nodesIfDenied(client, signal, timeoutMs))) return "";
    const { cluster, servers } = await client.cluster.getServers({ namesMax: 1 }, { signal, timeoutMs });
    return identityOf(cluster?.id, servers.find(({ isSelf }) => isSelf)?.id);
  } catch (error) {
    const failure = toRequestError(error, signal);
    if (failure.detail?.reason === Reason.NOT_READY) return undefined;
    if (failure.detail !== undefined) return "";
    throw failure;
  }
}

/**
 * The near nodes among `knownUrls`, if the caller may not list the nodes. A page asks this first, because browsers log
 * each denied request as an error.
 */
async function nodesIfDenied(
  { access }: Partial<NodeClient>,
  signal: AbortSignal,
  timeoutMs: number,
  knownUrls: string[] = [],
): Promise<FoundNode[] | undefined> {
  if (access === undefined) return undefined;
  try {
    const { permissions, nearUrls } = await access.getCaller({ knownUrls }, { signal, timeoutMs });
    if (permissions.some(({ operation }) => operation === "observe")) return undefined;
    return nearUrls.filter((url) => knownUrls.includes(url)).map((url) => ({ url, isNear: true }));
  } catch (error) {
    // An older node, or a proxy that doesn't forward this call.
    if (toRequestError(error, signal).code === Code.Unimplemented) return undefined;
    throw error;
  }
}

/** Whether this code runs in a web page or a web worker. */
export function isPage(): boolean {
  return "onLine" in (globalThis.navigator ?? {});
}

/** The nodes that are up and serving, in the order of the response. */
function nodesIn({ cluster, servers }: GetServersResponse | WatchServersResponse): FoundNode[] {
  const isServing = ({ apiUrl, state, health }: Server) =>
    apiUrl !== "" &&
    (state === ServerState.ALIVE || state === ServerState.SUSPECT) &&
    health !== ServerHealth.STOPPING &&
    health !== ServerHealth.STARTING;
  return servers.filter(isServing).map(({ id, apiUrl, region, leadsStreams }) => ({
    url: apiUrl,
    identity: identityOf(cluster?.id, id),
    region,
    leads: leadsStreams,
  }));
}

/** A node id alone is not unique across clusters. */
function identityOf(clusterId = "", nodeId = ""): string {
  return `${clusterId}/${nodeId}`;
}
