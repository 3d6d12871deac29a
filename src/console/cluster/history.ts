/**
 * The recent rates of a cluster's nodes. Each rate comes from one node's own counters and uptime, so it doesn't matter
 * which node collected a sample.
 * @module
 */
import { type AskedActivity, type Rates, type Sample, type View, viewOf } from "../../cluster/diagnosis/view.ts";

export const historyMaxMs = 10 * 60_000;
/** A rate is not computed across a longer time, because that mean would pass for a current rate. */
const gapMaxMs = 15_000;

export interface Point {
  /** By the browser's clock, because a load balancer may alternate between nodes whose clocks differ. */
  readonly atMs: number;
  /** By node id. */
  readonly rates: ReadonlyMap<string, Rates>;
}

export class History {
  #clusterId = "";
  #points: readonly Point[] = [];
  /** Each node's latest counters. */
  readonly #baselines = new Map<string, { readonly atMs: number; readonly asked: AskedActivity }>();

  /** The oldest first. */
  get points(): readonly Point[] {
    return this.#points;
  }

  add(sample: Sample, atMs: number): View {
    const isSameCluster = sample.overview.cluster.id === this.#clusterId;
    this.#clusterId = sample.overview.cluster.id;
    // The browser's clock may have been set back.
    const isWithin = (maxMs: number, thenMs: number) => isSameCluster && thenMs < atMs && atMs - thenMs <= maxMs;
    for (const [id, baseline] of this.#baselines) if (!isWithin(gapMaxMs, baseline.atMs)) this.#baselines.delete(id);

    const view = viewOf(sample, { activities: new Map([...this.#baselines].map(([id, { asked }]) => [id, asked])) });
    const rates = new Map(view.nodes.flatMap((node) => (node.rates ? [[node.id, node.rates] as const] : [])));
    const kept = this.#points.filter((point) => isWithin(historyMaxMs, point.atMs));
    this.#points = [...kept.map((point) => this.#filled(point, rates)), { atMs, rates }];

    for (const [id, asked] of sample.activities) if (asked.ok) this.#baselines.set(id, { atMs, asked });
    return view;
  }

  /** The rate of a node that missed some samples is its mean across them, so it fills their points too. */
  #filled(point: Point, rates: Point["rates"]): Point {
    const missed = [...rates].filter(([id]) => point.atMs > (this.#baselines.get(id)?.atMs ?? point.atMs));
    return missed.length === 0 ? point : { atMs: point.atMs, rates: new Map([...point.rates, ...missed]) };
  }
}

export type Measure = Exclude<keyof Rates, "cpuPercent">;

/** A measure of one node, or of all nodes together. Undefined if it is unknown. */
export function measured(point: Point | undefined, measure: Measure, node?: string): number | undefined {
  if (node !== undefined) return point?.rates.get(node)?.[measure];
  const all = [...(point?.rates.values() ?? [])];
  const sum = (of: (rates: Rates) => number) => all.reduce((total, rates) => total + of(rates), 0);
  if (measure !== "meanAppendMs") return all.length === 0 ? undefined : sum((rates) => rates[measure]);
  const appendsPerS = sum((rates) => rates.appendsPerS);
  return appendsPerS === 0 ? undefined : sum((rates) => rates.appendsPerS * (rates.meanAppendMs ?? 0)) / appendsPerS;
}
