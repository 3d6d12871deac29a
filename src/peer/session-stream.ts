/**
 * The server (leader) side of a replication session. It speaks the Connect protocol without the library's handlers,
 * because every append in a cluster passes through here, and the library's overhead is several times the cost of
 * encoding the messages.
 * @module
 */

import { ConnectError } from "@connectrpc/connect";
import type { Exchange } from "../http/exchange.ts";
import { Envelopes } from "../protocol/envelopes.ts";
import { endStreamFrame, enveloped } from "../protocol/framing.ts";
import { messageTruncated } from "../protocol/message-body.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { messageMaxBytes, type StreamReader } from "./peer-client.ts";

/** The responses of a session. */
export interface SessionWriter {
  /** If this returns a promise, the next write must wait for it. */
  write(response: Uint8Array): Promise<void> | undefined;
  end(): void;
}

/** Accepts a session by its first request, and returns the reader of the later ones. @throws to reject the session. */
export type SessionHandler = (first: Uint8Array, writer: SessionWriter) => Pick<StreamReader, "onMessage" | "onEnd">;

export const sessionPath = `/${PeerService.typeName}/${PeerService.method.session.name}`;

const headers = Object.freeze({ "content-type": "application/connect+proto" });

export function serveSession(exchange: Exchange, accept: SessionHandler): void {
  const envelopes = new Envelopes(messageMaxBytes);
  let reader: ReturnType<SessionHandler> | undefined;
  let writing: Promise<void> | undefined;
  let isOver = false;
  const end = async (error?: unknown) => {
    if (isOver) return;
    isOver = true;
    // Deferred, because the caller may be in the middle of a state change.
    queueMicrotask(() => reader?.onEnd(error));
    // A large response is written in parts. If the follower has stopped reading, this lasts as long as the connection.
    await writing;
    exchange.end(endStreamFrame(error === undefined ? undefined : ConnectError.from(error)));
    exchange.handlerEnded();
  };
  const writer: SessionWriter = {
    write(response) {
      if (!isOver) writing = exchange.write(enveloped(response));
      return writing;
    },
    end: () => void end(),
  };
  exchange.mayPause = true;
  exchange.startStream(200, headers);
  exchange.whenClosed(writer.end);
  exchange.read({
    data(chunk) {
      if (isOver) return;
      envelopes.add(chunk);
      try {
        for (let request = envelopes.take(); request && !isOver; request = envelopes.take()) {
          if (reader) reader.onMessage(request);
          else reader = accept(request, writer);
        }
      } catch (error) {
        void end(error);
      }
    },
    end: () => void end(envelopes.isWithin ? messageTruncated() : undefined),
  });
}
