/**
 * Gossip over Connect: one unary call for each message. The sender doesn't wait for the response.
 * @module
 */
import { createClient, type ServiceImpl } from "@connectrpc/connect";
import type { Message } from "../gossip/types.ts";
import { roundTripMaxMs } from "../model/round-trip.ts";
import { GossipService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { gossipRequest, readGossip } from "./gossip-messages.ts";
import { checkSender, decodeRequest, peerCallKey } from "./peer-call.ts";
import type { Transports } from "./transports.ts";

/** A message that takes longer counts as lost. The first message to a node also has to wait for the connection. */
const sendTimeoutMs = 4 * roundTripMaxMs;

export function gossipService(receive: (message: Message) => void): ServiceImpl<typeof GossipService> {
  return {
    gossip: (request, context) => {
      const message = decodeRequest(context, () => readGossip(request));
      checkSender(context.values.get(peerCallKey), message.sender.id);
      receive(message);
      return {};
    },
  };
}

/** Sends a message to a peer port, `HOST:PORT`. */
export function sendGossip(transports: Transports, to: string, message: Message): void {
  createClient(GossipService, transports.to(to))
    .gossip(gossipRequest(message), { timeoutMs: sendTimeoutMs })
    .catch(() => {
      // Gossip tolerates lost messages, and detects unresponsive nodes itself.
    });
}
