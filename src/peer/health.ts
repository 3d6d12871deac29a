/**
 * Reports the health of a node to other nodes. This RPC is cheap, because it doesn't scan the node's streams.
 * @module
 */

import { Code, ConnectError, createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import type { Room } from "../model/stream-room.ts";
import type { ServerHealth } from "../routing/cluster-view.ts";
import { fromExposures, toExposures } from "../wire/exposure.ts";
import { type Feature, supportedFeatures } from "../wire/features.ts";
import { type HealthResponse, PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromNotices, toNotices } from "../wire/notice.ts";

export interface NodeHealth {
  readonly node: string;
  readonly health: ServerHealth;
  /** The node's own clock. */
  readonly nowMicros?: number;
  readonly loopDelayMs?: number;
  readonly activeClients?: string[];
  readonly placedEnd?: number | undefined;
  readonly room?: Room | undefined;
}

/** Long enough for a distant node. */
const featuresTimeoutMs = 3_000;
/** Short, because requests for the cluster's status wait for the response. */
const timeoutMs = 500;
/** Longer reasons are truncated. */
const whyMaxLength = 1000;

/** @param own Returns this node's health, or undefined until its data folder is open. */
export function healthService(own: () => NodeHealth | undefined): Pick<ServiceImpl<typeof PeerService>, "health"> {
  return {
    health: () => {
      const current = own();
      if (!current) throw new ConnectError("This node has not opened its data folder yet", Code.Unavailable);
      const { node: nodeId, health, nowMicros = 0, loopDelayMs = 0 } = current;
      return {
        nodeId,
        kind: health.kind,
        why: health.kind === "serving" ? "" : health.why,
        reads: [...supportedFeatures],
        rejectsAppends: health.kind === "degraded" && health.rejectsAppends === true,
        exposures: fromExposures(health.exposures ?? []),
        notices: fromNotices(health.notices ?? []),
        peerSerialNumber: health.peerSerialNumber ?? "",
        takesClientCertificates: health.takesClientCertificates ?? false,
        nowUs: BigInt(Math.max(nowMicros, 0)),
        loopDelayMs,
        activeClients: current.activeClients ?? [],
        placedEnd: BigInt(current.placedEnd ?? 0),
        streamsRoom: BigInt(current.room?.streams ?? 0),
        lacksInodes: current.room?.scarce === "inodes",
        pushKeys: [...(health.pushKeys ?? [])],
        archiveLocation: health.archiveLocation ?? "",
      };
    },
  };
}

/** Asks a node for its health. Undefined if it doesn't respond, or reports a state that this version doesn't know. */
export async function askHealth(transport: Transport, node: string): Promise<ServerHealth | undefined> {
  const response = await requestHealth(transport, node);
  if (!response) return undefined;
  const { kind, peerSerialNumber, rejectsAppends, pushKeys, archiveLocation } = response;
  const why = response.why.slice(0, whyMaxLength);
  const report = {
    exposures: toExposures(response.exposures),
    notices: toNotices(response.notices),
    ...(peerSerialNumber === "" ? {} : { peerSerialNumber }),
    takesClientCertificates: response.takesClientCertificates,
    ...(pushKeys.length > 0 && { pushKeys }),
    ...(archiveLocation !== "" && { archiveLocation }),
  };
  if (kind === "serving") return { kind, ...report };
  if (kind === "degraded") return { kind, why, ...(rejectsAppends ? { rejectsAppends } : {}), ...report };
  return kind === "starting" || kind === "stopping" ? { kind, why, ...report } : undefined;
}

/**
 * Asks a node whether its version can read a feature of the cluster's metadata, such as access tokens. Undefined if it
 * doesn't respond.
 */
export async function askWhetherReads(transport: Transport, node: string, need: Feature): Promise<boolean | undefined> {
  return (await requestHealth(transport, node, featuresTimeoutMs))?.reads.includes(need);
}

/** Asks a node for the fingerprints of its push keys. Undefined if it doesn't respond. */
export async function askPushKeys(transport: Transport, node: string): Promise<readonly string[] | undefined> {
  return (await requestHealth(transport, node, featuresTimeoutMs))?.pushKeys;
}

/** Reads a node's clock, in microseconds. 0 if its version doesn't report it, undefined if it doesn't respond. */
export async function askClock(transport: Transport, node: string): Promise<number | undefined> {
  const response = await requestHealth(transport, node, featuresTimeoutMs);
  return response && Number(response.nowUs);
}

/** Reads the standing delay of a node's event loop. Undefined if it doesn't respond. */
export async function askLoopDelay(transport: Transport, node: string): Promise<number | undefined> {
  const delayMs = (await requestHealth(transport, node, featuresTimeoutMs))?.loopDelayMs;
  return Number.isFinite(delayMs) ? delayMs : undefined;
}

/** Reads a node's `StreamCapacity.room`. Undefined if it doesn't respond. */
export async function askRoom(transport: Transport, node: string): Promise<{ room: Room | undefined } | undefined> {
  const response = await requestHealth(transport, node, featuresTimeoutMs);
  if (response === undefined) return undefined;
  const streams = Number(response.streamsRoom);
  return { room: streams === 0 ? undefined : { streams, scarce: response.lacksInodes ? "inodes" : "memory" } };
}

/** Reads a node's `ActiveClients.local`. Undefined if it doesn't respond. */
export async function askActiveClients(transport: Transport, node: string): Promise<string[] | undefined> {
  return (await requestHealth(transport, node, featuresTimeoutMs))?.activeClients;
}

/** Reads a node's `MetaLeader.placedEnd`. 0 if its version doesn't report it, so that the caller waits for nothing. */
export async function askPlacedEnd(transport: Transport, node: string): Promise<number | undefined> {
  const response = await requestHealth(transport, node, featuresTimeoutMs);
  return response === undefined || response.placedEnd === 0n ? undefined : Number(response.placedEnd ?? 0n);
}

/** Undefined if the node doesn't respond, or if another node has its address now. */
async function requestHealth(
  transport: Transport,
  node: string,
  maxMs = timeoutMs,
): Promise<HealthResponse | undefined> {
  const client = createClient(PeerService, transport);
  const response = await client.health({}, { timeoutMs: maxMs }).catch(() => undefined);
  return response?.nodeId === node ? response : undefined;
}
