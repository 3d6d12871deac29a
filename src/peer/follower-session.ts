/**
 * A replication session that this node opened as a follower: a bidirectional stream of Raft messages to and from a
 * leader. It lasts until either side ends it.
 * @module
 */

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { isRefused } from "../base/http2-errors.ts";
import type { Hash } from "../host/hash.ts";
import type { ReplicationTraces } from "../model/trace.ts";
import type { Hello } from "../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "../raft/types.ts";
import { unverifiedBatch } from "../replica/core-batch.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import {
  LeaderMessageSchema,
  SessionRequestSchema,
  SessionResponseSchema,
  type LeaderMessage as WireLeaderMessage,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { endsFetch, followerMessage, helloMessage, readLeaderMessage } from "./messages.ts";
import { smallMax } from "./outbox.ts";
import { isProtocolError } from "./peer-call.ts";
import type { PeerClient, PeerStream, StreamReader } from "./peer-client.ts";
import { Pieces } from "./pieces.ts";
import { sessionPath } from "./session-stream.ts";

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

export class FollowerSession implements StreamReader {
  readonly #options: FollowerSessionOptions;
  readonly #pieces = new Pieces();
  readonly #call: PeerStream;
  #isOpen = false;
  #isEnded = false;
  #unsent: FollowerMessage[] = [];
  /** The receipt to send, or 0. */
  #receipt = 0n;
  #isFlushDue = false;
  /** When the first bytes of an incomplete response arrived. */
  #partSinceMs: number | undefined;
  #reportedAtMs = Number.NEGATIVE_INFINITY;

  constructor(client: PeerClient, options: FollowerSessionOptions) {
    this.#options = options;
    this.#call = client.stream(sessionPath, this);
    this.#write({ hello: helloMessage(options.clusterId, options.hello) });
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
    this.#flushSoon();
  }

  end(): void {
    this.#isEnded = true;
    this.#call.cancel();
  }

  onWritable(): void {
    this.#flushSoon();
  }

  onMessage(response: Uint8Array): void {
    const { messages, piece, receipt } = fromBinary(SessionResponseSchema, response);
    const { to, driver, hash, traces } = this.#options;
    this.#partSinceMs = undefined;
    if (receipt > 0n) {
      this.#receipt = receipt;
      this.#flushSoon();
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
    driver.sessionClosed(to, this.number, isRefused(error));
  }

  /** Sends all that is queued as one request, after the current step. A full window makes the queue grow. */
  #flushSoon(): void {
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    queueMicrotask(() => {
      this.#isFlushDue = false;
      if (!this.#call.isWritable || (this.#unsent.length === 0 && this.#receipt === 0n)) return;
      this.#write({ messages: this.#unsent.map(followerMessage), receipt: this.#receipt });
      this.#unsent = [];
      this.#receipt = 0n;
    });
  }

  #write(request: MessageInitShape<typeof SessionRequestSchema>): void {
    this.#call.write(toBinary(SessionRequestSchema, create(SessionRequestSchema, request)));
  }
}
