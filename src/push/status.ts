/**
 * A subscription as callers see it. The message has none of its secrets.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { counted } from "../base/units.ts";
import type { Notice } from "../model/notice.ts";
import {
  PushOrder,
  type Subscription as SubscriptionMessage,
  SubscriptionSchema,
  SubscriptionState,
} from "../wire/gen/tailrace/v1/push_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { pushEvents } from "../wire/push-events.ts";
import { fromMicros } from "../wire/timestamp.ts";
import { keyLostHint } from "./changes.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { denialOf } from "./owners.ts";
import type { Obstacle, SenderContext } from "./types.ts";

export const pausedByCaller = "It was paused on request";
export const pausedByEndpoint = "The endpoint answered 410 Gone. Resume the subscription once the URL works again";
const pausedByRestore =
  "It comes from another cluster, by a restore or a repair. That cluster may still call the same endpoint. Resume it to send from this one";
const delayedMaxReached =
  "A stream is stopped before a delayed record, because the cluster has reached delayed_max, or the owner its share of it. It continues when delayed records are due";
/** Limit on the subscriptions that a notice names. */
const namedMax = 3;

export function statusOf(dispatcher: Dispatcher, context: SenderContext): SubscriptionMessage {
  const { subscription, courier } = dispatcher;
  const { fromMicros: from, previousSecretUntilMicros: rotatingUntil } = subscription;
  const totals = totalsOf(dispatcher);
  const { state, reason = "", retryAtMs } = stateOf(dispatcher, totals, context);
  const nowMicros = context.nowMicros();
  const waitMs = Math.max((retryAtMs ?? Number.POSITIVE_INFINITY) - context.clock.monotonicMs(), 0);
  return create(SubscriptionSchema, {
    name: subscription.name,
    streams: subscription.streams,
    pull: subscription.pull,
    waitingCalls: dispatcher.waitingCalls,
    origin: subscription.origin,
    headerNames: [...subscription.headerNames],
    batch: subscription.batch,
    concurrency: subscription.concurrency,
    timeoutMs: subscription.timeoutMs,
    events: pushEvents[subscription.events],
    order: subscription.ordersStream ? PushOrder.STREAM : PushOrder.KEY,
    deadLetterStream: subscription.deadLetterStream,
    deliveriesMax: subscription.deliveriesMax,
    countUnavailable: subscription.countUnavailable,
    owner: subscription.owner.name,
    created: fromMicros(subscription.id),
    from: from > 0 ? fromMicros(from) : undefined,
    previousSecretUntil: rotatingUntil > nowMicros ? fromMicros(rotatingUntil) : undefined,
    state,
    reason,
    lag: fromPosition(totals.lag),
    delayed: fromPosition(totals.delayed),
    retrying: totals.retrying,
    inFlight: dispatcher.inFlight,
    deleted: fromPosition(subscription.deleted + totals.deleted),
    uncountedLosses: subscription.uncountedLosses,
    lastError: courier.lastError ?? subscription.lastError,
    nextAttempt: Number.isFinite(waitMs) ? fromMicros(nowMicros + Math.round(waitMs) * 1000) : undefined,
    lastSuccess: courier.lastSuccessMicros === undefined ? undefined : fromMicros(courier.lastSuccessMicros),
  });
}

/** For `cluster status`. It leaves the reasons out, because they name streams that an observer may not see. */
export function pushNotices(statuses: readonly SubscriptionMessage[]): Notice[] {
  const blocked = statuses.filter(({ state }) => state === SubscriptionState.BLOCKED);
  const restored = statuses.filter(({ reason }) => reason === pausedByRestore);
  const resumeHint = 'Once the old cluster is stopped, run "tailrace push resume NAME"';
  return [
    ...noticeOf(blocked, "blocked", { kind: "push_blocked", todo: 'Run "tailrace push ls" to see why' }),
    ...noticeOf(restored, "paused after a repair or a restore", { kind: "push_restored", todo: resumeHint }),
  ];
}

