/**
 * Connects a command to a cluster, through the client library.
 * - Calls go to the first address of `--server` that is up. So a proxy or a tunnel is not bypassed, and `--routing` and
 *   `--consistency local` refer to the node that the user named.
 * - If all those addresses are down, a command that runs for long continues at a node that it has discovered.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { pause } from "../../client/common/retry.ts";
import {
  clusterNodes,
  connect,
  type NodeClient,
  RequestError,
  type Resolver,
  toRequestError,
} from "../../client/index.ts";
import { checkMaxMs } from "../../client/transport/resolver.ts";
import { checkMayHaveToken, mayHaveToken } from "./bearer-token.ts";
import { type Connection, closingAfter, NodeTransports, withClient } from "./connection.ts";
import { type Credentials, givenCredentials } from "./credentials.ts";
import type { Addresses } from "./options.ts";

/** The first address usually responds within this time. After it, all others are probed together. */
const headStartMs = 250;

interface ClusterOptions {
  /** Whether to discover the other nodes. That needs the permission `observe`, and isn't worth it for a few calls. */
  readonly discovers: boolean;
  /** Delays the discovery. */
  readonly afterMs?: number;
  /** Default: those of the command. */
  readonly credentials?: Credentials;
}

/**
 * Returns a client that connects on its first request.
 * @throws {CommandError} A connection is not encrypted, and there is a token to send.
 */
export function connectToCluster(
  addresses: Addresses,
  { discovers, afterMs = 0, credentials = givenCredentials() }: ClusterOptions,
): Connection<NodeClient> {
  checkAddresses(addresses, credentials);
  const transports = new NodeTransports({ credentials });
  const tailrace = connect(addresses, {
    transport: (address) => transports.to(address),
    resolver: discovers ? otherNodes(performance.now() + afterMs, credentials) : async function* () {},
    picker: "configured",
  });
  return {
    client: tailrace.services,
    hasNewCredential: () => transports.hasNewCredential(),
    close() {
      void tailrace.close();
      transports.close();
    },
  };
}

/** Calls the cluster, then closes the connections. @throws {RequestError} The request failed. */
export async function withCluster<T>(
  addresses: Addresses,
  call: (client: NodeClient) => Promise<T>,
  options: ClusterOptions = { discovers: false },
): Promise<T> {
  return await closingAfter(connectToCluster(addresses, options), call);
}

/**
 * Moves the first address at which a node responds to the front. This is for calls that the client can't repeat at the
 * next address, such as `AppendStream`, and for diagnosis: without a leader, a node with an empty disk rejects all calls.
 */
export async function reachableFirst(addresses: Addresses): Promise<Addresses> {
  if (addresses.length === 1) return addresses;
  checkAddresses(addresses);
  const chosen = new AbortController();
  const probes = addresses.map((address, at) => ({
    address,
    result: probe(address, at === 0 ? 0 : headStartMs, chosen.signal),
  }));
  let best: string | undefined;
  for (const { address, result } of probes) {
    const state = await result;
    if (state === "unready") best ??= address;
    if (state !== "responds") continue;
    best = address;
    break;
  }
  chosen.abort();
  return best === undefined ? addresses : [best, ...addresses.filter((other) => other !== best)];
}

/** A permanent error counts as a response: the command's own call then reports it. */
async function probe(
  address: string,
  delayMs: number,
  signal: AbortSignal,
): Promise<"responds" | "unready" | "silent"> {
  await pause(delayMs, signal);
  if (signal.aborted) return "silent";
  try {
    await withClient(address, ({ cluster }) => cluster.getServers({ namesMax: 1 }, { timeoutMs: checkMaxMs, signal }));
    return "responds";
  } catch (error) {
    if (!(error instanceof RequestError && (error.isPassing || error.kind === "unreachable"))) return "responds";
    return error.detail ? "unready" : "silent";
  }
}

function checkAddresses(addresses: Addresses, { token } = givenCredentials()): void {
  if (token !== undefined) for (const address of addresses) checkMayHaveToken(address);
}

/** Polls the list of nodes. A watch would count toward the caller's limit on open calls. */
function otherNodes(startMs: number, { token }: Credentials): Resolver {
  const hasToken = token !== undefined;
  let isCluster = false;
  let isDenied = false;
  return async function* (client, signal) {
    // Each denied call is an entry in the audit log, so ask only once.
    if (isDenied) return yield [];
    if (performance.now() < startMs) await pause(startMs - performance.now(), signal);
    try {
      for await (const nodes of clusterNodes(client, signal)) {
        // The address of a standalone node is no fallback: it would only bypass the proxy in front of that node.
        isCluster ||= nodes.length > 1;
        return yield nodes.filter(({ url }) => isCluster && (!hasToken || (URL.canParse(url) && mayHaveToken(url))));
      }
    } catch (error) {
      isDenied = toRequestError(error).code === Code.PermissionDenied;
      throw error;
    }
  };
}
