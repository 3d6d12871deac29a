/**
 * Asks each node of a cluster for its status.
 * @module
 */

import { isRefused, type TlsProblem, tlsProblem } from "../../base/http2-errors.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { RequestError } from "../../client/index.ts";
import {
  assemble,
  namesMax,
  type Overview,
  type StatusResponse,
  type Unreached,
} from "../../cluster/diagnosis/overview.ts";
import { roundTripMaxMs } from "../../model/round-trip.ts";
import { type Server, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { withClient } from "../common/connection.ts";
import { tlsHintOf } from "../common/failure.ts";

/** Problems with a node's certificate that occur regardless of the URL used to reach the node. */
const serverCertificateProblems: readonly TlsProblem[] = ["untrusted", "expired", "not valid yet", "not for servers"];

/** A healthy node answers well within this time. */
const askTimeoutMs = 2000;

/** A node that gossip reports as alive may be far away. Connecting and asking take up to four round trips. */
const aliveTimeoutMs = 4 * roundTripMaxMs;

/**
 * Queries all other nodes that `first` lists, and combines the answers.
 * @param options.isHurried Doesn't wait for nodes that are very far away, so that a vanished one delays it little.
 */
export async function overview(first: StatusResponse, { isHurried = false } = {}): Promise<Overview> {
  const others = first.servers.filter(
    ({ isSelf, apiUrl, state }) => !isSelf && URL.canParse(apiUrl) && state !== ServerState.LEFT,
  );
  const outcomes = await Promise.all(others.map((server) => ask(server, isHurried)));
  const responses = outcomes.flatMap((outcome) => ("servers" in outcome ? [outcome] : []));
  const unreached = outcomes.flatMap((outcome) => ("servers" in outcome ? [] : [outcome]));
  return assemble([first, ...responses], unreached);
}

async function ask({ id, apiUrl: url, state }: Server, isHurried: boolean): Promise<StatusResponse | Unreached> {
  const timeoutMs = state === ServerState.ALIVE && !isHurried ? aliveTimeoutMs : askTimeoutMs;
  try {
    return await withClient(url, (client) => client.cluster.getServers({ namesMax }, { timeoutMs }));
  } catch (error) {
    const why = errorMessageOf(error);
    const problem = tlsProblem(error);
    const isCertificate = problem !== undefined && serverCertificateProblems.includes(problem);
    // The client's hint for an unreachable address is to start the node, but gossip knows better whether it runs.
    const isExplained = error instanceof RequestError && (error.kind !== "unreachable" || problem !== undefined);
    const serverHint = isExplained && error.todo !== "" ? error.todo : undefined;
    const hint = isCertificate ? tlsHintOf(problem) : serverHint;
    return { id, url, why, isRefused: isRefused(error), hint };
  }
}
