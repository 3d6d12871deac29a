/**
 * Collects the status and the activity of other nodes. It forwards GetServers and GetActivity, so nodes that don't know
 * GetNodeReports answer too.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { isRefused } from "../base/http2-errors.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { Requester } from "../stream/types.ts";
import {
  ClusterService,
  type GetServersResponse,
  type Server,
  ServerState,
} from "../wire/gen/tailrace/v1/cluster_pb.ts";
import {
  DebugService,
  type GetActivityResponse,
  type NodeReport,
  NodeReportSchema,
} from "../wire/gen/tailrace/v1/debug_pb.ts";
import { callPeer, type Peers } from "./peers.ts";

/** A node that hangs delays the reports by this long. A healthy node may itself wait a second for one that hangs. */
const reportMaxMs = 1500;

/** Never rejects: the report says why a node didn't answer. */
export async function askForReport(
  peers: Pick<Peers, "call">,
  { id, state }: Server,
  namesMax: number,
  requester: Requester,
): Promise<NodeReport> {
  if (state === ServerState.DEAD || state === ServerState.LEFT) {
    const failure = state === ServerState.DEAD ? "the node is dead" : "the node was stopped";
    return create(NodeReportSchema, { nodeId: id, failure });
  }
  const options = { requester, timeoutMs: reportMaxMs, signal: new AbortController().signal };
  return await reportOf(
    id,
    callPeer(peers, id, ClusterService.method.getServers, { namesMax }, options),
    callPeer(peers, id, DebugService.method.getActivity, { nodeId: id }, options),
  );
}

/** Keeps either response if the other one fails: a node that is starting or stopping reports only its activity. */
export async function reportOf(
  nodeId: string,
  askedStatus: GetServersResponse | Promise<GetServersResponse>,
  askedActivity: Promise<GetActivityResponse>,
): Promise<NodeReport> {
  const [status, activity] = await Promise.allSettled([askedStatus, askedActivity]);
  const failed = [status, activity].find((outcome) => outcome.status === "rejected");
  return create(NodeReportSchema, {
    nodeId,
    status: status.status === "fulfilled" ? status.value : undefined,
    activity: activity.status === "fulfilled" ? activity.value : undefined,
    failure: failed === undefined ? "" : errorMessageOf(failed.reason),
    isRefused: isRefused(failed?.reason),
  });
}
