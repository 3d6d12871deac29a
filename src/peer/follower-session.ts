/**
 * A replication session that this node opened as a follower: a bidirectional stream of Raft messages to and from a
 * leader. It lasts until either side ends it.
 * @module
 */

import { create, toBinary } from "@bufbuild/protobuf";
import { isRefused } from "../base/http2-errors.ts";
import type { EventLoop, Timer } from "../host/clock.ts";
import type { Hash } from "../host/hash.ts";
import type { Epochs } from "../model/epochs.ts";
import type { BatchTrace, ReplicationTraces } from "../model/trace.ts";
import type { Hello } from "../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "../raft/types.ts";
import { unverifiedBatch } from "../replica/core-batch.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import { SessionRequestSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { type BatchOf, endsFetch, helloMessage } from "./messages.ts";
import { smallMax } from "./outbox.ts";
import { isProtocolError } from "./peer-call.ts";
import type { PeerClient, PeerStream, StreamReader } from "./peer-client.ts";
import { Pieces } from "./pieces.ts";
import { type BatchReader, decodeLeaderMessage, decodeResponse, encodeRequest } from "./session-codec.ts";
import { sessionPath } from "./session-stream.ts";

export interface FollowerSessionOptions {
  readonly to: NodeId;
  readonly hello: Hello;
  readonly driver: RaftDriver;
  readonly clusterId: string;
  readonly epochs?: () => Epochs;
  readonly clock: EventLoop;
  readonly hash: Hash;
  readonly onProtocolError: (node: NodeId, error: unknown) => void;
  readonly traces?: ReplicationTraces | undefined;
}

/** While a large message is arriving, the Raft core is told so at this interval. */
const receivingIntervalMs = 50;

export class FollowerSession implements StreamReader, BatchReader {
  readonly #options: FollowerSessionOptions;
  readonly #pieces = new Pieces();
  readonly #call: PeerStream;
  #isOpen = false;
  #isEnded = false;
  #unsent: FollowerMessage[] = [];
  /** The receipt to send, or 0. */
  #receipt = 0;
  #isFlushDue = false;
  /** Sends the messages that nobody waits for, unless others take them along. */
  #heldTimer: Timer | undefined;
  /** When the first bytes of an incomplete response arrived. */
  #partSinceMs: number | undefined;
  #reportedAtMs = Number.NEGATIVE_INFINITY;

  constructor(client: PeerClient, options: FollowerSessionOptions) {
    this.#options = options;
    this.#call = client.stream(sessionPath, this);
    const hello = helloMessage(options.clusterId, options.hello, options.epochs?.());
    this.#call.write(toBinary(SessionRequestSchema, create(SessionRequestSchema, { hello })));
  }

  get number(): number {
    return this.#options.hello.number;
  }

  /** Queues messages behind all earlier ones. */
  send(messages: readonly FollowerMessage[]): void {
    if (this.#isEnded) return;
    const { driver, clock } = this.#options;
    for (const message of messages) {
      if (endsFetch(message)) this.#pieces.drop(message.group);
      const isUnread = message.kind === "ack" && driver.dormancy.checkUnread(message.group);
      this.#unsent.push(isUnread ? { ...message, isUnread } : message);
    }
    if (this.#unsent.length > smallMax) this.end();
    // Nobody waits for the `unfetch` of a deleted stream. It still precedes the next heartbeat response.
    const mayWait = messages.every((one) => one.kind === "unfetch" && driver.core.group(one.group) === undefined);
    if (mayWait) this.#heldTimer ??= clock.after(driver.options.settings.heartbeatMs, () => this.#flushSoon());
    else this.#flushSoon();
  }

  end(): void {
    this.#isEnded = true;
    this.#heldTimer?.cancel();
    this.#call.cancel();
  }

  onWritable(): void {
    this.#flushSoon();
  }

  onMessage(response: Uint8Array): void {
    const { messages, piece, receipt } = decodeResponse(response, this);
    const { to, driver } = this.#options;
    this.#partSinceMs = undefined;
    if (receipt > 0) {
      this.#receipt = receipt;
      this.#flushSoon();
    }
    const joined = piece && this.#pieces.add(piece, driver.options.clock.monotonicMs());
    if (joined) {
      this.#receiving(joined.sinceMs);
      if (joined.filled === joined.bytes.length) messages.push(decodeLeaderMessage(joined.bytes, this));
    }
    if (!this.#isOpen) driver.sessionOpened(to, this.number);
    this.#isOpen = true;
    driver.fromLeader(to, this.number, messages);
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

  readonly batchOf: BatchOf = (bytes, group) => unverifiedBatch(bytes, group, this.#options.hash);

  traced({ group, batches }: Extract<LeaderMessage, { kind: "batches" }>, trace: BatchTrace): void {
    const batch = batches.find(({ index }) => index === trace.index);
    if (batch) this.#options.traces?.received(this.#options.to, group, trace, batch.bytes.length);
  }

  onEnd(error: unknown): void {
    const { to, driver, onProtocolError } = this.#options;
    if (isProtocolError(error) && !this.#isEnded) onProtocolError(to, error);
    this.#isEnded = true;
    this.#unsent = [];
    driver.sessionClosed(to, this.number, isRefused(error));
  }

  /** Sends all that is queued as one request, at the end of this iteration. A full window makes the queue grow. */
  #flushSoon(): void {
    this.#heldTimer?.cancel();
    this.#heldTimer = undefined;
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    this.#options.clock.atIterationEnd(() => {
      this.#isFlushDue = false;
      if (!this.#call.isWritable || (this.#unsent.length === 0 && this.#receipt === 0)) return;
      this.#call.write(encodeRequest(this.#unsent, this.#receipt, this.#options.driver.fullDisks.isAtReserve));
      this.#unsent = [];
      this.#receipt = 0;
    });
  }
}
