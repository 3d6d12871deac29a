/**
 * The lag of a consumer, and how it has changed while the page was open.
 * @module
 */
import { ArrowDownRight, ArrowUpRight } from "lucide-preact";
import type { VNode } from "preact";
import { formatCount } from "../../base/units.ts";
import type { Consumer } from "./consumer.ts";

/** The lags of the latest polls, oldest first. */
export type LagHistory = readonly number[];

const historyMax = 30;

/** The trend compares this many of the latest polls, so that one commit doesn't turn it around. */
const trendPolls = 4;

export function withLag(history: LagHistory | undefined, { lag }: Pick<Consumer, "lag">): LagHistory {
  return lag === undefined ? [] : [...(history ?? []), Number(lag)].slice(-historyMax);
}

export function Lag({ history }: { readonly history: LagHistory }): VNode {
  const lag = history.at(-1);
  if (lag === undefined) {
    return (
      <span class="lag muted" title="No node with a copy of the stream responds">
        unknown
        <span class="lag-trend" />
      </span>
    );
  }
  const change = lag - (history.slice(-trendPolls)[0] ?? lag);
  return (
    <span class={lag === 0 ? "lag muted" : "lag"}>
      {formatCount(lag)}
      <span class="lag-trend">
        {change > 0 && <ArrowUpRight class="warning" size={15} role="img" aria-label="growing" />}
        {change < 0 && <ArrowDownRight class="good" size={15} role="img" aria-label="shrinking" />}
      </span>
    </span>
  );
}

/** The history as a line, from 0 to its highest lag. */
export function LagLine({ history }: { readonly history: LagHistory }): VNode {
  const highest = Math.max(1, ...history);
  const lags = history.length === 1 ? [...history, ...history] : history;
  const points = lags.map((lag, at) => `${at / (lags.length - 1)},${1 - lag / highest}`).join(" ");
  return (
    <svg class="lag-line" viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">
      <polygon points={`0,1 ${points} 1,1`} />
      <polyline points={points} />
    </svg>
  );
}
