/**
 * Serves other nodes on the peer port. This covers replication sessions that followers open, Raft messages that need no
 * session (`Call`), and requests to fetch a range of batches, get a read index or close a log.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import type { EventLoop } from "../host/clock.ts";
import { type Epochs, excludes, noEpochs } from "../model/epochs.ts";
import type { ReplicationTraces } from "../model/trace.ts";
import type { Hello } from "../raft/inputs.ts";
import type { LeaderMessage, NodeId, RaftCall, ReplicaId } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import { mayWait } from "../replica/urgency.ts";
import type { CallRequest, CloseRequest, ConfirmRequest, RangeRequest } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { readEpochs } from "./epochs.ts";
import { nodeOfReplica } from "./message-checks.ts";
import { endsFetch, readCall, readHello } from "./messages.ts";
import { Outbox } from "./outbox.ts";
import { asLeader, checkSender, isProtocolError, leaderOnlyError, type PeerCall } from "./peer-call.ts";
import { decodeRequest } from "./session-codec.ts";
import type { SessionHandler, SessionWriter } from "./session-stream.ts";

export interface PeerServiceOptions {
  readonly clock: EventLoop;
  readonly clusterId: string;
  /** Reports an invalid message from a peer. */
  readonly onProtocolError: (node: NodeId, error: unknown) => void;
  /** Closes a log permanently. @throws {NotLeaderError} if this node doesn't lead it. */
  readonly endLog: (group: number) => Promise<number>;
  /** Those of this node's data folder. Default: none. */
  readonly epochs?: () => Epochs;
  /** Whether the catalogue lists a replica's disk as lost. Messages from such a replica are rejected. */
  readonly isLost: (replica: ReplicaId) => boolean;
  /** Whether a node may open a session, or send these calls, now. Default: yes. */
  readonly admits?: (node: NodeId, calls: readonly RaftCall[]) => boolean;
  /** Undefined if tracing is off. */
  readonly traces?: ReplicationTraces | undefined;
}

const rangeMaxBytes = 8 << 20;

/** Sessions that other nodes opened. */
export class PeerSessions {
  readonly #options: PeerServiceOptions;
  readonly #driver: () => RaftDriver;
  readonly #outboxes = new Map<Hello, Outbox>();

  constructor(options: PeerServiceOptions, driver: () => RaftDriver) {
    this.#options = options;
    this.#driver = driver;
  }

  /** The RPCs on the peer port. */
  readonly service = {
    call: ({ clusterId, nodeId, calls, atReserve, epochs }: CallRequest, sender: PeerCall) => {
      this.#checkCluster(clusterId, nodeId);
      checkSender(sender, nodeId);
      this.#checkEpochs(nodeId, readEpochs(epochs));
      const read = calls.map(readCall);
      for (const { from } of read) {
        checkSender(sender, nodeOfReplica(from));
        this.#checkReplica(from);
      }
      this.#checkAdmitted(nodeId, read);
      this.#driver().fullDisks.reported(nodeId, atReserve);
      this.#driver().called(nodeId, read);
      return {};
    },
    range: async ({ clusterId, group, from, maxBytes }: RangeRequest) => {
      this.#checkCluster(clusterId, "");
      const most = Math.min(toPosition(maxBytes, "max_bytes"), rangeMaxBytes);
      const range = await this.#driver().range(toPosition(group, "group"), toPosition(from, "from"), most);
      return { batches: range.batches, baseIndex: fromPosition(range.baseIndex) };
    },
    confirm: async ({ clusterId, group, replica: follower, term }: ConfirmRequest) => {
      this.#checkCluster(clusterId, "");
      const replica = this.#driver().group(toPosition(group, "group"));
      if (!replica) throw leaderOnlyError("this node does not have the stream", { reason: Reason.NOT_READY });
      const witness = follower === "" ? undefined : { replica: follower, term: toPosition(term, "term") };
      // The read index: all appends that were acknowledged before this call are below it.
      const index = await asLeader(() => replica.linearize(witness));
      return { index: fromPosition(index), voterNodeIds: replica.voters.map(nodeOfReplica) };
    },
    close: async ({ clusterId, group }: CloseRequest) => {
      this.#checkCluster(clusterId, "");
      return { endOffset: fromPosition(await asLeader(() => this.#options.endLog(toPosition(group, "group")))) };
    },
  };

  /** Sends messages in a session, if it is still open. */
  send(hello: Hello, messages: readonly LeaderMessage[]): void {
    this.#outboxes.get(hello)?.add(messages);
  }

  end(hello: Hello): void {
    this.#outboxes.get(hello)?.end();
  }

  /** Ends the sessions of all nodes but `kept`. */
  close(kept: readonly NodeId[] = []): void {
    for (const [{ from }, outbox] of this.#outboxes) if (!kept.includes(from)) outbox.end();
  }

  /** Accepts a session that another node opened. */
  accept(first: Uint8Array, writer: SessionWriter, call: PeerCall): ReturnType<SessionHandler> {
    const handshake = decodeRequest(first).hello;
    if (!handshake) throw new ConnectError("A session must start with a handshake", Code.InvalidArgument);
    this.#checkCluster(handshake.clusterId, handshake.nodeId);
    const hello = readHello(handshake);
    checkSender(call, hello.from);
    this.#checkEpochs(hello.from, readEpochs(handshake.epochs));
    this.#checkReplica(`${hello.from}/${hello.disk}/0`);
    this.#checkAdmitted(hello.from, []);
    const driver = this.#driver();
    const traces = this.#options.traces?.follower(hello.from);
    const outbox = new Outbox({
      takesPieces: handshake.takesPieces,
      clock: this.#options.clock,
      traces,
      writer,
      mayWait: (message) => mayWait(driver.core, hello.from, message),
    });
    this.#outboxes.set(hello, outbox);
    // An empty response tells the follower that the session is open.
    void writer.write(new Uint8Array(0));
    driver.accepted(hello);
    return {
      onMessage(request) {
        const { messages, receipt, atReserve } = decodeRequest(request);
        driver.fullDisks.reported(hello.from, atReserve);
        if (receipt > 0) outbox.receipt(receipt);
        for (const message of messages) {
          if (endsFetch(message)) outbox.drop(message.group);
          if (traces && "durable" in message) traces.acknowledged(message.group, message.durable);
        }
        driver.fromFollower(hello, messages);
      },
      onEnd: (error) => {
        if (isProtocolError(error)) this.#options.onProtocolError(hello.from, error);
        outbox.end();
        this.#outboxes.delete(hello);
        traces?.sessionEnded();
        driver.ended(hello);
      },
    };
  }

  #checkAdmitted(node: NodeId, calls: readonly RaftCall[]): void {
    if (this.#options.admits?.(node, calls) !== false) return;
    throw new ConnectError("This node has not confirmed that its data folder is current", Code.Unavailable);
  }

  #checkEpochs(node: NodeId, peer: Epochs): void {
    const own = this.#options.epochs?.() ?? noEpochs;
    // rule exclusion-is-mutual: an excluded node could otherwise lead its peers, and commit with their acknowledgements
    if (!excludes(own, peer) && !excludes(peer, own)) return;
    const which = excludes(own, peer) ? `node ${node}` : "this node";
    throw new ConnectError(`A recovery has excluded the data folder of ${which}`, Code.FailedPrecondition);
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
