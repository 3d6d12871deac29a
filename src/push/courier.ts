/**
 * Carries out the deliveries of one subscription: sends a request, or moves dead records. It remembers how the endpoint
 * has responded.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { errorMessageOf } from "../base/thrown.ts";
import { appendDead } from "../consumer/dead-letters.ts";
import { bytesOf } from "../consumer/group-reads.ts";
import { TailraceError } from "../model/errors.ts";
import { type PushFailure, PushFailureSchema } from "../wire/gen/tailrace/v1/push_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { fromMicros } from "../wire/timestamp.ts";
import type { Delivery, GroupWorker } from "./group-worker.ts";
import { denialOf } from "./owners.ts";
import { pushRequest } from "./request.ts";
import type { Subscription } from "./subscriptions.ts";
import type { PushTarget } from "./target.ts";
import { Throttle, type Verdict } from "./throttle.ts";
import type { Obstacle, Outbound, Post, PostOutcome, SenderContext } from "./types.ts";

/** A request ends this long before its lease, so that it can't overlap with the next delivery of its records. */
const leaseGuardMs = 1_000;

/** A dead record is in memory as it was read, and as it is appended. */
const deadCopies = 2;

/** A delivery that has begun. It keeps none of its round's buffers. */
export interface Started {
  /** The memory of its body or its records. */
  readonly bytes: number;
  readonly ended: Promise<void>;
  /** Ends a request without counting a delivery. */
  readonly cancel?: () => void;
}

/** A delivery without the content of its records. */
interface Sent {
  readonly leaseId: number;
  readonly records: readonly { readonly offset: number; readonly deliveries: number }[];
  readonly isProbe: boolean;
}

/** Totals since this node began to send. */
export interface Counters {
  readonly requests: Record<Verdict, number>;
  delivered: number;
  deadLetters: number;
}

export interface Route {
  readonly subscription: Subscription;
  readonly endpoint: PushTarget;
  readonly outbound: Outbound;
}

export class Courier {
  readonly counters: Counters = {
    requests: { delivered: 0, failed: 0, outage: 0, gone: 0 },
    delivered: 0,
    deadLetters: 0,
  };
  throttle = new Throttle();
  /** The endpoint has answered 410, and the subscription is not paused yet. */
  isGone = false;
  lastError: PushFailure | undefined;
  lastSuccessMicros: number | undefined;
  /** Why the last move to the dead-letter stream has failed, and when the next one is due. */
  moveFailure: Obstacle | undefined;
  readonly #context: SenderContext;
  #posts = 0;

  constructor(context: SenderContext) {
    this.#context = context;
  }

  /** Forgets all failures that hold deliveries back. */
  reset(): void {
    this.throttle = new Throttle();
    this.isGone = false;
    this.moveFailure = undefined;
  }

  /** Sends one request, and gives its outcome to the worker. */
  send(route: Route, worker: GroupWorker, delivery: Delivery, isProbe: boolean): Started {
    const { clock, nowMicros } = this.#context;
    const { subscription, endpoint } = route;
    const { records, close, leaseId, leaseEndMs } = delivery;
    const deadlineMs = Math.min(clock.monotonicMs() + subscription.timeoutMs, leaseEndMs - leaseGuardMs);
    if (deadlineMs <= clock.monotonicMs()) {
      worker.settle(delivery, { kind: "undone" });
      return { bytes: 0, ended: Promise.resolve() };
    }
    const isRotating = nowMicros() < subscription.previousSecretUntilMicros;
    const secrets = isRotating ? [endpoint.secret, endpoint.previousSecret] : [endpoint.secret];
    const stream = { name: worker.name.stream, id: worker.name.streamId };
    const { headers, body } = pushRequest({ subscription, stream, records, close, secrets, nowMicros: nowMicros() });
    // Earlier releases have stored headers that are reserved now.
    for (const { name, value } of endpoint.headers) {
      if (!Object.hasOwn(headers, name.toLowerCase())) headers[name.toLowerCase()] = value;
    }
    const sent = { leaseId, records: records.map(({ offset, deliveries }) => ({ offset, deliveries })), isProbe };
    const cancelling = new AbortController();
    const post = { url: endpoint.url, headers, body, deadlineMs, signal: cancelling.signal };
    return { bytes: body.length, ended: this.#post(route, post, worker, sent), cancel: () => cancelling.abort() };
  }

  async #post({ outbound, subscription }: Route, post: Post, worker: GroupWorker, delivery: Sent): Promise<void> {
    const { clock, random } = this.#context;
    const { records, isProbe } = delivery;
    const offset = records[0]?.offset;
    // After a reset, the URL may have changed, or the endpoint may have been repaired. The new throttle ignores this request.
    const { throttle } = this;
    const sentAtMs = clock.monotonicMs();
    this.#posts++;
    const outcome = await outbound.post(post);
    const nowMs = clock.monotonicMs();
    const inFlight = this.#posts--;
    if (post.signal?.aborted && outcome.kind !== "response") {
      this.noteFailure(worker, offset, "the endpoint was slow, and other subscriptions needed the request's memory");
      worker.settle(delivery, { kind: "undone" });
      return;
    }

    const { streamId } = worker;
    const isSlow = nowMs > (sentAtMs + post.deadlineMs) / 2;
    const ended = { streamId, records, outcome, isProbe, isSlow, inFlight, sentAtMs, nowMs, jitter: random() };
    const { verdict, delayMs } = throttle.judge(ended, subscription);
    const isCurrent = throttle === this.throttle;
    this.counters.requests[verdict]++;
    this.isGone ||= isCurrent && verdict === "gone";
    if (verdict === "delivered") {
      this.noteSuccess(records.length);
      worker.settle(delivery, { kind: "done" });
      return;
    }
    this.noteFailure(worker, offset, describe(outcome), outcome.kind === "response" ? outcome.status : 0);
    const error = describe(outcome) + (outcome.kind === "response" && outcome.error ? `: ${outcome.error}` : "");
    if (verdict === "failed") worker.settle(delivery, { kind: "failed", delayMs, error });
    else worker.settle(delivery, { kind: "undone", delayMs: isCurrent ? delayMs : 0 });
  }

