/**
 * Checks that a peer is reachable at its advertised address by calling it back. Results are cached.
 * @module
 */
import type { Clock } from "../host/clock.ts";
import type { GreetAnswer, Greeting } from "./types.ts";

/** A failed check is repeated after this time. */
const tryAgainMs = 3_000;
const checksMax = 256;

/** Another process that uses a peer's node id. */
export interface Rival {
  readonly address: string;
  /** The rival is active with the same disk id, and has confirmed the peer's claim. */
  readonly isOriginal: boolean;
}

/** The result of a check. */
export interface Reachability {
  /** Why the peer can't be reached at the address. Empty if it is reachable. */
  readonly why: string;
  /** The process that answers there instead, if it has the same node id. */
  readonly rival: Rival | undefined;
}

interface Check {
  readonly reach: Promise<Reachability>;
  readonly beginMs: number;
}

export class ReachabilityChecks {
  readonly #clock: Clock;
  readonly #callBack: (greeting: Greeting) => Promise<GreetAnswer>;
  readonly #checks = new Map<string, Check>();

  /** @param callBack Calls the node at its peer address, with a claim for its disk id. */
  constructor(clock: Clock, callBack: (greeting: Greeting) => Promise<GreetAnswer>) {
    this.#clock = clock;
    this.#callBack = callBack;
  }

  /** Never rejects. */
  async check(greeting: Greeting): Promise<Reachability> {
    const key = `${greeting.instance} ${greeting.peerAddress}`;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#checks.get(key);
    if (known) {
      const reach = await known.reach;
      // A rival keeps the peer out of the cluster, so a result that names a rival is never reused.
      const isCurrent = reach.why === "" || (!reach.rival && nowMs - known.beginMs < tryAgainMs);
      if (isCurrent) return reach;
    }
    const check = { reach: this.#try(greeting), beginMs: nowMs };
    this.#checks.delete(key);
    this.#checks.set(key, check);
    const [oldest] = this.#checks.keys();
    if (this.#checks.size > checksMax && oldest !== undefined) this.#checks.delete(oldest);
    return await check.reach;
  }

  async #try(greeting: Greeting): Promise<Reachability> {
    try {
      const answer = await this.#callBack(greeting);
      const { node, instance } = answer.greeting;
      if (instance === greeting.instance) return { why: "", rival: undefined };
      const rival = rivalIn(answer, greeting, greeting.peerAddress);
      const who = rival
        ? `another process of the node "${node}" answers there`
        : `the node "${node}" answers there, not "${greeting.node}"`;
      return { why: who, rival };
    } catch (error) {
      return { why: error instanceof Error ? error.message : String(error), rival: undefined };
    }
  }
}

/**
 * Returns the process that answered if it is a rival of the peer `of`, that is, if it has the same node id but a
 * different instance.
 */
export function rivalIn({ greeting, original }: GreetAnswer, of: Greeting, address: string): Rival | undefined {
  const isRival = greeting.node === of.node && greeting.instance !== of.instance;
  return isRival ? { address, isOriginal: original !== "" } : undefined;
}
