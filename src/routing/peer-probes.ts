/**
 * Finds out within a second whether other nodes keep up. Gossip and `contacts.ts` take several, because their verdicts
 * have consequences. This one may be wrong, so act on it only in ways that are then harmless.
 * Nodes are pinged only on demand, and all callers share the pings.
 * @module
 */
import { present } from "../base/assert.ts";
import { every } from "../base/every.ts";
import { settlesWithin } from "../base/sleep.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { ClusterContact } from "../stream/types.ts";
import { behindMinMs } from "../stream/writer-timeouts.ts";

/** A call to a node that is `down` fails at once. One to a `silent` node hangs. */
type PeerState = "responds" | "behind" | "silent" | "down";

/** A ping may take this long, plus the node's shortest round trip. */
const responseMaxMs = 500;
/** After a stall of this process, the timer fires before the response is read. */
const rereadMs = 50;
const pingGapMs = 250;
const stateMaxAgeMs = 2_000;
/** A load balancer is expected to drop a dead node within this time. Gossip remembers it for a day. */
const balancedMaxMs = 60_000;

export interface PeerProbesOptions {
  readonly clock: Clock;
  /** Resolves within a few seconds: with the standing delay of the node's event loop, or undefined without a response. */
  readonly ping: (node: string) => Promise<number | undefined>;
  /** The other members. `mayBeUp` is false once gossip has given up on one. */
  readonly peers: () => readonly { readonly id: string; readonly mayBeUp: boolean; readonly isVoter: boolean }[];
  /** The URL of this node's own API port. */
  readonly apiUrl: () => string | undefined;
}

interface Probe {
  state: PeerState | undefined;
  /** Resolves when `state` is current. */
  judged?: Promise<void>;
  /** Infinite while a ping is open. */
  endedAtMs: number;
  roundTripMs?: number;
  /** When a client first asked while gossip had given up on the node. */
  deadSinceMs?: number | undefined;
}

export class PeerProbes {
  readonly #options: PeerProbesOptions;
  readonly #probes = new Map<string, Probe>();
  readonly #searches = new Map<string, Promise<boolean>>();

  constructor(options: PeerProbesOptions) {
    this.#options = options;
  }

  /** @param address The URL that a client has called. If it is not this node's own, it may lead to other nodes too. */
  async contact(address: string): Promise<ClusterContact> {
    const isOwn = address === this.#options.apiUrl()?.replace(/\/+$/, "");
    const peers = this.#options.peers().filter(({ isVoter }) => isVoter || !isOwn);
    const voters = peers.filter(({ isVoter }) => isVoter).length;
    let [responding, silent, isAnySilent] = [0, 0, false];
    await new Promise((resolve) => {
      const count = async ({ id, isVoter, mayBeUp }: (typeof peers)[number]) => {
        const state = await this.#check(id);
        const mayGetCalls = this.#mayGetCalls(id, mayBeUp);
        isAnySilent ||= state === "silent" && mayGetCalls;
        if (isVoter && state === "silent") silent += 1;
        if (isVoter && (state === "responds" || state === "behind")) responding += 1;
        // The other peers can't change the result.
        if (isOwn && 2 * responding >= voters) resolve(undefined);
      };
      void Promise.all(peers.map(count)).then(resolve);
    });
    if (silent > responding || (responding === 0 && voters > 0)) return "cut_off";
    return isAnySilent && !isOwn ? "peer_silent" : "good";
  }

  #mayGetCalls(node: string, mayBeUp: boolean): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    const probe = present(this.#probes.get(node), "the node was checked");
    probe.deadSinceMs = mayBeUp ? undefined : (probe.deadSinceMs ?? nowMs);
    return nowMs < (probe.deadSinceMs ?? nowMs) + balancedMaxMs;
  }

  /** Whether calls for this node may be waiting in another one. Starts the pings, so call it repeatedly. */
  isAnyBehind(): boolean {
    const nodes = this.#options.peers().filter(({ mayBeUp }) => mayBeUp);
    for (const { id } of nodes) void this.#check(id);
    return nodes.some(({ id }) => this.isSilent(id) || this.#latest(id) === "behind");
  }

  async responds(node: string): Promise<boolean> {
    return (await this.#check(node)) === "responds";
  }

  /** Sends no ping. */
  isSilent(node: string): boolean {
    return this.#latest(node) === "silent";
  }

  /** Calls `listener` repeatedly while a node is silent. A caller that cancels soon causes no ping. */
  whileSilent(node: string, listener: () => void | Promise<void>): Timer {
    const pauseMs = () => (this.isSilent(node) ? pingGapMs : responseMaxMs);
    return every(this.#options.clock, pauseMs, async () => {
      if ((await this.#check(node)) === "silent") await listener();
    });
  }

  /** Runs a search once for all requests that need it at about the same time. */
  shared(key: string, search: () => Promise<boolean>): Promise<boolean> {
    const forget = () => this.#options.clock.after(pingGapMs / 2, () => this.#searches.delete(key));
    const running = this.#searches.get(key) ?? search().finally(forget);
    this.#searches.set(key, running);
    return running;
  }

  #latest(node: string): PeerState | undefined {
    const probe = this.#probes.get(node);
    return probe && this.#options.clock.monotonicMs() < probe.endedAtMs + stateMaxAgeMs ? probe.state : undefined;
  }

  async #check(node: string): Promise<PeerState | undefined> {
    const probe = this.#probes.get(node) ?? { state: undefined, endedAtMs: Number.NEGATIVE_INFINITY };
    this.#probes.set(node, probe);
    if (this.#options.clock.monotonicMs() >= probe.endedAtMs + pingGapMs) probe.judged = this.#ping(node, probe);
    if (probe.state !== "silent") await probe.judged;
    return probe.state;
  }

  async #ping(node: string, probe: Probe): Promise<void> {
    const { clock, ping } = this.#options;
    const sentAtMs = clock.monotonicMs();
    probe.state = this.#latest(node);
    probe.endedAtMs = Number.POSITIVE_INFINITY;
    const ended = (delayMs: number | undefined) => {
      probe.endedAtMs = clock.monotonicMs();
      const tookMs = probe.endedAtMs - sentAtMs;
      if (delayMs === undefined) probe.state = tookMs < responseMaxMs ? "down" : "silent";
      else {
        probe.state = delayMs >= behindMinMs ? "behind" : "responds";
        probe.deadSinceMs = undefined;
        probe.roundTripMs = Math.min(probe.roundTripMs ?? responseMaxMs, tookMs);
      }
    };
    const response = ping(node).then(ended, () => ended(undefined));
    for (const maxMs of [responseMaxMs + (probe.roundTripMs ?? 0), rereadMs]) {
      if (await settlesWithin(clock, response, maxMs)) return;
    }
    probe.state = "silent";
  }
}
