/**
 * The network between nodes, over the Connect protocol. A session is a bidirectional stream of Raft messages that a
 * follower opens to a leader. This module combines sessions that this node opened as a follower
 * (`follower-session.ts`), sessions that other nodes opened (`peer-service.ts`), and messages outside sessions
 * (`call-queue.ts`).
 * @module
 */

import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import type { Hash } from "../host/hash.ts";
import type { Hello } from "../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "../raft/types.ts";
import type { PeerNet, StoredRange } from "../replica/peer-net.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { RaftCallQueue } from "./call-queue.ts";
import { epochsMessage } from "./epochs.ts";
import { FollowerSession } from "./follower-session.ts";
import { callMessage } from "./messages.ts";
import { PeerClient, type PeerConnection } from "./peer-client.ts";
import { type PeerServiceOptions, PeerSessions } from "./peer-service.ts";

export interface PeerNetworkOptions extends PeerServiceOptions {
  readonly node: NodeId;
  readonly hash: Hash;
  /** URL of a node's peer port. Undefined if it isn't known. */
  readonly addressOf: (node: NodeId) => string | undefined;
  readonly connect: (address: string, node: NodeId) => PeerConnection;
}

/** Another node at its last known address. */
interface Peer {
  readonly address: string;
  readonly client: PeerClient;
  readonly service: Client<typeof PeerService>;
  rangeTimeoutMs: number;
}

const callTimeoutMs = 2_000;
/** The timeout for a range of batches doubles each time that it expires. A slow link needs minutes for a large batch. */
const rangeTimeoutMinMs = 10_000;
const rangeTimeoutMaxMs = 640_000;

export class PeerNetwork implements PeerNet {
  /** Sessions that other nodes opened. */
  readonly sessions: PeerSessions;
  readonly #options: PeerNetworkOptions;
  readonly #driver: () => RaftDriver;
  readonly #peers = new Map<NodeId, Peer>();
  readonly #followerSessions = new Map<NodeId, FollowerSession>();
  readonly #calls = new Map<NodeId, RaftCallQueue>();
  #isClosed = false;

  /** @param driver Returns the node's driver. It is not called until the driver is needed. */
  constructor(options: PeerNetworkOptions, driver: () => RaftDriver) {
    this.#options = options;
    this.#driver = driver;
    this.sessions = new PeerSessions(options, driver);
  }

  /** Ends all sessions, and opens no more. */
  close(): void {
    this.#isClosed = true;
    this.endSessions([]);
    for (const { client } of this.#peers.values()) client.close();
    this.#peers.clear();
  }

  /** Ends the sessions with all nodes but `kept`, in both directions. */
  endSessions(kept: readonly NodeId[]): void {
    for (const [node, session] of this.#followerSessions) if (!kept.includes(node)) session.end();
    this.sessions.close(kept);
  }

  /** Closes the connections to former addresses. Another node may answer there, and keep a session alive. */
  followMoves(): void {
    for (const node of [...this.#peers.keys()]) this.#reach(node);
  }

  open(to: NodeId, hello: Hello): void {
    this.#followerSessions.get(to)?.end();
    const driver = this.#driver();
    const client = this.#reach(to)?.client;
    if (!client) {
      // The driver tries again later, when the address may be known.
      queueMicrotask(() => driver.sessionClosed(to, hello.number, false));
      return;
    }
    const session = new FollowerSession(client, { to, hello, driver, ...this.#options });
    this.#followerSessions.set(to, session);
  }

  closeSession(to: NodeId, number: number): void {
    const session = this.#followerSessions.get(to);
    if (session?.number === number) session.end();
  }

  end(hello: Hello): void {
    this.sessions.end(hello);
  }

  toLeader(to: NodeId, number: number, messages: readonly FollowerMessage[]): void {
    const session = this.#followerSessions.get(to);
    if (session?.number === number) session.send(messages);
  }

  toFollower(hello: Hello, messages: readonly LeaderMessage[]): void {
    this.sessions.send(hello, messages);
  }

  call(to: NodeId, calls: readonly RaftCall[]): void {
    const queue = this.#calls.get(to) ?? new RaftCallQueue((queued) => this.#send(to, queued));
    this.#calls.set(to, queue);
    queue.add(calls);
  }

  async #send(to: NodeId, calls: readonly RaftCall[]): Promise<void> {
    const { clusterId, node: nodeId } = this.#options;
    const epochs = epochsMessage(this.#options.epochs?.());
    await this.#reach(to)?.service.call(
      { clusterId, nodeId, calls: calls.map(callMessage), atReserve: this.#driver().fullDisks.isAtReserve, epochs },
      { timeoutMs: callTimeoutMs },
    );
  }

  async range(to: NodeId, group: number, from: number, maxBytes: number): Promise<StoredRange> {
    const peer = this.#reach(to);
    if (!peer) throw new Error(`the address of node ${to} is unknown`);
    const { clusterId } = this.#options;
    const request = {
      clusterId,
      group: fromPosition(group),
      from: fromPosition(from),
      maxBytes: fromPosition(maxBytes),
    };
    const timeoutMs = peer.rangeTimeoutMs;
    try {
      const { batches, baseIndex } = await peer.service.range(request, { timeoutMs });
      return { batches, baseIndex: toPosition(baseIndex, "base_index") };
    } catch (error) {
      const isLate = ConnectError.from(error).code === Code.DeadlineExceeded;
      if (isLate) peer.rangeTimeoutMs = Math.min(2 * timeoutMs, rangeTimeoutMaxMs);
      throw error;
    }
  }

  /** The connection to a node. Undefined if the address isn't known. */
  #reach(node: NodeId): Peer | undefined {
    const address = this.#options.addressOf(node);
    if (address === undefined || this.#isClosed) return undefined;
    const known = this.#peers.get(node);
    if (known?.address === address) return known;
    // The node's address has changed.
    known?.client.close();
    const client = new PeerClient(this.#options.connect(address, node), this.#driver().options.clock);
    const service = createClient(PeerService, client.transport);
    const peer = { address, client, service, rangeTimeoutMs: rangeTimeoutMinMs };
    this.#peers.set(node, peer);
    return peer;
  }
}
