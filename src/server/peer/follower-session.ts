/**
 * A replication session that this node opened as a follower: a bidirectional stream of Raft messages to and from a
 * leader. It lasts until either side ends it.
 * @module
 */

import { create, fromBinary } from "@bufbuild/protobuf";
import { isRefused } from "../../base/http2-errors.ts";
import type { Hash } from "../../host/hash.ts";
import type { ReplicationTraces } from "../../model/trace.ts";
import type { Hello } from "../../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "../../raft/types.ts";
import { unverifiedBatch } from "../../replica/core-batch.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import {
  LeaderMessageSchema,
  type SessionRequest,
  SessionRequestSchema,
  type SessionResponse,
  type LeaderMessage as WireLeaderMessage,
} from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { endsFetch, followerMessage, helloMessage, readLeaderMessage } from "./messages.ts";
import { smallMax } from "./outbox.ts";
import { isProtocolError } from "./peer-call.ts";
import type { PeerConnection } from "./peer-transport.ts";
import { Pieces } from "./pieces.ts";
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

/** While a large message is arriving, the Raft core is told so at this interval. */
const receivingIntervalMs = 50;

export class FollowerSession implements SessionReader {
  readonly #options: FollowerSessionOptions;
  readonly #pieces = new Pieces();
  readonly #call: SessionCall;
  #isOpen = false;
  #isEnded = false;
  #unsent: FollowerMessage[] = [];
  /** The receipt to send, or 0. */
  #receipt = 0n;
  #wake: () => void = () => {};
  /** When the first bytes of an incomplete response arrived. */
  #partSinceMs: number | undefined;
  #reportedAtMs = Number.NEGATIVE_INFINITY;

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
    if (this.#isEnded) return;
    for (const message of messages) {
      if (endsFetch(message)) this.#pieces.drop(message.group);
      this.#unsent.push(message);
    }
    if (this.#unsent.length > smallMax) this.end();
    this.#wake();
  }

  end(): void {
    this.#isEnded = true;
    this.#call.cancel();
  }

  onMessage({ messages, piece, receipt }: SessionResponse): void {
    const { to, driver, hash, traces } = this.#options;
    this.#partSinceMs = undefined;
    if (receipt > 0n) {
      this.#receipt = receipt;
      this.#wake();
    }
    const joined = piece && this.#pieces.add(piece, driver.options.clock.monotonicMs());
    if (joined) {
      this.#receiving(joined.sinceMs);
      if (joined.filled === joined.bytes.length) messages.push(fromBinary(LeaderMessageSchema, joined.bytes));
    }
    const batchOf = (bytes: Uint8Array, group: number) => unverifiedBatch(bytes, group, hash);
    if (!this.#isOpen) driver.sessionOpened(to, this.number);
    this.#isOpen = true;
    const read = messages.map((message) => readLeaderMessage(message, batchOf));
    if (traces) for (const [at, message] of read.entries()) this.#continueTraces(traces, message, messages[at]);
    driver.fromLeader(to, this.number, read);
  }

  onPart(): void {
    this.#partSinceMs ??= this.#options.driver.options.clock.monotonicMs();
    this.#receiving(this.#partSinceMs);
  }

  #receiving(sinceMs: number): void {
    const { to, driver } = this.#options;
    const nowMs = driver.options.clock.monotonicMs();
    if (nowMs < this.#reportedAtMs + receivingIntervalMs) return;
    this.#reportedAtMs = nowMs;
    driver.submit({ kind: "receiving", node: to, number: this.number, forMs: nowMs - sinceMs });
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
    this.#isEnded = true;
    this.#unsent = [];
    this.#wake();
    driver.sessionClosed(to, this.number, isRefused(error));
  }

  async *#requests(): AsyncGenerator<SessionRequest> {
    yield create(SessionRequestSchema, { hello: helloMessage(this.#options.clusterId, this.#options.hello) });
    while (!this.#isEnded) {
      if (this.#unsent.length === 0 && this.#receipt === 0n) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        continue;
      }
      const request = { messages: this.#unsent.map(followerMessage), receipt: this.#receipt };
      this.#unsent = [];
      this.#receipt = 0n;
      yield create(SessionRequestSchema, request);
    }
  }
}
