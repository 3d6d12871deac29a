/**
 * Caches the health that other nodes report. Each node is asked at most once per `askAgainMs`, no matter how many
 * callers there are. If a node is slow to answer, callers get its previous answer, up to an age of `answerMaxAgeMs`.
 * @module
 */

import { sleep } from "../../base/sleep.ts";
import type { Clock } from "../../host/clock.ts";
import type { NodeId } from "../../raft/types.ts";
import type { ServerHealth } from "../../routing/cluster-view.ts";

/** Minimum time between two requests to a node. */
const askAgainMs = 2_000;
/** An answer is usable for this long. This is longer than the default interval of `WatchServers`, 5 s. */
const answerMaxAgeMs = 6_000;
/**
 * How long to wait for a new answer before using the previous answer. The wait is short, because the node may have
 * died.
 */
const nextMaxMs = 100;

/** How long to wait if there is no previous answer. The answer of a far node is kept for the next caller. */
const firstMaxMs = 500;

/** The latest request to a node. */
interface Asked {
  /** When the request was sent. */
  readonly atMs: number;
  readonly answer: Promise<ServerHealth | undefined>;
  /** The node's last answer, and when the request for that answer was sent. */
  last: { readonly atMs: number; readonly health: ServerHealth | undefined } | undefined;
}

export class PeerHealthCache {
  readonly #ask: (node: NodeId) => Promise<ServerHealth | undefined>;
  readonly #clock: Clock;
  readonly #asked = new Map<NodeId, Asked>();

  /** @param ask Asks a node for its health. Undefined if it doesn't answer in time. Never rejects. */
  constructor(ask: (node: NodeId) => Promise<ServerHealth | undefined>, clock: Clock) {
    this.#ask = ask;
    this.#clock = clock;
  }

  /** Returns the health of these nodes, omitting those that gave no answer. */
  async of(nodes: readonly NodeId[]): Promise<ReadonlyMap<NodeId, ServerHealth>> {
    const wanted = new Set(nodes);
    for (const node of this.#asked.keys()) if (!wanted.has(node)) this.#asked.delete(node);
    const responses = nodes.map(async (node) => [node, await this.#healthOf(node)] as const);
    return new Map((await Promise.all(responses)).flatMap(([node, health]) => (health ? [[node, health]] : [])));
  }

  async #healthOf(node: NodeId): Promise<ServerHealth | undefined> {
    const nowMs = this.#clock.monotonicMs();
    const known = this.#asked.get(node);
    const asked = known && nowMs < known.atMs + askAgainMs ? known : this.#askAgain(node, known?.last, nowMs);
    const { last, answer } = asked;
    if (last === undefined || nowMs >= last.atMs + answerMaxAgeMs) {
      return await Promise.race([answer, sleep(this.#clock, firstMaxMs).then(() => undefined)]);
    }
    if (last.atMs === asked.atMs) return last.health;
    return await Promise.race([answer, sleep(this.#clock, nextMaxMs).then(() => last.health)]);
  }

  #askAgain(node: NodeId, last: Asked["last"], atMs: number): Asked {
    const answer = this.#ask(node);
    const asked: Asked = { atMs, answer, last };
    this.#asked.set(node, asked);
    void answer.then((health) => {
      asked.last = { atMs, health };
    });
    return asked;
  }
}

/**
 * Whether a node with this health can take leadership. A starting node can't. Nor can a stopping node, which has just
 * handed its leadership over, or a node with a full disk, which would reject appends.
 * @param health Undefined if the node didn't answer in time. Such a node can still lead, because it is slow, not down:
 *   this function is called only for nodes that are fetching from the leader.
 */
export function canLead(health: ServerHealth | undefined): boolean {
  if (health === undefined || health.kind === "serving") return true;
  return health.kind === "degraded" && health.rejectsAppends !== true;
}