  /** A record that can't be moved stays leased, and is moved after that lease. It may then be stored twice. */
  move(subscription: Subscription, worker: GroupWorker, delivery: Delivery): Started {
    const records = delivery.records.map(({ stored, ...record }) => {
      const payload = new Uint8Array(bytesOf(stored));
      return { ...record, stored: { ...stored, payload, start: 0, end: payload.length } };
    });
    this.throttle.forget({ streamId: worker.streamId, records });
    const bytes = deadCopies * records.reduce((sum, { stored }) => sum + stored.end, 0);
    return { bytes, ended: this.#move(subscription, worker, { ...delivery, records }) };
  }

  async #move(subscription: Subscription, worker: GroupWorker, delivery: Delivery): Promise<void> {
    const { name, deadLetterStream, pull } = subscription;
    const { owners } = this.#context;
    try {
      // A webhook's round has checked its owner already.
      if (pull) await owners.confirm();
      const denial = pull ? denialOf(owners, subscription, worker.name.stream) : undefined;
      if (denial !== undefined) throw new TailraceError("denied", denial);
      const to = await this.#context.streams.find(deadLetterStream);
      for (const record of delivery.records) {
        const { offset, deliveries, stored } = record;
        // A replayed dead letter already names its origin.
        const origin = worker.isReplay ? {} : { stream: worker.name.stream, offset, subscription: name, deliveries };
        await appendDead(to, stored, origin, record.error);
        this.counters.deadLetters++;
        worker.settle({ ...delivery, records: [record] }, { kind: "done" });
      }
      if (this.#pendingRetryMs === undefined) this.moveFailure = undefined;
    } catch (error) {
      const retryAtMs = this.#pendingRetryMs ?? delivery.leaseEndMs;
      this.moveFailure = { reason: `${moveFailed}. ${errorMessageOf(error)}`, retryAtMs };
    }
  }

  /** When the lease of a record that could not be moved ends. Undefined if it has ended, or there is none. */
  get #pendingRetryMs(): number | undefined {
    const retryAtMs = this.moveFailure?.retryAtMs ?? 0;
    return retryAtMs > this.#context.clock.monotonicMs() ? retryAtMs : undefined;
  }

  noteSuccess(records: number): void {
    this.counters.delivered += records;
    this.lastSuccessMicros = this.#context.nowMicros();
  }

  noteFailure({ name }: GroupWorker, firstOffset: number | undefined, message: string, status = 0): void {
    const time = fromMicros(this.#context.nowMicros());
    const offset = fromPosition(firstOffset ?? 0);
    this.lastError = create(PushFailureSchema, { time, message, status, stream: name.stream, offset });
  }
}

function describe(outcome: PostOutcome): string {
  if (outcome.kind !== "response") return outcome.why;
  const isRedirect = outcome.status >= 300 && outcome.status < 400;
  return `the endpoint answered ${outcome.status}${isRedirect ? ", and redirects are not followed" : ""}`;
}

/** Begins the reason of a subscription whose dead-letter stream rejects a record. */
export const moveFailed = "Dead letters can't be moved";
