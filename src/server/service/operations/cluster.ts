/**
 * The operations of ClusterService.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { sleepAtMost } from "../../../base/sleep.ts";
import { Waker } from "../../../base/waker.ts";
import { invalidField } from "../../../model/errors.ts";
import { isNodeId } from "../../../model/node-id.ts";
import { type ClusterStatus, discoveryNamesMax, type LeadershipRequest } from "../../../routing/cluster-view.ts";
import { supportedLevels } from "../../../wire/features.ts";
import {
  type AddVoterRequest,
  type AddVoterResponse,
  AddVoterResponseSchema,
  ClusterService,
  type FinalizeUpgradeRequest,
  type FinalizeUpgradeResponse,
  FinalizeUpgradeResponseSchema,
  type GetServersRequest,
  type GetServersResponse,
  GetServersResponseSchema,
  type RecoverStreamsRequest,
  type RecoverStreamsResponse,
  RecoverStreamsResponseSchema,
  type RemoveVoterRequest,
  type RemoveVoterResponse,
  RemoveVoterResponseSchema,
  type TransferLeadershipRequest,
  type TransferLeadershipResponse,
  TransferLeadershipResponseSchema,
  type WatchServersRequest,
  type WatchServersResponse,
  WatchServersResponseSchema,
} from "../../../wire/gen/tailrace/v1/cluster_pb.ts";
import { epochField, planIn } from "../../../wire/recovery.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, stopping } from "../context.ts";
import { operationsOf } from "../operation.ts";
import { clusterMessage, recoveredMessage, serverMessage } from "./cluster-messages.ts";

const namesMaxDefault = 10;
const namesMaxLimit = 1000;
const intervalMsDefault = 5000;
const intervalMsMin = 200;
const intervalMsMax = 60_000;

const observing = { of: "cluster", operation: "observe" } as const;
const administering = { of: "cluster", operation: "administer" } as const;

export const clusterService = operationsOf(ClusterService, {
  getServers: {
    needs: observing,
    rest: {
      method: "GET",
      path: "/v1/cluster",
      operationId: "getCluster",
      summary: "Get the status of all nodes",
      result: "The nodes",
      query: {
        names_max: { field: "namesMax", description: "Maximum number of stream names in each list of the response" },
      },
    },
    run: getServers,
  },
  watchServers: { needs: observing, run: watchServers },
  addVoter: { needs: administering, run: addVoter },
  removeVoter: { needs: administering, run: removeVoter },
  transferLeadership: { needs: administering, run: transferLeadership },
  recoverStreams: { needs: administering, run: recoverStreams },
  finalizeUpgrade: { needs: administering, run: finalizeUpgrade },
});

export async function getServers(
  api: ApiContext,
  request: Pick<GetServersRequest, "namesMax">,
  call: Call,
): Promise<GetServersResponse> {
  return create(GetServersResponseSchema, messageOf(api, await statusOf(api, namesMaxOf(request.namesMax), call)));
}

/** Yields the status after changes, at most once per `intervalMsMin`, and at least once per requested interval. */
async function* watchServers(
  api: ApiContext,
  request: WatchServersRequest,
  call: Call,
): AsyncGenerator<WatchServersResponse> {
  const waker = new Waker();
  const stops = [call.onEnd(waker.wake), api.drain.onDrain(waker.wake)];
  try {
    const namesMax = namesMaxOf(request.namesMax);
    const intervalMs = intervalMsOf(request.intervalMs);
    let isChanged = false;
    const changed = () => {
      isChanged = true;
      waker.wake();
    };
    stops.push(openCluster(api).onChange(changed, purposeOf(namesMax)));
    let sent = { text: "", atMs: 0 };
    while (call.ended === undefined) {
      isChanged = false;
      const status = await statusOf(api, namesMax, call);
      const text = JSON.stringify(status);
      if (text !== sent.text || api.clock.monotonicMs() >= sent.atMs + intervalMs) {
        yield create(WatchServersResponseSchema, messageOf(api, status));
        sent = { text, atMs: api.clock.monotonicMs() };
      }
      const checkedAtMs = api.clock.monotonicMs();
      const dueMs = () =>
        Math.min(sent.atMs + intervalMs, checkedAtMs + (isChanged ? intervalMsMin : intervalMs)) -
        api.clock.monotonicMs();
      while (call.ended === undefined && !api.drain.isDraining && dueMs() > 0) {
        await sleepAtMost(api.clock, waker, dueMs());
      }
      if (api.drain.isDraining) throw stopping();
    }
    throw call.ended;
  } finally {
    for (const stop of stops) stop();
  }
}

