/**
 * The peers that this node knows from handshakes. Until gossip runs, handshakes are the only source of information
 * about peers.
 * - A peer is *present* for a few seconds after this node reached it. An incoming handshake is not enough, because its
 *   sender may be unreachable.
 * - A node id belongs to the first process seen with it, for as long as that process answers at its address.
 * This module is pure: the current time is passed as an argument.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import type { Greeting } from "./types.ts";

/** A peer and its latest handshake. */
export interface KnownPeer {
  readonly greeting: Greeting;
  /** When its latest handshake arrived. */
  readonly heardMs: number;
  /** When it was last reached at its advertised address. */
  readonly reachedMs: number;
}

/** Above this limit, the peer that has been silent longest is forgotten. */
export const knownPeersMax = 256;

export class KnownPeers {
  readonly #peers = new Map<NodeId, KnownPeer>();

  /** The known process that uses the same node id at another address, if any. */
  rivalOf({ node, instance, peerAddress }: Greeting): KnownPeer | undefined {
    const peer = this.#peers.get(node);
    const isSame =
      peer === undefined || peer.greeting.instance === instance || peer.greeting.peerAddress === peerAddress;
    return isSame ? undefined : peer;
  }

  /**
   * Records a peer's handshake.
   * @returns Whether the peer is new, has changed, or was reached for the first time.
   */
  record(greeting: Greeting, nowMs: number, isReached: boolean): boolean {
    const before = this.#peers.get(greeting.node);
    const isSame = before !== undefined && identityOf(before.greeting) === identityOf(greeting);
    const reachedMs = isReached ? nowMs : isSame ? before.reachedMs : Number.NEGATIVE_INFINITY;
    this.#peers.set(greeting.node, { greeting, heardMs: nowMs, reachedMs });
    if (this.#peers.size > knownPeersMax) this.#forgetOne();
    return !isSame || (isReached && before.reachedMs === Number.NEGATIVE_INFINITY);
  }

  get(node: NodeId): KnownPeer | undefined {
    return this.#peers.get(node);
  }

  /** The handshakes of all peers, reached or not. */
  all(): Greeting[] {
    return [...this.#peers.values()].map(({ greeting }) => greeting);
  }

  /** The peers that were reached in the last `withinMs`, ordered by node id. */
  reached(nowMs: number, withinMs: number): Greeting[] {
    return [...this.#peers.values()]
      .filter(({ reachedMs }) => nowMs - reachedMs <= withinMs)
      .map(({ greeting }) => greeting)
      .sort((a, b) => (a.node < b.node ? -1 : 1));
  }

  #forgetOne(): void {
    let oldest: [NodeId, KnownPeer] | undefined;
    for (const entry of this.#peers) if (!oldest || entry[1].heardMs < oldest[1].heardMs) oldest = entry;
    if (oldest) this.#peers.delete(oldest[0]);
  }
}

function identityOf({ nowMicros: _, acquaintances: __, ...greeting }: Greeting): string {
  return JSON.stringify(greeting);
}
