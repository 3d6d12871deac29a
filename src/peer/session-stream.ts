/**
 * The server (leader) side of a replication session. It speaks the Connect protocol without the library's handlers,
 * because every append in a cluster passes through here, and the library's overhead is several times the cost of
 * encoding the messages.
 * @module
 */

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import type { Exchange } from "../http/exchange.ts";
import { EnvelopedMessages } from "../protocol/enveloped-messages.ts";
import { endStreamFrame, enveloped } from "../protocol/framing.ts";
import {
  PeerService,
  type SessionRequest,
  SessionRequestSchema,
  type SessionResponse,
  SessionResponseSchema,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { messageMaxBytes } from "./peer-client.ts";

/** Turns the requests of a session into its responses. */
export type SessionHandler = (requests: AsyncIterator<SessionRequest>) => AsyncIterable<SessionResponse>;

export const sessionPath = `/${PeerService.typeName}/${PeerService.method.session.name}`;

const headers = Object.freeze({ "content-type": "application/connect+proto" });

export async function serveSession(
  exchange: Exchange,
  body: AsyncIterator<Uint8Array>,
  handler: SessionHandler,
): Promise<void> {
  exchange.mayPause = true;
  exchange.startStream(200, headers);
  let failure: ConnectError | undefined;
  try {
    for await (const response of handler(requestsIn(body))) {
      const drained = exchange.write(enveloped(toBinary(SessionResponseSchema, response)));
      if (drained !== undefined) await drained;
      if (exchange.isClosed) return;
    }
  } catch (reason) {
    failure = ConnectError.from(reason);
  }
  exchange.end(endStreamFrame(failure));
}

async function* requestsIn(body: AsyncIterator<Uint8Array>): AsyncGenerator<SessionRequest> {
  for await (const message of new EnvelopedMessages(body, messageMaxBytes))
    yield fromBinary(SessionRequestSchema, message);
}
