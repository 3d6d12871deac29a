/**
 * The subcommands of `tailrace cluster`. A subcommand that can fail without throwing resolves with its exit code.
 * @module
 */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { RequestError } from "../../client/index.ts";
import { findingsOf } from "../../cluster/diagnosis/findings.ts";
import { assemble, namesMax, type Overview } from "../../cluster/diagnosis/overview.ts";
import type { TransferLeadershipRequestSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { reachableFirst, withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { Failover } from "../common/failover.ts";
import { isOlderNode, sentences } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { jsonLine, printResult, printResults, standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { overview } from "./ask-nodes.ts";
import { membersText, serverJson, statusJson, statusText } from "./printer.ts";
import { watchCluster } from "./watch.ts";

/** The exit code is `failed` if there is a problem, or with `strict` a warning. */
export async function clusterStatus(options: ClientOptions & { watch?: boolean; strict?: boolean }): Promise<number> {
  const { json, watch, strict } = options;
  exitOnSignals();
  const server = await reachableFirst(options.server);
  const text = (seen: Overview) => (json ? jsonLine(statusJson(seen, Date.now())) : statusText(seen, Date.now()));
  if (watch) return await watchCluster(server, text);
  const seen = await new Failover(server)
    .withClient(async ({ cluster }) => overview(await cluster.getServers({ namesMax })))
    .catch(withOtherNodesHint);
  await standardOutput().write(text(seen));
  const hasFailed = findingsOf(seen, Date.now()).some(({ severity }) => strict || severity === "problem");
  return hasFailed ? exitCodes.failed : exitCodes.ok;
}

/** A node on an empty disk keeps starting for as long as the cluster has no leader. */
function withOtherNodesHint(error: unknown): never {
  if (error instanceof RequestError && error.reason === "NOT_READY")
    notice("This node has no status yet. If that persists, give --server the URLs of all nodes");
  throw error;
}

export async function clusterMembers(options: ClientOptions): Promise<void> {
  const nodes = new Failover(await reachableFirst(options.server));
  const response = await nodes.withClient(({ cluster }) => cluster.getServers({ namesMax }));
  const { servers } = assemble([response], []);
  await printResults(options, servers.map(serverJson), membersText(servers, Date.now()));
}

export async function addVoter(nodeId: string, options: ClientOptions): Promise<void> {
  const { voters } = await withCluster(options.server, ({ cluster }) => cluster.addVoter({ nodeId }));
  await printResult(options, { voters }, `node ${nodeId} is a voter; the voters are ${voters.join(", ")}`);
}

export async function removeVoter(nodeId: string, options: ClientOptions & { force?: boolean }): Promise<void> {
  const { server, force = false } = options;
  const { voters } = await withCluster(server, ({ cluster }) => cluster.removeVoter({ nodeId, force }));
  await printResult(options, { voters }, `node ${nodeId} is not a voter any more; the voters are ${voters.join(", ")}`);
}

export async function finalizeUpgrade(options: ClientOptions): Promise<void> {
  await withCluster(options.server, ({ cluster }) => cluster.finalizeUpgrade({})).catch((error: unknown) => {
    if (!isOlderNode(error)) throw error;
    throw new CommandError("Cannot finalize the upgrade: this node runs an older version. Upgrade all nodes first.");
  });
  await printResult(options, { isFinalized: true }, "the cluster is finalized, which rules out a downgrade");
}

/** Without a stream or `from`, spreads the leaders evenly over the nodes. Exits with `failed` if a transfer failed. */
export async function transferLeadership(
  stream: string | undefined,
  options: ClientOptions & { from?: string; to?: string },
): Promise<number> {
  const request = { what: whatOf(stream, options.from), to: options.to ?? "" };
  const response = await withCluster(options.server, ({ cluster }) => cluster.transferLeadership(request));
  const { failure } = response;
  const moved = toPosition(response.moved, "moved");
  const failed = toPosition(response.failed, "failed");
  const line = `${moved} ${moved === 1 ? "stream has" : "streams have"} a new leader`;
  const failures =
    failed === 0 ? "" : `; ${failed} ${failed === 1 ? "was" : "were"} not transferred: ${sentences(failure)}`;
  await printResult(options, { moved, failed, ...(failure === "" ? {} : { failure }) }, line + failures);
  return failed > 0 ? exitCodes.failed : exitCodes.ok;
}

type What = NonNullable<MessageInitShape<typeof TransferLeadershipRequestSchema>["what"]>;

function whatOf(stream: string | undefined, from: string | undefined): What {
  if (stream !== undefined) return { case: "stream", value: stream };
  return from === undefined ? { case: "spread", value: true } : { case: "nodeId", value: from };
}
