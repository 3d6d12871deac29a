/**
 * Places new streams. A stream is led at its writer's node, so that no append is forwarded, unless that node would get
 * much more than its share of the work or the data.
 * @module
 */
import { replicasSlack } from "../model/member.ts";
import type { NodeId } from "../raft/types.ts";
import { isAlive, lowestRanked } from "./candidates.ts";
import { type PlaceRequest, place } from "./place.ts";

/** A node may get this many new streams a minute to lead, or `shareMax` times the mean if that is more. */
export const leadsMaxPerMinute = 300;
const shareMax = 1.5;
/** For its writers, a node may hold this many replicas more than the emptiest one. */
export const extraReplicasMax = replicasSlack / 2;

/** A node takes streams without a lifetime until it leads this many, or `shareMax` times its region's mean. */
const lastingLeadsMax = 64;

interface NewStreamRequest extends PlaceRequest {
  /** The stream has no lifetime, so its leader may have work with it for good. */
  readonly isLasting?: boolean;
}

export class Placer {
  /**
   * New streams a minute for each leader, as an exponential average. The catalogue's totals would include closed
   * streams, which cause no work.
   */
  readonly #rates = new Map<NodeId, number>();
  #ratesAtMs = 0;

  /** @param writerAt The node that the stream's writer calls, if that is known. */
  place(request: NewStreamRequest, writerAt: NodeId | undefined, nowMs: number): readonly NodeId[] {
    const decay = Math.exp((this.#ratesAtMs - nowMs) / 60_000);
    for (const [node, rate] of this.#rates) this.#rates.set(node, rate * decay);
    this.#ratesAtMs = nowMs;
    const even = place(request);
    const nodes = writerAt === undefined ? even : this.#near(writerAt, request, even);
    if (nodes[0] !== undefined) this.#rates.set(nodes[0], this.#rateOf(nodes[0]) + 1);
    return nodes;
  }

  /** The leader is the writer's node, or else another voter of its region, or else as in `even`. */
  #near(writerAt: NodeId, request: NewStreamRequest, even: readonly NodeId[]): readonly NodeId[] {
    const { voters, regions, load } = request;
    const live = voters.filter((node) => isAlive(request, node));
    const meanRate = live.reduce((sum, node) => sum + this.#rateOf(node), 0) / live.length;
    const replicas = (node: NodeId) => load.get(node)?.replicas ?? 0;
    const local = live.filter((node) => regions?.get(node) === regions?.get(writerAt));
    // If each region gets one replica, the nodes of a small region hold more, whichever node leads.
    const isOnePerRegion = even.length === new Set(live.map((node) => regions?.get(node))).size;
    // rule compare-within-region: otherwise a small region would lose the streams of its writers
    const replicasMax = Math.min(...(isOnePerRegion ? local : live).map(replicas)) + extraReplicasMax;
    const leads = (node: NodeId) => load.get(node)?.leaders ?? 0;
    const meanLeads = local.reduce((sum, node) => sum + leads(node), 0) / local.length;
    const fitting = local.filter(
      (node) =>
        (!request.isLasting || leads(node) < Math.max(lastingLeadsMax, shareMax * meanLeads)) &&
        this.#rateOf(node) < Math.max(leadsMaxPerMinute, shareMax * meanRate) &&
        (even.includes(node) || replicas(node) < replicasMax),
    );
    // rule lead-at-writer: otherwise its appends would take a second round trip
    const leader = fitting.includes(writerAt) ? writerAt : lowestRanked(fitting, (node) => [this.#rateOf(node)]);
    return leader === undefined ? even : place(request, leader);
  }

  #rateOf(node: NodeId): number {
    return this.#rates.get(node) ?? 0;
  }
}
