/**
 * RPCs with which other nodes create system streams and append their audit entries. Nodes need their own RPCs for this,
 * because clients can't append to `_audit`.
 * @module
 */
import type { ServiceImpl } from "@connectrpc/connect";
import type { ProducerStamp } from "../../base/batch.ts";
import { TailraceError } from "../../base/errors.ts";
import type { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { rejectionOf } from "../api/errors.ts";
import { asLeader } from "./confirm.ts";
import { notInCluster } from "./peer-call.ts";

/** The operations on system streams that this node serves as a leader. */
export interface SystemStreams {
  /** Creates `_consumers` if it doesn't exist. @throws {NotLeaderError} This node doesn't lead `_meta`. */
  createCursors(): Promise<unknown>;
  /** Creates `_audit` if it doesn't exist. @throws {NotLeaderError} This node doesn't lead `_meta`. */
  create(): Promise<unknown>;
  /** @throws {NotLeaderError} This node doesn't lead the stream. */
  append(payload: Uint8Array, producer: ProducerStamp): Promise<unknown>;
}

/** @param own Returns undefined unless this node belongs to the given cluster. */
export function auditService(
  own: (clusterId: string) => SystemStreams | undefined,
): Pick<ServiceImpl<typeof PeerService>, "createAudit" | "createCursors" | "appendAudit"> {
  const of = (clusterId: string) => {
    const audit = own(clusterId);
    if (audit === undefined) throw notInCluster();
    return audit;
  };
  return {
    createAudit: async ({ clusterId }) => {
      await runAsLeader(() => of(clusterId).create());
      return {};
    },
    createCursors: async ({ clusterId }) => {
      await runAsLeader(() => of(clusterId).createCursors());
      return {};
    },
    appendAudit: async ({ clusterId, records, producerId: id, sequence }) => {
      const producer = { id, epoch: 0, sequence: toPosition(sequence, "sequence") };
      await runAsLeader(() => of(clusterId).append(records, producer));
      return {};
    },
  };
}

async function runAsLeader(work: () => Promise<unknown>): Promise<void> {
  try {
    await asLeader(work);
  } catch (error) {
    throw error instanceof TailraceError ? rejectionOf(error) : error;
  }
}