function noticeOf(
  statuses: readonly SubscriptionMessage[],
  state: string,
  rest: Pick<Notice, "kind" | "todo">,
): Notice[] {
  const names = statuses.map(({ name }) => name);
  if (names.length === 0) return [];
  const subject = names.length === 1 ? "1 subscription is" : `${names.length} subscriptions are`;
  const more = names.length > namedMax ? ` and ${names.length - namedMax} more` : "";
  return [{ ...rest, severity: "warning", what: `${subject} ${state}: ${names.slice(0, namedMax).join(", ")}${more}` }];
}

interface Totals {
  lag: number;
  delayed: number;
  retrying: number;
  deleted: number;
  retryAtMs: number;
  /** Why one of the streams can't be served. */
  failure: Obstacle | undefined;
}

function totalsOf({ workers, orphans, resting, subscription }: Dispatcher): Totals {
  const retryAtMs = Number.POSITIVE_INFINITY;
  const deleted = subscription.events === "closes" ? 0 : resting.totals.deleted;
  const totals: Totals = { lag: resting.totals.lag, delayed: 0, retrying: 0, deleted, retryAtMs, failure: undefined };
  for (const worker of workers.values()) {
    const { progress } = worker;
    totals.lag += worker.lag;
    totals.delayed += progress?.delayed ?? 0;
    totals.retrying += progress?.retrying ?? 0;
    totals.deleted += worker.trimmed;
    totals.retryAtMs = Math.min(totals.retryAtMs, worker.retryAtMs);
    totals.failure ??= worker.failure ?? (progress?.isDelayedMaxReached ? { reason: delayedMaxReached } : undefined);
  }
  for (const orphan of orphans.values()) totals.deleted += orphan.missed();
  return totals;
}

function stateOf(
  dispatcher: Dispatcher,
  totals: Totals,
  context: SenderContext,
): { readonly state: SubscriptionState } & Partial<Obstacle> {
  const { subscription, courier } = dispatcher;
  const paused = (reason: string) => ({ state: SubscriptionState.PAUSED, reason });
  if (subscription.pauseReason !== "") return paused(subscription.pauseReason);
  if (dispatcher.isPausedByRestore) return paused(pausedByRestore);
  if (courier.isGone) return paused(pausedByEndpoint);
  const obstacle = whyBlocked(dispatcher, totals, context);
  if (obstacle !== undefined) return { state: SubscriptionState.BLOCKED, ...obstacle };
  const { outage } = courier.throttle;
  if (outage !== undefined && totals.lag > 0) {
    // If a probe is overdue, there is no untried record.
    const retryAtMs = outage.probeAtMs > context.clock.monotonicMs() ? outage.probeAtMs : outage.repeatAtMs;
    return { state: SubscriptionState.BACKING_OFF, retryAtMs };
  }
  if (totals.retrying > 0) return { state: SubscriptionState.RETRYING, retryAtMs: totals.retryAtMs };
  return { state: SubscriptionState.ACTIVE };
}

function crowding({ lacksPlaces, resting }: Dispatcher, { pairsMax }: SenderContext): Obstacle | undefined {
  if (!lacksPlaces) return undefined;
  const why = `the cluster has reached push_pairs_max: ${pairsMax} pairs of stream and subscription have open or delayed records`;
  const waiting = `${counted(resting.totals.waiting, "stream")} must wait for a place`;
  return { reason: `${waiting}, because ${why}. They continue when other streams are caught up` };
}

function whyBlocked(dispatcher: Dispatcher, totals: Totals, context: SenderContext): Obstacle | undefined {
  const { subscription, courier } = dispatcher;
  const { access, owners, nodeId } = context;
  const ofStreams =
    totals.failure ?? (totals.lag > 0 ? courier.moveFailure : undefined) ?? crowding(dispatcher, context);
  if (subscription.pull) return ofStreams;
  const sender = `The sending node "${nodeId}"`;
  if (access === undefined) return { reason: `${sender} has no push key. Start all nodes with --push-key` };
  if (!dispatcher.hasKey) return { reason: `${sender} lacks the push key that has sealed its secrets. ${keyLostHint}` };
  const denial = denialOf(owners, subscription, subscription.streams);
  if (denial !== undefined) return { reason: `${denial.what}: ${denial.why}. ${denial.todo}` };
  return ofStreams;
}
