/**
 * Types for cluster membership: the handshake (the RPC `Greet`) that nodes exchange before they share a cluster, the
 * result of finding a cluster, and the interfaces for sending and serving requests.
 * @module
 */

import type { Message } from "../gossip/types.ts";
import type { Epochs } from "../model/epochs.ts";
import type { Member } from "../model/member.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import type { BootstrapMessage } from "./bootstrap.ts";

/** The cluster that a new node has bootstrapped or joined. */
export type Found =
  /** Bootstrapped. Each of `replicas` creates an identical `_meta` from these values. */
  | { readonly kind: "bootstrapped"; readonly clusterId: string; readonly replicas: readonly ReplicaId[] }
  | ({ readonly kind: "joined"; readonly clusterId: string } & JoinResponse);

/** Batch 0 of `_meta` (group 0). A joining node gets this batch from a member, and uses it to create its own log. */
export interface FirstMetaBatch {
  readonly checkpoint: Uint8Array;
  readonly startOffset: number;
  readonly appendTimeMicros: number;
}

/** The response to a join request. */
export interface JoinResponse {
  readonly firstBatch: FirstMetaBatch;
  readonly voters: readonly ReplicaId[];
  /** Absent until the cluster's first recovery. */
  readonly epochs?: Epochs;
}

/** The handshake: a node introduces itself to a peer that may not know it yet. */
export interface Handshake extends Pick<Member, "peerAddress" | "apiUrl" | "region" | "role" | "version"> {
  readonly node: NodeId;
  /** The sender's disk id, hexadecimal. */
  readonly disk: string;
  /** Identifies the process: drawn at random when it started. */
  readonly instance: string;
  /** Empty if the sender has no cluster yet. */
  readonly clusterId: string;
  /** The sender's wall clock. */
  readonly nowMicros: number;
  /** The size of the cluster that the sender wants to bootstrap. 0 if the sender only joins. */
  readonly bootstrapExpect: number;
  /** The levels that the sender supports. Absent if its version has none. */
  readonly levels?: readonly string[];
  /** Absent until the cluster's first recovery. */
  readonly epochs?: Epochs;
  /** The peers that the sender knows. */
  readonly knownPeers: readonly { readonly node: NodeId; readonly peerAddress: string }[];
}

/** The response to a handshake. */
export interface HandshakeResponse {
  readonly handshake: Handshake;
  /** Why the caller can't be reached at its advertised peer address. Empty if it is reachable. */
  readonly unreachable: string;
  /** Why the caller is rejected. Empty if it is accepted. */
  readonly rejection: string;
  /**
   * Peer address of an active member that has the caller's disk id and has confirmed the caller's `DiskClaim` (see
   * `disk-claims.ts`). Empty if there is no such member. In the response to a callback, the disk id and the claim are
   * those in `Callback.claim`.
   */
  readonly original: string;
  /** Whether a recovery has excluded the caller's data folder. */
  readonly isLost: boolean;
}

/** A process's statement that it was started on a data folder with this disk id. */
export interface DiskClaim {
  /** The disk id, hexadecimal. */
  readonly disk: string;
  /** The instance of that process. */
  readonly instance: string;
}

/**
 * Marks a handshake as a callback: the sender only wants to know which process answers at an address. The receiver
 * doesn't answer with a callback of its own.
 */
export interface Callback {
  /**
   * The claim of the process that the sender is checking, if any. That process is either the receiver itself, or
   * another process that may have the receiver's disk id.
   */
  readonly claim: DiskClaim | undefined;
}

/** The node accepted the connection, but did not answer in time. */
export class LateResponseError extends Error {
  override readonly name = "LateResponseError";
}

/** The address is a node's API port, not its peer port. */
export class ApiPortError extends Error {
  override readonly name = "ApiPortError";

  /** @param peerAddress The node's peer address. Empty if the node has no peer port or doesn't report its address. */
  constructor(address: string, peerAddress: string) {
    const what = `${address} is another node's API port, not its peer port`;
    super(`${what}. Name ${peerAddress === "" ? "that node's --peer-listen port" : peerAddress} in --seeds`);
  }
}

/** Sends requests to the peer ports (`HOST:PORT`) of other nodes. Every call ends within a few seconds. */
export interface MemberNet {
  /** @throws {LateResponseError | ApiPortError | Error} `Error` if no compatible node answers at the address. */
  handshake(address: string, own: Handshake, callback?: Callback): Promise<HandshakeResponse>;
  /** The message may be lost. @param ownAddress Where the receiver sends its response. */
  propose(address: string, message: BootstrapMessage, ownAddress: string): void;
  /** @throws {Error} The node can't serve the request now. */
  join(address: string, clusterId: string, node: NodeId): Promise<JoinResponse>;
  /** The message may be lost. */
  gossip(address: string, message: Message): void;
  /** Estimates the round-trip time to an address. */
  roundTripMs(address: string): number;
  /** Closes all connections. */
  close(): void;
}

/** Handles the requests of other nodes. */
export interface MemberService {
  /** @param signal Aborts when the peer no longer waits for the response. */
  onHandshake(handshake: Handshake, callback?: Callback, signal?: AbortSignal): Promise<HandshakeResponse>;
  onBootstrap(message: BootstrapMessage, address: string): void;
  /** @throws {TailraceError} This node is not a member of that cluster, or not yet. */
  onJoin(clusterId: string, node: NodeId): JoinResponse;
  onGossip(message: Message): void;
}
