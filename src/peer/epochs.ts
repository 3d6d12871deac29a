/**
 * The wire form of a folder's epochs, and the RPC by which a recovery raises them.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { errorMessageOf } from "../base/thrown.ts";
import { type Epochs, noEpochs } from "../model/epochs.ts";
import type { NodeId } from "../raft/types.ts";
import { type EpochsSchema, PeerService, type Epochs as WireEpochs } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { inCluster } from "./peer-call.ts";

export interface EpochsChange {
  /** The folder that the recovery has surveyed, as `NODE/DISK`. */
  readonly disk: string;
  readonly epochs: Epochs;
  /** The nodes that take part in the recovery. */
  readonly nodes: readonly NodeId[];
}

const raiseTimeoutMs = 10_000;

/** @param raise Returns undefined unless this node belongs to the given cluster, and has the given disk. */
export function epochsService(
  raise: (clusterId: string, change: EpochsChange) => Promise<void> | undefined,
): Pick<ServiceImpl<typeof PeerService>, "raiseEpochs"> {
  return {
    raiseEpochs: async ({ clusterId, disk, epochs, nodeIds }) => {
      await inCluster(raise(clusterId, { disk, epochs: readEpochs(epochs), nodes: nodeIds })).catch(
        (error: unknown) => {
          throw new ConnectError(errorMessageOf(error), Code.Unavailable);
        },
      );
      return {};
    },
  };
}

/** Resolves when the epochs are durable on the other node, and in force. @throws {ConnectError} */
export async function askToRaiseEpochs(transport: Transport, clusterId: string, change: EpochsChange): Promise<void> {
  const request = { clusterId, disk: change.disk, epochs: epochsMessage(change.epochs), nodeIds: [...change.nodes] };
  await createClient(PeerService, transport).raiseEpochs(request, { timeoutMs: raiseTimeoutMs });
}

export function epochsMessage({
  held,
  required,
}: Epochs = noEpochs): MessageInitShape<typeof EpochsSchema> | undefined {
  return held === 0 ? undefined : { held: fromPosition(held), required: fromPosition(required) };
}

/** @throws {TailraceError} `invalid_field`. */
export function readEpochs(epochs: WireEpochs | undefined): Epochs {
  if (epochs === undefined) return noEpochs;
  return { held: toPosition(epochs.held, "epochs.held"), required: toPosition(epochs.required, "epochs.required") };
}
