/**
 * A replication session that this node opened as a follower: a bidirectional stream of Raft messages to and from a
 * leader. It lasts until either side ends it.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { isRefused } from "../../base/http2-errors.ts";
import type { ReplicationTraces } from "../../base/trace.ts";
import type { Hash } from "../../host/hash.ts";
import type { Hello } from "../../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "../../raft/types.ts";
import { unverifiedBatch } from "../../replica/core-batch.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import {
  type SessionRequest,
  SessionRequestSchema,
  type SessionResponse,
  type LeaderMessage as WireLeaderMessage,
} from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { followerMessage, helloMessage, readLeaderMessage } from "./messages.ts";
import { Outbox } from "./outbox.ts";
import { isProtocolError } from "./peer-call.ts";
import type { PeerConnection } from "./peer-transport.ts";
import { SessionCall, type SessionReader } from "./session-call.ts";

export interface FollowerSessionOptions {
  readonly to: NodeId;
  readonly hello: Hello;
  readonly driver: RaftDriver;
  readonly clusterId: string;
  readonly hash: Hash;
  readonly onProtocolError: (node: NodeId, error: unknown) => void;
  readonly traces?: ReplicationTraces | undefined;
}

export class FollowerSession implements SessionReader {
  readonly #options: FollowerSessionOptions;
  readonly #outbox = new Outbox<FollowerMessage>(0, () => this.end());
  readonly #call: SessionCall;
  #isOpen = false;
  #isEnded = false;

  constructor(connection: PeerConnection, options: FollowerSessionOptions) {
    this.#options = options;
    this.#call = new SessionCall(connection, this);
    void this.#call.send(this.#requests());
  }

  get number(): number {
    return this.#options.hello.number;
  }

  /** Queues messages behind all earlier ones. */
  send(messages: readonly FollowerMessage[]): void {
    this.#outbox.add(messages);
  }

  end(): void {
    this.#isEnded = true;
    this.#call.cancel();
  }

  onMessage({ messages }: SessionResponse): void {
    const { to, driver, hash, traces } = this.#options;
    const batchOf = (bytes: Uint8Array, group: number) => unverifiedBatch(bytes, group, hash);
    if (!this.#isOpen) driver.sessionOpened(to, this.number);
    this.#isOpen = true;
    const read = messages.map((message) => readLeaderMessage(message, batchOf));
    if (traces) for (const [at, message] of read.entries()) this.#continueTraces(traces, message, messages[at]);
    driver.fromLeader(to, this.number, read);
  }

  #continueTraces(traces: ReplicationTraces, message: LeaderMessage, sent: WireLeaderMessage | undefined): void {
    if (message.kind !== "batches" || sent?.kind.case !== "batches") return;
    for (const { index, traceparent } of sent.kind.value.traces) {
      const batch = message.batches.find((batch) => batch.index === Number(index));
      if (batch)
        traces.received(this.#options.to, message.group, { index: batch.index, traceparent }, batch.bytes.length);
    }
  }

  onEnd(error: unknown): void {
    const { to, driver, onProtocolError } = this.#options;
    if (isProtocolError(error) && !this.#isEnded) onProtocolError(to, error);
    this.#outbox.end();
    driver.sessionClosed(to, this.number, isRefused(error));
  }

  async *#requests(): AsyncGenerator<SessionRequest> {
    yield create(SessionRequestSchema, { hello: helloMessage(this.#options.clusterId, this.#options.hello) });
    for await (const messages of this.#outbox) {
      yield create(SessionRequestSchema, { messages: messages.map(followerMessage) });
    }
  }
}
