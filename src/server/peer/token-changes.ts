/**
 * The RPC with which other nodes ask the leader of `_meta` to create or revoke an access token. The node that the
 * client called generates the secret, and sends only its hash.
 * @module
 */
import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import type { Client } from "../../stream/types.ts";
import { decodeMetaChange } from "../../wire/catalogue.ts";
import type { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import type { ClusterChanges } from "../api/cluster-view.ts";
import type { ErrorMapper } from "../api/errors.ts";
import { notInCluster } from "./peer-call.ts";

export type TokenChanges = Pick<ClusterChanges, "createToken" | "revokeToken">;

/** The node that the client called has already authorized the request. */
const forwarded: Client = { address: "", routing: "forwarded" };

/** @param own Returns undefined until this node serves requests, or if it belongs to another cluster. */
export function tokenChangesService(
  own: (clusterId: string) => TokenChanges | undefined,
  mapError: ErrorMapper,
): Pick<ServiceImpl<typeof PeerService>, "changeTokens"> {
  return {
    changeTokens: async ({ clusterId, change: payload }) => {
      const cluster = own(clusterId);
      if (!cluster) throw notInCluster();
      try {
        const change = decodeMetaChange(payload);
        if (change?.kind === "tokenCreated") await cluster.createToken(change.token, forwarded);
        else if (change?.kind === "tokenRevoked") await cluster.revokeToken(change.id, forwarded);
        else throw new ConnectError("The change neither creates nor revokes an access token", Code.InvalidArgument);
        return {};
      } catch (error) {
        throw mapError(error, { callId: "", rpc: "PeerService/ChangeTokens" });
      }
    },
  };
}
