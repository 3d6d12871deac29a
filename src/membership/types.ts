/**
 * What membership speaks of: nodes as others know them, what they say to each other before they are of one cluster, and what a
 * node without a cluster finds.
 * @module
 */
import type { Message } from "../gossip/types.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import type { BootstrapMessage } from "./bootstrap.ts";

/** One node as others know it. */
export interface Member {
  readonly id: NodeId;
  /** `HOST:PORT`. */
  readonly peerAddress: string;
  readonly apiUrl: string;
  readonly region: string;
  readonly role: "voter" | "observer";
  readonly version: string;
  readonly state: "alive" | "suspect" | "dead" | "left";
  readonly isSelf: boolean;
  /** Peer address of a process that was started on a copy of its data folder a short while ago. */
  readonly copyAddress?: string;
}

/** The next step of a new node. */
export type Found =
  /** Bootstrapped: all of `replicas` make `_meta` from this alone. */
  | { readonly kind: "made"; readonly clusterId: string; readonly replicas: readonly ReplicaId[] }
  | {
      readonly kind: "joined";
      readonly clusterId: string;
      readonly birth: ClusterBirth;
      readonly voters: readonly ReplicaId[];
    };

/** Creates `_meta`, group 0: bytes of batch 0's checkpoint, from a node that has it. */
export interface ClusterBirth {
  readonly checkpoint: Uint8Array;
  readonly startOffset: number;
  readonly appendTimeMicros: number;
}

/** The answer to a node that wants to join. */
export interface JoinAnswer {
  readonly birth: ClusterBirth;
  readonly voters: readonly ReplicaId[];
}

/** The handshake: a node introduces itself to another one, which may not know it. */
export interface Greeting {
  readonly node: NodeId;
  /** Its disk's name, hexadecimal. */
  readonly disk: string;
  /** Drawn at random when the process started. */
  readonly instance: string;
  readonly version: string;
  /** Empty: none yet. */
  readonly clusterId: string;
  readonly peerAddress: string;
  readonly apiUrl: string;
  readonly region: string;
  readonly role: "voter" | "observer";
  /** Its wall clock. */
  readonly nowMicros: number;
  /** It begins a cluster together with so many, itself counted; 0: it begins none. */
  readonly bootstrapExpect: number;
  /** Others that it has met. */
  readonly acquaintances: readonly Acquaintance[];
}

/** A node that another one has met. */
export interface Acquaintance {
  readonly node: NodeId;
  readonly peerAddress: string;
}

/** The response to a handshake. */
export interface GreetAnswer {
  readonly greeting: Greeting;
  /** Why the one that greets can't be reached at the peer address that it says; empty: it can. */
  readonly unreachable: string;
  /** Why it can't be known here; empty: it is. */
  readonly refused: string;
  /**
   * Peer address of a node that takes part with the same disk id, and has written the instance of the one that greets, or of the
   * claim, into its own data folder. Empty: no such node is known.
   */
  readonly original: string;
  /** The disk of the one that greets was declared lost. */
  readonly isLost: boolean;
}

/** A process was started on a data folder with this disk id. */
export interface DiskClaim {
  /** Hexadecimal. */
  readonly disk: string;
  /** Of that process. */
  readonly instance: string;
}

/** The purpose of a handshake that only needs an answer. */
export interface Callback {
  /** A process that greeted the sender under the name of the node that is called; undefined: none. */
  readonly claim: DiskClaim | undefined;
}

/** A node is there, and did not answer in time. */
export class LateAnswerError extends Error {
  override readonly name = "LateAnswerError";
}

/** A node has its client port at the address, not its peer port. */
export class ClientPortError extends Error {
  override readonly name = "ClientPortError";

  /** @param peerAddress Its peer port; empty: it has none, or doesn't say. */
  constructor(address: string, peerAddress: string) {
    const what = `${address} is the port for clients of another node, not its peer port`;
    super(`${what}. Name ${peerAddress === "" ? "the port of its --peer-listen" : peerAddress} in --seeds`);
  }
}

/** The ways to other nodes, by the address of their peer port, `HOST:PORT`. Calls end within some seconds. */
export interface MemberNet {
  /** @throws {LateAnswerError | ClientPortError} @throws {Error} Nobody is there, or no node of this version. */
  greet(address: string, greeting: Greeting, callback?: Callback): Promise<GreetAnswer>;
  /** May be lost. @param ownAddress Where its answer is to be sent. */
  propose(address: string, message: BootstrapMessage, ownAddress: string): void;
  /** @throws {Error} It has no answer for now. */
  join(address: string, clusterId: string, node: NodeId): Promise<JoinAnswer>;
  /** May be lost. */
  gossip(address: string, message: Message): void;
  /** Ends all connections. */
  close(): void;
}

/** Requests of other nodes. */
export interface MemberService {
  greeted(greeting: Greeting, callback?: Callback): Promise<GreetAnswer>;
  proposed(message: BootstrapMessage, address: string): void;
  /** @throws {TailraceError} It is no node of that cluster, or not yet. */
  joinAsked(clusterId: string, node: NodeId): JoinAnswer;
  gossiped(message: Message): void;
}