async function addVoter(api: ApiContext, request: AddVoterRequest, call: Call): Promise<AddVoterResponse> {
  const voters = await call.race(openCluster(api).addVoter(nodeIdOf(request.nodeId, "node_id"), call));
  return create(AddVoterResponseSchema, { voters: [...voters] });
}

async function removeVoter(
  api: ApiContext,
  { nodeId, force }: RemoveVoterRequest,
  call: Call,
): Promise<RemoveVoterResponse> {
  const voters = await call.race(openCluster(api).removeVoter(nodeIdOf(nodeId, "node_id"), force, call));
  return create(RemoveVoterResponseSchema, { voters: [...voters] });
}

async function transferLeadership(
  api: ApiContext,
  request: TransferLeadershipRequest,
  call: Call,
): Promise<TransferLeadershipResponse> {
  const requested = leadershipRequest(request);
  if (requested.kind === "stream") call.stream = requested.name;
  const { moved, failed, failure } = await call.race(openCluster(api).transferLeadership(requested, call));
  return create(TransferLeadershipResponseSchema, {
    moved: BigInt(moved),
    failed: BigInt(failed),
    failure: failure ?? "",
  });
}

async function recoverStreams(
  api: ApiContext,
  { lostNodeIds, acceptLoss, plan }: RecoverStreamsRequest,
  call: Call,
): Promise<RecoverStreamsResponse> {
  const lostNodes = [...new Set(lostNodeIds.map((id) => nodeIdOf(id, "lost_node_ids")))];
  const planned = plan && planIn(plan);
  const request = { lostNodes, accepted: planned ?? (acceptLoss ? ("any" as const) : undefined) };
  const {
    clusterId,
    streams,
    down,
    epoch,
    unlisted = 0,
    dataFolders = {},
  } = await call.race(openCluster(api).recoverStreams(request, call));
  return create(RecoverStreamsResponseSchema, {
    clusterId,
    streams: streams.map(recoveredMessage),
    downNodeIds: [...down],
    unlisted,
    dataFolders: Object.entries(dataFolders).map(([nodeId, path]) => ({ nodeId, path })),
    ...epochField(epoch),
  });
}

async function finalizeUpgrade(
  api: ApiContext,
  _: FinalizeUpgradeRequest,
  call: Call,
): Promise<FinalizeUpgradeResponse> {
  await call.race(openCluster(api).features.use(supportedLevels, "Cannot finalize the upgrade", call));
  return create(FinalizeUpgradeResponseSchema);
}

function statusOf(api: ApiContext, namesMax: number, call: Call): Promise<ClusterStatus> {
  return call.race(openCluster(api).describe(namesMax, purposeOf(namesMax)));
}

/** Nothing else in the requests of released clients shows that they only look for nodes. */
function purposeOf(namesMax: number): { isDiscovery: boolean } {
  return { isDiscovery: namesMax === discoveryNamesMax || namesMax === 1 };
}

function messageOf(api: ApiContext, status: ClusterStatus) {
  return {
    cluster: clusterMessage(status, api.streamsMax()),
    servers: status.servers.map((server) => serverMessage(server, status)),
  };
}

function leadershipRequest({ what, to: node }: TransferLeadershipRequest): LeadershipRequest {
  const to = node === "" ? undefined : nodeIdOf(node, "to");
  switch (what.case) {
    case "stream":
      return { kind: "stream", name: what.value, to };
    case "nodeId":
      return { kind: "node", id: nodeIdOf(what.value, "node_id"), to };
    case "spread":
      if (!what.value) throw invalidField("spread", "it is false", "Set it to true, or name a stream or a node");
      if (to !== undefined) throw invalidField("to", "it can't be combined with spread", "Leave it out");
      return { kind: "spread" };
    case undefined:
      throw invalidField("what", "it is missing", "Set one of stream, node_id and spread");
  }
}

function nodeIdOf(id: string, field: string): string {
  if (isNodeId(id)) return id;
  const hint = "Use an id that GetServers returns: 1 to 63 characters from [a-zA-Z0-9._-]";
  throw invalidField(field, "it is not a valid node id", hint);
}

function namesMaxOf(requested: number): number {
  if (requested > namesMaxLimit) {
    throw invalidField("names_max", `${requested} is more than ${namesMaxLimit}`, "Ask for fewer names");
  }
  return requested === 0 ? namesMaxDefault : requested;
}

function intervalMsOf(requested: number): number {
  if (requested === 0) return intervalMsDefault;
  if (requested >= intervalMsMin && requested <= intervalMsMax) return requested;
  const why = `${requested} is not between ${intervalMsMin} and ${intervalMsMax}`;
  throw invalidField("interval_ms", why, "Use an interval in that range, or leave it out");
}
