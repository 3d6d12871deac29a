/**
 * Cluster membership over the Connect protocol: requests to other nodes (`MemberNet`), and the RPCs that this node
 * serves.
 * @module
 */
import { type Client, Code, ConnectError, createClient, type ServiceImpl } from "@connectrpc/connect";
import type { Message } from "../gossip/types.ts";
import type { BootstrapMessage } from "../membership/bootstrap.ts";
import {
  ApiPortError,
  type Callback,
  type Handshake,
  type HandshakeResponse,
  type JoinResponse,
  LateResponseError,
  type MemberNet,
  type MemberService,
} from "../membership/types.ts";
import type { NodeId } from "../raft/types.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { ClusterService } from "../wire/gen/tailrace/v1/cluster_pb.ts";
import { ErrorDetailSchema } from "../wire/gen/tailrace/v1/error_pb.ts";
import { sendGossip } from "./gossip-network.ts";
import {
  handshakeRequest,
  handshakeResponse,
  joinResponse,
  proposeMessage,
  readCallback,
  readHandshake,
  readHandshakeResponse,
  readJoinResponse,
  readPropose,
} from "./member-messages.ts";
import { nodeOfReplica } from "./message-checks.ts";
import { asPeerError, checkSender, decodeRequest, peerCallKey } from "./peer-call.ts";
import type { Transports } from "./transports.ts";

/**
 * Before a node responds to a handshake, it calls the sender back to check which process listens at the sender's
 * address. So a handshake needs at least twice the timeout of a callback.
 */
const handshakeTimeoutMs = 5_000;
const callbackTimeoutMs = 2_000;
const proposeTimeoutMs = 2_000;
const joinTimeoutMs = 5_000;

export class MemberNetwork implements MemberNet {
  readonly #transports: Transports;
  #isClosed = false;

  constructor(transports: Transports) {
    this.#transports = transports;
  }

  async handshake(address: string, handshake: Handshake, callback?: Callback): Promise<HandshakeResponse> {
    const timeoutMs = callback ? callbackTimeoutMs : handshakeTimeoutMs;
    try {
      const message = await this.#client(address).greet(handshakeRequest(handshake, callback), { timeoutMs });
      const response = readHandshakeResponse(message);
      this.#transports.checkAnswered(address, response.handshake.node);
      return response;
    } catch (error) {
      if (!(error instanceof ConnectError)) throw error;
      // The connect timeout is shorter than `handshakeTimeoutMs`, so treat the node as connected but slow.
      if (error.code === Code.DeadlineExceeded) {
        throw new LateResponseError(`the node at ${address} did not respond within ${timeoutMs} ms`, { cause: error });
      }
      if (error.code === Code.Unimplemented) await this.#checkPort(address);
      throw error;
    }
  }

  propose(address: string, message: BootstrapMessage, ownAddress: string): void {
    if (this.#isClosed) return;
    this.#client(address)
      .propose(proposeMessage(message, ownAddress), { timeoutMs: proposeTimeoutMs })
      .catch(() => {
        // The bootstrap protocol resends messages that get no reply.
      });
  }

  async join(address: string, clusterId: string, nodeId: NodeId): Promise<JoinResponse> {
    return readJoinResponse(await this.#client(address).join({ clusterId, nodeId }, { timeoutMs: joinTimeoutMs }));
  }

  gossip(address: string, message: Message): void {
    if (!this.#isClosed) sendGossip(this.#transports, address, message);
  }

  roundTripMs(address: string): number {
    return this.#transports.roundTripMs(address);
  }

  close(): void {
    this.#isClosed = true;
    this.#transports.close();
  }

  /** @throws {ApiPortError} if the address is a node's API port. */
  async #checkPort(address: string): Promise<void> {
    const cluster = createClient(ClusterService, this.#transports.to(address));
    try {
      const { servers } = await cluster.getServers({ namesMax: 1 }, { timeoutMs: callbackTimeoutMs });
      throw new ApiPortError(address, servers.find(({ isSelf }) => isSelf)?.peerAddress ?? "");
    } catch (error) {
      if (error instanceof ApiPortError) throw error;
      // A node that is not ready yet rejects the call, with an error detail that identifies it as tailrace.
      const isNode = error instanceof ConnectError && error.findDetails(ErrorDetailSchema).length > 0;
      if (isNode) throw new ApiPortError(address, "");
    }
  }

  #client(address: string): Client<typeof PeerService> {
    return createClient(PeerService, this.#transports.to(address));
  }
}

/** @param members Called for each request. */
export function memberService(
  members: () => MemberService,
): Pick<ServiceImpl<typeof PeerService>, "greet" | "propose" | "join"> {
  return {
    greet: async (request, context) => {
      const { handshake, callback } = decodeRequest(context, () => ({
        handshake: readHandshake(request.greeting),
        callback: readCallback(request),
      }));
      checkSender(context.values.get(peerCallKey), handshake.node);
      return handshakeResponse(await members().onHandshake(handshake, callback, context.signal));
    },
    propose: (request, context) => {
      const message = decodeRequest(context, () => readPropose(request));
      checkSender(context.values.get(peerCallKey), nodeOfReplica(message.from));
      members().onBootstrap(message, request.peerAddress);
      return {};
    },
    join: ({ clusterId, nodeId }, context) => {
      checkSender(context.values.get(peerCallKey), nodeId);
      try {
        return joinResponse(members().onJoin(clusterId, nodeId));
      } catch (error) {
        throw asPeerError(error);
      }
    },
  };
}
