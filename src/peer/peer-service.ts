/**
 * Serves other nodes on the peer port. This covers replication sessions that followers open, Raft messages that need no
 * session (`Call`), and requests to fetch a range of batches, get a read index or close a log.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import type { FollowerTraces, ReplicationTraces } from "../model/trace.ts";
import type { Hello } from "../raft/inputs.ts";
import type { LeaderMessage, NodeId, ReplicaId } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import {
  type PeerService,
  type SessionRequest,
  type SessionResponse,
  SessionResponseSchema,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { nodeOfReplica } from "./message-checks.ts";
import { endsFetch, readCall, readFollowerMessage, readHello } from "./messages.ts";
import { Outbox } from "./outbox.ts";
import { asLeader, checkSender, isProtocolError, leaderOnlyError, type PeerCall, peerCallKey } from "./peer-call.ts";

export interface PeerServiceOptions {
  readonly clusterId: string;
  /** Reports an invalid message from a peer. */
  readonly onProtocolError: (node: NodeId, error: unknown) => void;
  /** Closes a log permanently. @throws {NotLeaderError} if this node doesn't lead it. */
  readonly endLog: (group: number) => Promise<number>;
  /** Whether an operator declared a replica's disk lost. Messages from such a replica are rejected. */
  readonly isLost: (replica: ReplicaId) => boolean;
  /** Undefined if tracing is off. */
  readonly traces?: ReplicationTraces | undefined;
}

const rangeMaxBytes = 8 << 20;

interface Session {
  readonly hello: Hello;
  readonly outbox: Outbox;
  readonly traces: FollowerTraces | undefined;
}

/** Sessions that other nodes opened. */
export class PeerSessions {
  readonly #options: PeerServiceOptions;
  readonly #driver: () => RaftDriver;
  readonly #sessions = new Set<Session>();

  constructor(options: PeerServiceOptions, driver: () => RaftDriver) {
    this.#options = options;
    this.#driver = driver;
  }

  /** The RPCs on the peer port. */
  get service(): Pick<ServiceImpl<typeof PeerService>, "call" | "range" | "confirm" | "close"> {
    return {
      call: ({ clusterId, nodeId, calls }, context) => {
        this.#checkCluster(clusterId, nodeId);
        const sender = context.values.get(peerCallKey);
        checkSender(sender, nodeId);
        const read = calls.map(readCall);
        for (const { from } of read) {
          checkSender(sender, nodeOfReplica(from));
          this.#checkReplica(from);
        }
        this.#driver().called(nodeId, read);
        return {};
      },
      range: async ({ clusterId, group, from, maxBytes }) => {
        this.#checkCluster(clusterId, "");
        const most = Math.min(toPosition(maxBytes, "max_bytes"), rangeMaxBytes);
        const range = await this.#driver().range(toPosition(group, "group"), toPosition(from, "from"), most);
        return { batches: range.batches, baseIndex: fromPosition(range.baseIndex) };
      },
      confirm: async ({ clusterId, group }) => {
        this.#checkCluster(clusterId, "");
        const replica = this.#driver().group(toPosition(group, "group"));
        if (!replica) throw leaderOnlyError("this node does not have the stream", { reason: Reason.NOT_READY });
        // The read index: all appends that were acknowledged before this call are below it.
        return { index: fromPosition(await asLeader(() => replica.linearize())) };
      },
      close: async ({ clusterId, group }) => {
        this.#checkCluster(clusterId, "");
        return { endOffset: fromPosition(await asLeader(() => this.#options.endLog(toPosition(group, "group")))) };
      },
    };
  }

  /** Sends messages in a session, if it is still open. */
  send(hello: Hello, messages: readonly LeaderMessage[]): void {
    this.#find(hello)?.outbox.add(messages);
  }

  end(hello: Hello): void {
    this.#find(hello)?.outbox.end();
  }

  close(): void {
    for (const { outbox } of this.#sessions) outbox.end();
  }

  /** Serves a session that another node opened. @param signal Aborted when its connection is lost. */
  async *serve(
    incoming: AsyncIterator<SessionRequest>,
    signal: AbortSignal,
    call: PeerCall,
  ): AsyncGenerator<SessionResponse> {
    const first = await incoming.next();
    const handshake = first.done ? undefined : first.value.hello;
    if (!handshake) throw new ConnectError("A session must start with a handshake", Code.InvalidArgument);
    this.#checkCluster(handshake.clusterId, handshake.nodeId);
    const hello = readHello(handshake);
    checkSender(call, hello.from);
    this.#checkReplica(`${hello.from}/${hello.disk}/0`);
    const driver = this.#driver();
    // If the other node stops reading, the loop below may block as long as the connection lasts. So `end` notifies the
    // Raft core directly, without waiting for the loop to exit.
    const end = () => {
      session.outbox.end();
      this.#sessions.delete(session);
      traces?.sessionEnded();
      driver.ended(hello);
    };
    const traces = this.#options.traces?.follower(hello.from);
    const { takesPieces } = handshake;
    const outbox = new Outbox({ takesPieces, clock: driver.options.clock, traces, overflowed: end });
    const session: Session = { hello, outbox, traces };
    this.#sessions.add(session);
    signal.addEventListener("abort", end, { once: true });
    driver.accepted(hello);
    void this.#read(session, incoming, driver).finally(end);
    try {
      yield create(SessionResponseSchema, {});
      yield* outbox;
    } finally {
      end();
    }
  }

  #find(hello: Hello): Session | undefined {
    for (const session of this.#sessions) if (session.hello === hello) return session;
    return undefined;
  }

  /** Reads the follower's messages, independently of sending. */
  async #read(
    { hello, outbox, traces }: Session,
    incoming: AsyncIterator<SessionRequest>,
    driver: RaftDriver,
  ): Promise<void> {
    try {
      for (let next = await incoming.next(); !next.done; next = await incoming.next()) {
        const messages = next.value.messages.map(readFollowerMessage);
        if (next.value.receipt > 0n) outbox.receipt(toPosition(next.value.receipt, "receipt"));
        for (const message of messages) if (endsFetch(message)) outbox.drop(message.group);
        if (traces)
          for (const message of messages) if ("durable" in message) traces.acknowledged(message.group, message.durable);
        driver.fromFollower(hello, messages);
      }
    } catch (error) {
      if (isProtocolError(error)) this.#options.onProtocolError(hello.from, error);
    }
  }

  #checkReplica(replica: ReplicaId): void {
    if (!this.#options.isLost(replica)) return;
    throw new ConnectError(
      `The disk of ${replica} was declared lost, so the replica cannot rejoin the cluster`,
      Code.FailedPrecondition,
    );
  }

  #checkCluster(clusterId: string, node: NodeId): void {
    if (clusterId === this.#options.clusterId) return;
    const error = new ConnectError(
      `This node belongs to cluster ${this.#options.clusterId}, not ${clusterId}`,
      Code.FailedPrecondition,
    );
    this.#options.onProtocolError(node, error);
    throw error;
  }
}
