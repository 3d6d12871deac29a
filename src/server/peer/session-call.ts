/**
 * The client (follower) side of a replication session. It speaks the Connect protocol without the library's client,
 * because every append in a cluster passes through here, and the library's overhead is several times the cost of
 * encoding the messages.
 * @module
 */

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { codeFromHttpStatus, createEndStreamSerialization, endStreamFlag } from "@connectrpc/connect/protocol-connect";
import type { ClientRequest, ResponseReader } from "../../http/http2-client.ts";
import {
  type SessionRequest,
  SessionRequestSchema,
  type SessionResponse,
  SessionResponseSchema,
} from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Envelopes } from "../protocol/envelopes.ts";
import { enveloped } from "../protocol/framing.ts";
import type { PeerConnection } from "./peer-transport.ts";
import { messageMaxBytes, sessionPath } from "./session-stream.ts";

const headers: readonly (readonly [name: string, value: string])[] = [
  ["content-type", "application/connect+proto"],
  ["connect-protocol-version", "1"],
];
const endStream = createEndStreamSerialization(undefined);
const statusOk = 200;

/** Receives the other node's messages. */
export interface SessionReader {
  /** If this method throws, the session ends. */
  onMessage(message: SessionResponse): void;
  /** Called when bytes have arrived that end within a message. */
  onPart?(): void;
  /** Called when the session is over. @param error The cause. Undefined if the other node ended the session cleanly. */
  onEnd(error: unknown): void;
}

export class SessionCall implements ResponseReader {
  readonly #reader: SessionReader;
  readonly #request: ClientRequest;
  readonly #envelopes = new Envelopes(messageMaxBytes, endStreamFlag);
  /** Resumes sending when the flow-control window opens. Undefined unless `send` is waiting. */
  #resume: (() => void) | undefined;
  #isWritable = false;
  #isOver = false;

  constructor(connection: PeerConnection, reader: SessionReader) {
    this.#reader = reader;
    this.#request = connection.request("POST", sessionPath, headers, this);
  }

  /** Sends messages as fast as the other node reads them, until there are no more or the session is over. */
  async send(messages: AsyncIterable<SessionRequest>): Promise<void> {
    for await (const message of messages) {
      if (!this.#isWritable) await this.#writable();
      if (this.#isOver) return;
      this.#isWritable = this.#request.write(enveloped(toBinary(SessionRequestSchema, message)));
    }
  }

  cancel(): void {
    this.#request.cancel();
    this.#end(new ConnectError("This node has ended the session", Code.Canceled));
  }

  onResponse(status: number): void {
    if (status !== statusOk) this.#fail(new ConnectError(`HTTP status ${status}`, codeFromHttpStatus(status)));
  }

  onData(bytes: Uint8Array): void {
    this.#request.consumed(bytes.length);
    this.#envelopes.add(bytes);
    try {
      for (let message = this.#envelopes.take(); message && !this.#isOver; message = this.#envelopes.take()) {
        if (this.#envelopes.isEndTaken) this.#end(endStream.parse(message).error);
        else this.#reader.onMessage(fromBinary(SessionResponseSchema, message));
      }
      if (this.#envelopes.isWithin && !this.#isOver) this.#reader.onPart?.();
    } catch (error) {
      this.#fail(error);
    }
  }

  onEnd(): void {
    this.#end(new ConnectError("The other node ended the session without an end-of-stream message", Code.Unavailable));
  }

  onWritable(): void {
    this.#isWritable = true;
    this.#resume?.();
  }

  onFailure(error: Error): void {
    this.#end(error);
  }

  #writable(): Promise<void> {
    return new Promise((resolve) => {
      this.#resume = () => {
        this.#resume = undefined;
        resolve();
      };
      if (this.#isOver) this.#resume();
    });
  }

  #fail(error: unknown): void {
    this.#request.cancel();
    this.#end(error);
  }

  #end(error: unknown): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#resume?.();
    // Deferred, because the caller of `cancel` may be in the middle of a state change.
    queueMicrotask(() => this.#reader.onEnd(error));
  }
}
