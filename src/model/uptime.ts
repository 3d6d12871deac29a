/**
 * When the streams of a cluster could not be used. Idle lifetimes and retention by age don't count that time.
 *
 * Nobody is there to report an outage, so nodes report the opposite: spans of time in which the cluster served. Any time
 * that no span covers is an outage. A lost report can therefore keep data longer, but never deletes it early.
 * Times are microseconds since 1970, by the clock on which the voters agree.
 * @module
 */
import { clockToleranceMicros } from "../base/clock-tolerance.ts";

/** A time in which the cluster had a leader. */
export interface ServedSpan {
  readonly startMicros: number;
  readonly endMicros: number;
  /** The nodes that were down, sorted. Empty unless that has cost a stream its majority. */
  readonly down: readonly string[];
}

export interface Outage {
  readonly startMicros: number;
  readonly endMicros: number;
  /** Differs from the time from start to end if several outages were merged, or if it was reported late. */
  readonly lostMicros: number;
  /** The outage covers the streams that have no majority without these nodes. Empty: all streams. */
  readonly nodes: readonly string[];
}

export interface Uptime {
  /** The end of the last span. */
  readonly endMicros: number;
  /** Oldest first. They don't overlap. */
  readonly outages: readonly Outage[];
}

/** With `nodesMaxBytes`, this keeps the list within 24 KB of a checkpoint. */
export const outagesMax = 100;
/** An outage whose nodes take more room than this covers all streams. */
const nodesMaxBytes = 200;

/**
 * Adds spans, oldest first. Only their part after the last known span counts. The very first span begins the record.
 * @param nowMicros If the record ends far later, the clocks were set back. 0 skips that check.
 */
export function withSpans(known: Uptime | undefined, spans: readonly ServedSpan[], nowMicros = 0): Uptime | undefined {
  const [first] = spans;
  if (first === undefined) return known;
  const isAhead = known !== undefined && nowMicros > 0 && known.endMicros > nowMicros + clockToleranceMicros;
  let { endMicros, outages } = isAhead
    ? truncated(known, first.startMicros)
    : (known ?? { endMicros: first.startMicros, outages: [] });
  for (const span of spans) {
    if (span.endMicros <= endMicros) continue;
    const startMicros = Math.max(span.startMicros, endMicros);
    outages = withOutage(outages, endMicros, startMicros, []);
    if (span.down.length > 0) outages = withOutage(outages, startMicros, span.endMicros, span.down);
    endMicros = span.endMicros;
  }
  return { endMicros, outages };
}

/** The time after `sinceMicros` in which a stream on any of these placements had no majority. It may be too high. */
export function lostMicrosSince(
  { outages }: Uptime,
  sinceMicros: number,
  placements: readonly (readonly string[])[],
): number {
  let lostMicros = 0;
  for (let at = outages.length - 1; at >= 0; at--) {
    const outage = outages[at];
    if (outage === undefined || outage.endMicros <= sinceMicros) break;
    if (placements.some((nodes) => covers(outage, nodes)))
      lostMicros += Math.min(outage.lostMicros, outage.endMicros - sinceMicros);
  }
  return lostMicros;
}

/** Lets a stream keep its outages when it moves. Other streams on its new nodes gain them too. */
export function withMove(uptime: Uptime, move: { from: readonly string[]; to: readonly string[] }): Uptime {
  const isLeftBehind = (outage: Outage) => covers(outage, move.from) && !covers(outage, move.to);
  if (!uptime.outages.some(isLeftBehind)) return uptime;
  const widened = (outage: Outage) => ({ ...outage, nodes: joined(outage.nodes, move.to) });
  return { ...uptime, outages: uptime.outages.map((outage) => (isLeftBehind(outage) ? widened(outage) : outage)) };
}

/** How much of an outage the record lacks for a stream that is placed on `outage.nodes`. */
export function missingMicros(uptime: Uptime, { startMicros, lostMicros, nodes }: Outage): number {
  return Math.max(lostMicros - lostMicrosSince(uptime, startMicros, [nodes]), 0);
}

/** Adds the missing part of an earlier outage at the end of the record. Adding it again changes nothing. */
export function withLateOutage(uptime: Uptime, outage: Outage): Uptime {
  const { endMicros, outages } = uptime;
  const lostMicros = Math.min(missingMicros(uptime, outage), endMicros - outage.startMicros);
  if (lostMicros <= 0) return uptime;
  const all = [
    ...outages,
    { startMicros: endMicros, endMicros, lostMicros, nodes: joined(outage.nodes, outage.nodes) },
  ];
  return { endMicros, outages: all.length > outagesMax ? shortened(all, endMicros + 1) : all };
}

export function lacksMajority(placement: readonly string[], down: readonly string[]): boolean {
  return placement.length > 0 && 2 * placement.filter((node) => down.includes(node)).length >= placement.length;
}

export function sameNodes(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((node, at) => node === b[at]);
}

function covers({ nodes }: Outage, placement: readonly string[]): boolean {
  return nodes.length === 0 || lacksMajority(placement, nodes);
}

function truncated({ outages }: Uptime, endMicros: number): Uptime {
  const clipped = (outage: Outage) => ({
    ...outage,
    endMicros: Math.min(outage.endMicros, endMicros),
    lostMicros: Math.min(outage.lostMicros, endMicros - outage.startMicros),
  });
  return { endMicros, outages: outages.filter(({ startMicros }) => startMicros < endMicros).map(clipped) };
}

function withOutage(
  outages: readonly Outage[],
  startMicros: number,
  endMicros: number,
  down: readonly string[],
): readonly Outage[] {
  if (endMicros === startMicros) return outages;
  const added = { startMicros, endMicros, lostMicros: endMicros - startMicros, nodes: joined(down, down) };
  const last = outages.at(-1);
  if (last?.endMicros === startMicros && sameNodes(last.nodes, added.nodes))
    return outages.with(-1, merged(last, added));
  const all = [...outages, added];
  return all.length > outagesMax ? shortened(all, endMicros) : all;
}

/**
 * Merges two neighbours. A merge can add both lengths to the life of any stream that is older than they are, so it takes
 * the pair that is shortest for its age.
 */
function shortened(outages: readonly Outage[], nowMicros: number): readonly Outage[] {
  const pairs = outages.slice(1).map((later, at) => merged(outages[at] ?? later, later));
  const costOf = ({ lostMicros, endMicros }: Outage) => lostMicros / (nowMicros - endMicros);
  const best = pairs.reduce((least, pair) => (costOf(pair) < costOf(least) ? pair : least));
  return outages.toSpliced(pairs.indexOf(best), 2, best);
}

function merged(earlier: Outage, later: Outage): Outage {
  return {
    startMicros: earlier.startMicros,
    endMicros: later.endMicros,
    lostMicros: earlier.lostMicros + later.lostMicros,
    nodes: joined(earlier.nodes, later.nodes),
  };
}

function joined(a: readonly string[], b: readonly string[]): readonly string[] {
  if (a.length === 0 || b.length === 0) return [];
  const nodes = [...new Set([...a, ...b])].sort();
  return nodes.reduce((bytes, node) => bytes + node.length + 2, 0) > nodesMaxBytes ? [] : nodes;
}
