/**
 * Checks that a peer is reachable at its advertised address by calling it back. Results are cached.
 * @module
 */
import { setNewest } from "../base/bounded-map.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { Clock } from "../host/clock.ts";
import type { Handshake, HandshakeResponse } from "./types.ts";

/** A failed check is repeated after this time. */
const tryAgainMs = 3_000;
const checksMax = 256;

/** Another process that uses a peer's node id. */
export interface Rival {
  readonly address: string;
  /**
   * Whether the rival is an active member with the peer's disk id, and has recorded the peer's claim to that id (see
   * `disk-claims.ts`).
   */
  readonly isOriginal: boolean;
}

/** The result of a check. */
export interface Reachability {
  /** Why the peer can't be reached at the address. Empty if it is reachable. */
  readonly why: string;
  /** Set if another process with the peer's node id answers at the peer's address. */
  readonly rival: Rival | undefined;
}

interface Check {
  readonly reach: Promise<Reachability>;
  readonly beginMs: number;
}

export class ReachabilityChecks {
  readonly #clock: Clock;
  readonly #callBack: (handshake: Handshake) => Promise<HandshakeResponse>;
  readonly #checks = new Map<string, Check>();

  /** @param callBack Calls the handshake's sender at its peer address, and includes that sender's `DiskClaim`. */
  constructor(clock: Clock, callBack: (handshake: Handshake) => Promise<HandshakeResponse>) {
    this.#clock = clock;
    this.#callBack = callBack;
  }

  /** Checks the advertised address of a peer, or returns a recent result. Never rejects. */
  async check(handshake: Handshake): Promise<Reachability> {
    const key = `${handshake.instance} ${handshake.peerAddress}`;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#checks.get(key);
    if (known) {
      const reach = await known.reach;
      // A rival keeps the peer out of the cluster, so a result that names a rival is never reused.
      const isCurrent = reach.why === "" || (!reach.rival && nowMs - known.beginMs < tryAgainMs);
      if (isCurrent) return reach;
    }
    const check = { reach: this.#try(handshake), beginMs: nowMs };
    setNewest(this.#checks, key, check, checksMax);
    return await check.reach;
  }

  async #try(handshake: Handshake): Promise<Reachability> {
    try {
      const response = await this.#callBack(handshake);
      const { node, instance } = response.handshake;
      if (instance === handshake.instance) return { why: "", rival: undefined };
      const rival = rivalIn(response, handshake, handshake.peerAddress);
      const why = rival
        ? `another process with the node id "${node}" answers at that address`
        : `node "${node}" answers at that address instead of "${handshake.node}"`;
      return { why, rival };
    } catch (error) {
      return { why: errorMessageOf(error), rival: undefined };
    }
  }
}

/**
 * If the responder is a rival of the peer `of` (same node id, different process), returns that rival.
 */
export function rivalIn({ handshake, original }: HandshakeResponse, of: Handshake, address: string): Rival | undefined {
  const isRival = handshake.node === of.node && handshake.instance !== of.instance;
  return isRival ? { address, isOriginal: original !== "" } : undefined;
}
