/**
 * Subscriptions as text and as JSON.
 * @module
 */
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { formatDuration } from "../../base/units.ts";
import { isUnavailable } from "../../model/unavailable-status.ts";
import {
  type PushFailure,
  PushOrder,
  type Subscription,
  SubscriptionState,
} from "../../wire/gen/tailrace/v1/push_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { pushEventsName } from "../../wire/push-events.ts";
import { isoOf, shortTime } from "../common/iso-of.ts";
import { onOneLine } from "../common/one-line.ts";
import { columns } from "../common/table.ts";

const uncountedHint =
  "this status counts as an outage, so the record is retried without limit. If the record causes it, set --count-unavailable and a dead-letter stream";

/** A table, then a line for each subscription that is paused or blocked: a reason is too long for a column. */
export function subscriptionsTable(subscriptions: readonly Subscription[]): string {
  const head = ["NAME", "STREAMS", "ENDPOINT", "STATE", "LAG", "DELETED", "NEXT ATTEMPT", "LAST ERROR"];
  const rows = subscriptions.map((subscription) => {
    const { name, streams, state, lag, nextAttempt, lastError } = subscription;
    const error = lastError === undefined ? "-" : `${shortTime(lastError.time)} ${lastError.message}`;
    return [
      name,
      streams,
      recipientOf(subscription),
      nameIn(SubscriptionState, state),
      `${lag}`,
      deletedText(subscription),
      shortTime(nextAttempt),
      error,
    ];
  });
  const reasons = subscriptions
    .filter(({ reason }) => reason !== "")
    .map(({ name, state, reason }) => onOneLine(`${name} is ${nameIn(SubscriptionState, state)}: ${reason}`));
  return [columns([head, ...rows]), ...(reasons.length === 0 ? [] : ["", ...reasons])].join("\n");
}

export function recipientOf({ pull, origin }: Subscription): string {
  return pull ? "workers" : origin;
}

export function subscriptionText(subscription: Subscription): string {
  const { reason, lastError, from, previousSecretUntil, deliveriesMax } = subscription;
  const deadLetters = subscription.deadLetterStreamHidden ? "(hidden)" : subscription.deadLetterStream;
  const ofWebhook = (...rows: string[][]) => (subscription.pull ? [] : rows);
  return columns([
    ["name", subscription.name],
    ["streams", subscription.streams],
    ["endpoint", recipientOf(subscription)],
    ["state", nameIn(SubscriptionState, subscription.state)],
    ...(reason === "" ? [] : [["reason", reason]]),
    ["lag", `${subscription.lag}`],
    ["retrying", `${subscription.retrying}`],
    ["delayed", `${subscription.delayed}`],
    ["deleted unsent", deletedText(subscription)],
    subscription.pull
      ? ["waiting calls", `${subscription.waitingCalls}`]
      : ["requests in flight", `${subscription.inFlight}`],
    ["last success", shortTime(subscription.lastSuccess)],
    ["last error", lastError === undefined ? "-" : failureText(lastError)],
    ...(mayRetryForever(subscription) ? [["hint", uncountedHint]] : []),
    ["next attempt", shortTime(subscription.nextAttempt)],
    ["from", from === undefined ? "earliest" : shortTime(from)],
    ["events", pushEventsName(subscription.events) ?? "records"],
    ...ofWebhook(["batch", `${subscription.batch}`], ["concurrency", `${subscription.concurrency}`]),
    ["timeout", formatDuration(subscription.timeoutMs)],
    ["order", nameIn(PushOrder, subscription.order)],
    ...ofWebhook(["headers", subscription.headerNames.join(", ") || "-"]),
    ["dead letters", deadLetters === "" ? "-" : `${deadLetters} after ${deliveriesMax}`],
    ...(subscription.countUnavailable ? [["502, 503, 504", "always count as failed"]] : []),
    ...(previousSecretUntil === undefined ? [] : [["previous secret", `until ${shortTime(previousSecretUntil)}`]]),
    ["owner", subscription.owner],
    ["created", shortTime(subscription.created)],
  ]);
}

function mayRetryForever({ state, countUnavailable, lastError }: Subscription): boolean {
  return state === SubscriptionState.BACKING_OFF && !countUnavailable && isUnavailable(lastError?.status ?? 0);
}

function deletedText({ deleted, uncountedLosses }: Subscription): string {
  return uncountedLosses > 0 ? `${deleted} or more` : `${deleted}`;
}

export function subscriptionJson(subscription: Subscription): object {
  const { lastError } = subscription;
  const iso = (time: Timestamp | undefined) => time && isoOf(time);
  return {
    name: subscription.name,
    streams: subscription.streams,
    origin: subscription.origin,
    pull: subscription.pull || undefined,
    waitingCalls: subscription.pull ? subscription.waitingCalls : undefined,
    state: nameIn(SubscriptionState, subscription.state),
    reason: subscription.reason || undefined,
    lag: toPosition(subscription.lag, "lag"),
    retrying: subscription.retrying,
    delayed: toPosition(subscription.delayed, "delayed"),
    deleted: toPosition(subscription.deleted, "deleted"),
    uncountedLosses: subscription.uncountedLosses || undefined,
    inFlight: subscription.inFlight,
    lastSuccess: iso(subscription.lastSuccess),
    lastError: lastError && {
      time: iso(lastError.time),
      message: lastError.message,
      status: lastError.status || undefined,
      stream: lastError.stream,
      offset: toPosition(lastError.offset, "offset"),
    },
    nextAttempt: iso(subscription.nextAttempt),
    from: iso(subscription.from),
    events: pushEventsName(subscription.events) ?? "records",
    batch: subscription.batch,
    concurrency: subscription.concurrency,
    timeoutMs: subscription.timeoutMs,
    order: nameIn(PushOrder, subscription.order),
    headerNames: subscription.headerNames,
    deadLetterStream: subscription.deadLetterStream || undefined,
    deadLetterStreamHidden: subscription.deadLetterStreamHidden || undefined,
    deliveriesMax: subscription.deliveriesMax,
    countUnavailable: subscription.countUnavailable || undefined,
    previousSecretUntil: iso(subscription.previousSecretUntil),
    owner: subscription.owner,
    created: iso(subscription.created),
  };
}

function failureText({ time, message, stream, offset }: PushFailure): string {
  return `${shortTime(time)} ${message}${stream === "" ? "" : ` (${stream}, offset ${offset})`}`;
}

function nameIn(names: Readonly<Record<string, number>>, value: number): string {
  return (
    Object.keys(names)
      .find((name) => names[name] === value)
      ?.toLowerCase() ?? "unknown"
  );
}
