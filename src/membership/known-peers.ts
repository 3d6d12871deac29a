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
import type { Handshake } from "./types.ts";

/** A peer and its latest handshake. */
interface KnownPeer {
  readonly handshake: Handshake;
  /** When its latest handshake arrived. */
  readonly receivedMs: number;
  /** When it was last reached at its advertised address. */
  readonly reachedMs: number;
}

/** Maximum number of known peers. Beyond it, the peer that has been silent longest is forgotten. */
export const knownPeersMax = 256;

export class KnownPeers {
  readonly #peers = new Map<NodeId, KnownPeer>();

  /** The handshake of the known process that uses the same node id at another address, if any. */
  rivalOf({ node, instance, peerAddress }: Handshake): Handshake | undefined {
    const known = this.get(node);
    return known?.instance === instance || known?.peerAddress === peerAddress ? undefined : known;
  }

  /**
   * Records a peer's handshake.
   * @returns Whether the peer is new, has changed, or was reached for the first time.
   */
  record(handshake: Handshake, nowMs: number, isReached: boolean): boolean {
    const before = this.#peers.get(handshake.node);
    const isSame = before !== undefined && identityOf(before.handshake) === identityOf(handshake);
    const reachedMs = isReached ? nowMs : isSame ? before.reachedMs : Number.NEGATIVE_INFINITY;
    this.#peers.set(handshake.node, { handshake, receivedMs: nowMs, reachedMs });
    if (this.#peers.size > knownPeersMax) this.#forgetOne();
    return !isSame || (isReached && before.reachedMs === Number.NEGATIVE_INFINITY);
  }

  /** A peer's latest handshake. */
  get(node: NodeId): Handshake | undefined {
    return this.#peers.get(node)?.handshake;
  }

  /** The handshakes of all peers, reached or not. */
  all(): Handshake[] {
    return [...this.#peers.values()].map(({ handshake }) => handshake);
  }

  /** The peers that were reached in the last `withinMs`, ordered by node id. */
  reached(nowMs: number, withinMs: number): Handshake[] {
    return [...this.#peers.values()]
      .filter(({ reachedMs }) => nowMs - reachedMs <= withinMs)
      .map(({ handshake }) => handshake)
      .sort((a, b) => (a.node < b.node ? -1 : 1));
  }

  #forgetOne(): void {
    let oldest: [NodeId, KnownPeer] | undefined;
    for (const entry of this.#peers) if (!oldest || entry[1].receivedMs < oldest[1].receivedMs) oldest = entry;
    if (oldest) this.#peers.delete(oldest[0]);
  }
}

function identityOf({ nowMicros: _, knownPeers: __, ...handshake }: Handshake): string {
  return JSON.stringify(handshake);
}
