/**
 * A subscription as callers see it. The message has none of its secrets.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import {
  PushOrder,
  type Subscription as SubscriptionMessage,
  SubscriptionSchema,
  SubscriptionState,
} from "../wire/gen/tailrace/v1/push_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { fromMicros } from "../wire/timestamp.ts";
import { keyLostHint } from "./changes.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { denialOf } from "./owners.ts";
import type { SenderContext } from "./types.ts";

export const pausedByCaller = "It was paused on request";
export const pausedByEndpoint = "The endpoint answered 410 Gone. Resume the subscription once the URL works again";
const pausedByRestore =
  "It was restored from the backup of another cluster, which may still call the same endpoint. Resume it to send from this cluster";
const delayedMaxReached =
  "A stream is stopped before a delayed record, because the cluster has reached delayed_max. It continues when delayed records are due";

export function statusOf(dispatcher: Dispatcher, context: SenderContext): SubscriptionMessage {
  const { subscription, courier } = dispatcher;
  const { fromMicros: from, previousSecretUntilMicros: rotatingUntil } = subscription;
  const totals = totalsOf(dispatcher);
  const { state, reason = "" } = stateOf(dispatcher, totals, context);
  const nowMicros = context.nowMicros();
  const attemptAtMs = {
    [SubscriptionState.BACKING_OFF]: courier.outage?.probeAtMs,
    [SubscriptionState.RETRYING]: totals.retryAtMs,
  }[state as number];
  const waitMs = Math.max((attemptAtMs ?? Number.POSITIVE_INFINITY) - context.clock.monotonicMs(), 0);
  return create(SubscriptionSchema, {
    name: subscription.name,
    streams: subscription.streams,
    origin: subscription.origin,
    headerNames: [...subscription.headerNames],
    batch: subscription.batch,
    concurrency: subscription.concurrency,
    timeoutMs: subscription.timeoutMs,
    order: subscription.ordersStream ? PushOrder.STREAM : PushOrder.KEY,
    deadLetterStream: subscription.deadLetterStream,
    deliveriesMax: subscription.deliveriesMax,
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
    deleted: fromPosition(subscription.deleted + dispatcher.unstoredDeleted + totals.deleted),
    lastError: courier.lastError ?? subscription.lastError,
    nextAttempt: Number.isFinite(waitMs) ? fromMicros(nowMicros + Math.round(waitMs) * 1000) : undefined,
    lastSuccess: courier.lastSuccessMicros === undefined ? undefined : fromMicros(courier.lastSuccessMicros),
  });
}

interface Totals {
  lag: number;
  delayed: number;
  retrying: number;
  deleted: number;
  retryAtMs: number;
  /** Why one of the streams can't be served. */
  failure: string | undefined;
}

function totalsOf({ workers }: Dispatcher): Totals {
  const retryAtMs = Number.POSITIVE_INFINITY;
  const totals: Totals = { lag: 0, delayed: 0, retrying: 0, deleted: 0, retryAtMs, failure: undefined };
  for (const worker of workers.values()) {
    const { progress } = worker;
    totals.lag += worker.lag;
    totals.delayed += progress?.delayed ?? 0;
    totals.retrying += progress?.retrying ?? 0;
    totals.deleted += progress?.deleted ?? 0;
    totals.retryAtMs = Math.min(totals.retryAtMs, worker.retryAtMs);
    totals.failure ??= worker.failure ?? (progress?.isDelayedMaxReached ? delayedMaxReached : undefined);
  }
  return totals;
}

function stateOf(
  dispatcher: Dispatcher,
  totals: Totals,
  context: SenderContext,
): { readonly state: SubscriptionState; readonly reason?: string } {
  const { subscription, courier } = dispatcher;
  const paused = (reason: string) => ({ state: SubscriptionState.PAUSED, reason });
  if (subscription.pauseReason !== "") return paused(subscription.pauseReason);
  if (subscription.clusterId !== context.clusterId) return paused(pausedByRestore);
  if (courier.isGone) return paused(pausedByEndpoint);
  const reason = whyBlocked(dispatcher, totals, context);
  if (reason !== undefined) return { state: SubscriptionState.BLOCKED, reason };
  if (courier.outage !== undefined && totals.lag > 0) return { state: SubscriptionState.BACKING_OFF };
  return { state: totals.retrying > 0 ? SubscriptionState.RETRYING : SubscriptionState.ACTIVE };
}

function whyBlocked(dispatcher: Dispatcher, totals: Totals, { access, owners }: SenderContext): string | undefined {
  const { subscription, courier } = dispatcher;
  if (access === undefined) return "The sending node has no push key. Start all nodes with --push-key";
  if (!dispatcher.hasKey) return `The sending node lacks the push key that has sealed its secrets. ${keyLostHint}`;
  const denial = denialOf(owners, subscription, subscription.streams);
  if (denial !== undefined) return `${denial.what}: ${denial.why}. ${denial.todo}`;
  const isStuck = courier.moveFailure !== undefined && totals.lag > 0;
  return totals.failure ?? (isStuck ? `Dead letters can't be moved. ${courier.moveFailure}` : undefined);
}
