/**
 * The progress of subscriptions. Only the sending node has reports, so each subscription has one series in a cluster.
 * @module
 */
import type { Registry } from "prom-client";
import { type Series, scrapedMetrics } from "../../../metrics/scraped-metrics.ts";
import type { Push } from "../../../push/push.ts";
import type { SubscriptionReport } from "../../../push/sender.ts";
import { pausedByCaller } from "../../../push/status.ts";
import { type Subscription, SubscriptionState } from "../../../wire/gen/tailrace/v1/push_pb.ts";

/** Limit on the subscriptions that get series. */
export const subscriptionSeriesMax = 100;

/** The values of the label `state`. The subscriptions in the first states get series first, so that alerts see them. */
const states = ["blocked", "halted", "backing_off", "retrying", "active", "paused"] as const;
type State = (typeof states)[number];

export function registerPushMetrics(registry: Registry, push: Pick<Push, "reports">): void {
  const { counters, gauges } = scrapedMetrics(registry);
  let scraped: readonly SubscriptionReport[] | undefined;
  /** A report visits all streams of its subscription, so the metrics of one scrape share the reports. */
  function reports(): readonly SubscriptionReport[] {
    if (scraped === undefined) queueMicrotask(() => (scraped = undefined));
    scraped ??= mostUrgent(push.reports());
    return scraped;
  }
  const each = (read: (report: SubscriptionReport) => number | bigint) => (): Series<"subscription"> =>
    reports().map((report) => [{ subscription: report.status.name }, Number(read(report))]);
  const gauge = (name: string, help: string, field: "lag" | "delayed" | "retrying" | "inFlight") =>
    gauges(
      name,
      help,
      ["subscription"],
      each(({ status }) => status[field]),
    );
  const counter = (name: string, help: string, field: "delivered" | "deadLetters") =>
    counters(
      name,
      help,
      ["subscription"],
      each((report) => report.counters[field]),
    );

  const stateHelp =
    "1 for a subscription's state: active, retrying, backing_off, blocked, paused by a user, or halted, which is paused by a 410 or a restore";
  gauges("tailrace_subscription_state", stateHelp, ["subscription", "state"], () =>
    reports().map(({ status }) => [{ subscription: status.name, state: stateOf(status) }, 1]),
  );
  gauge("tailrace_subscription_lag_records", "Records that are not acknowledged, without the delayed ones", "lag");
  gauge("tailrace_subscription_delayed_records", "Records that are set aside until their due time", "delayed");
  gauge("tailrace_subscription_retrying_records", "Records that have failed, and are not acknowledged", "retrying");
  gauges(
    "tailrace_subscription_deleted_records",
    "Records that were deleted before their acknowledgement. A possible loss of unknown size counts as one",
    ["subscription"],
    each(({ status }) => Number(status.deleted) + status.uncountedLosses),
  );
  gauge("tailrace_subscription_requests_in_flight", "Requests that wait for the endpoint's response", "inFlight");
  const requestsHelp =
    "Requests by outcome: delivered (2xx), outage (the endpoint is overloaded or down), gone (410), or failed (it counts against the records)";
  counters("tailrace_subscription_requests_total", requestsHelp, ["subscription", "outcome"], () =>
    reports().flatMap(({ status, counters: { requests } }) =>
      Object.entries(requests).map(([outcome, count]) => [{ subscription: status.name, outcome }, count] as const),
    ),
  );
  counter(
    "tailrace_subscription_delivered_records_total",
    "Records that the endpoint or a worker has acknowledged",
    "delivered",
  );
  counter(
    "tailrace_subscription_dead_letters_total",
    "Records that were moved to the dead-letter stream",
    "deadLetters",
  );
}

function mostUrgent(reports: readonly SubscriptionReport[]): SubscriptionReport[] {
  const rankOf = ({ status }: SubscriptionReport) => states.indexOf(stateOf(status));
  return reports
    .toSorted(
      (a, b) => rankOf(a) - rankOf(b) || Number(b.status.lag + b.status.deleted - a.status.lag - a.status.deleted),
    )
    .slice(0, subscriptionSeriesMax);
}

function stateOf({ state, reason }: Subscription): State {
  switch (state) {
    case SubscriptionState.RETRYING:
      return "retrying";
    case SubscriptionState.BACKING_OFF:
      return "backing_off";
    case SubscriptionState.BLOCKED:
      return "blocked";
    case SubscriptionState.PAUSED:
      return reason === pausedByCaller ? "paused" : "halted";
    default:
      return "active";
  }
}
