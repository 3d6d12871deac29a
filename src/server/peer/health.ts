/**
 * Reports the health of a node to other nodes. This RPC is cheap, because it doesn't scan the node's streams.
 * @module
 */
import { Code, ConnectError, createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { type CatalogueNeed, catalogueNeeds } from "../../wire/catalogue.ts";
import { fromExposures, toExposures } from "../../wire/exposure.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromNotices, toNotices } from "../../wire/notice.ts";
import type { ServerHealth } from "../api/cluster-view.ts";

export interface NodeHealth {
  readonly node: string;
  readonly health: ServerHealth;
}

/** Short, because requests for the cluster's status wait for it. */
const timeoutMs = 500;
/** Longer reasons are truncated. */
const whyMaxLength = 1000;

/** @param own Returns this node's health, or undefined until its data folder is open. */
export function healthService(own: () => NodeHealth | undefined): Pick<ServiceImpl<typeof PeerService>, "health"> {
  return {
    health: () => {
      const current = own();
      if (!current) throw new ConnectError("This node has not opened its data folder yet", Code.Unavailable);
      const { node: nodeId, health } = current;
      const { peerSerialNumber = "", takesClientCertificates = false } = health;
      const why = health.kind === "serving" ? "" : health.why;
      const exposures = fromExposures(health.exposures ?? []);
      const notices = fromNotices(health.notices ?? []);
      const reads = [...catalogueNeeds];
      const { kind } = health;
      const rejectsAppends = kind === "degraded" && health.rejectsAppends === true;
      const security = { exposures, notices, peerSerialNumber, takesClientCertificates };
      return { nodeId, kind, why, reads, rejectsAppends, ...security };
    },
  };
}

/** Asks a node for its health. Undefined if it doesn't respond, or reports a state that this version doesn't know. */
export async function askHealth(transport: Transport, node: string): Promise<ServerHealth | undefined> {
  try {
    const answer = await createClient(PeerService, transport).health({}, { timeoutMs });
    const { nodeId, kind } = answer;
    if (nodeId !== node) return undefined;
    const why = answer.why.slice(0, whyMaxLength);
    const security = {
      exposures: toExposures(answer.exposures),
      notices: toNotices(answer.notices),
      ...(answer.peerSerialNumber === "" ? {} : { peerSerialNumber: answer.peerSerialNumber }),
      takesClientCertificates: answer.takesClientCertificates,
    };
    if (kind === "serving") return { kind, ...security };
    if (kind === "degraded")
      return { kind, why, ...(answer.rejectsAppends ? { rejectsAppends: true } : {}), ...security };
    return kind === "starting" || kind === "stopping" ? { kind, why, ...security } : undefined;
  } catch {
    return undefined;
  }
}

/** Asks a node whether it supports a feature of `_meta`. Undefined if it doesn't respond. */
export async function askWhetherReads(
  transport: Transport,
  node: string,
  need: CatalogueNeed,
): Promise<boolean | undefined> {
  try {
    const { nodeId, reads } = await createClient(PeerService, transport).health({}, { timeoutMs });
    return nodeId === node ? reads.includes(need) : undefined;
  } catch {
    return undefined;
  }
}
