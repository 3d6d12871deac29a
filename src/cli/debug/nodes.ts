/**
 * Calls DebugService on the nodes of a cluster. Nodes don't forward these calls, so each node is called at the URL that
 * it advertises.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { RequestError } from "../../client/index.ts";
import { namesMax, type StatusResponse } from "../../cluster/diagnosis/overview.ts";
import { redacted } from "../../model/redact.ts";
import { type Server, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { reachableFirst } from "../common/cluster-connection.ts";
import { type CommandClient, type ConnectOptions, withClient } from "../common/connection.ts";
import { CommandError } from "../common/exit.ts";
import { Failover } from "../common/failover.ts";
import { isUnknownServer, whatFailed } from "../common/failure.ts";
import { onOneLine } from "../common/one-line.ts";
import type { Addresses } from "../common/options.ts";

/** A node to call. */
export interface Target {
  /** Empty if any node may answer. */
  readonly id: string;
  /** The URLs to try, in order. */
  readonly urls: readonly string[];
}

export type Outcome<T> = { readonly ok: true; readonly value: T } | { readonly ok: false; readonly why: string };

/** The cluster's nodes, as reported by the node at `--server`. */
export interface Discovery {
  readonly targets: readonly Target[];
  /** The response of the node at `--server`, or its error. After an error, that node is the only target. */
  readonly answer: StatusResponse | RequestError;
  /** For further calls that any node can serve. */
  readonly entry: Failover;
}

/** Timeout of a call, long enough for a busy node. */
export const callMaxMs = 15_000;

/** @throws {RequestError} There is no node at these addresses, or it can't authenticate the caller. */
export async function discover(addresses: Addresses): Promise<Discovery> {
  const entry = new Failover(await reachableFirst(addresses));
  try {
    const answer = await entry.withClient(({ cluster }) => cluster.getServers({ namesMax }, { timeoutMs: callMaxMs }));
    return { targets: targetsOf(answer.servers, entry.address), answer, entry };
  } catch (error) {
    // If a node rejected the call, continue with that node alone. A node that is still starting can be inspected
    // anyway, and a caller may have the `administer` permission but lack `observe`.
    const isNode = error instanceof RequestError && error.detail !== undefined;
    if (!isNode || error.code === Code.Unauthenticated) throw error;
    return { targets: [{ id: "", urls: [entry.address] }], answer: error, entry };
  }
}

/** @throws {CommandError} The cluster has no such node. */
export function targetNamed({ targets, answer }: Discovery, id: string): Target {
  if (answer instanceof RequestError) return { id, urls: targets.flatMap(({ urls }) => urls) };
  const target = targets.find((each) => each.id === id);
  if (target !== undefined) return target;
  const known = targets.map((each) => each.id).join(", ");
  throw new CommandError(
    onOneLine(`the cluster has no running node "${id}". Give one of these with --node: ${known}.`),
  );
}

/**
 * The nodes that haven't left the cluster.
 * @param entry The URL at which the list was fetched. It is tried first for the node that answered there, because that
 *   node's advertised URL may be unreachable.
 */
export function targetsOf(servers: readonly Server[], entry: string): Target[] {
  return servers
    .filter(({ state }) => state !== ServerState.LEFT)
    .map(({ id, apiUrl, isSelf }) => {
      const urls = [...(isSelf ? [entry] : []), ...(URL.canParse(apiUrl) ? [apiUrl] : [])];
      return { id, urls: [...new Set(urls)] };
    });
}

/** @throws {RequestError | CommandError} */
export async function callNode<T>(
  { id, urls }: Target,
  call: (client: CommandClient) => Promise<T>,
  options?: ConnectOptions,
): Promise<T> {
  const [url, ...others] = urls;
  if (url === undefined) throw new CommandError(`the URL of node "${id}" is not known.`);
  try {
    return await withClient(url, call, options);
  } catch (error) {
    // Try the next URL if this one is down, or if a load balancer sent the call to another node.
    const isElsewhere =
      error instanceof RequestError && (error.kind === "unreachable" || error.reason === "CLUSTER_REFUSED");
    if (isElsewhere && others.length > 0) return await callNode({ id, urls: others }, call, options);
    if (!lacksService(error)) throw error;
    throw new CommandError("the node runs an older version without DebugService. Upgrade it to use this command.");
  }
}

function lacksService(error: unknown): boolean {
  if (!(error instanceof RequestError)) return false;
  return error.code === Code.Unimplemented && error.reason !== "NOT_BUILT" && !isUnknownServer(error);
}

/** Turns a failed request into a one-line reason. Rethrows other errors, which are bugs. */
export async function outcomeOf<T>(work: Promise<T>): Promise<Outcome<T>> {
  try {
    return { ok: true, value: await work };
  } catch (error) {
    if (error instanceof RequestError || error instanceof CommandError) return { ok: false, why: whyOf(error) };
    throw error;
  }
}

export function whyOf(error: RequestError | CommandError): string {
  const why = error instanceof RequestError ? whatFailed(error) : error.message.replace(/\.$/, "");
  return onOneLine(redacted(why));
}
