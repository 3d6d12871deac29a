/**
 * The ReceiveRecords calls that wait at a subscription with `pull`. They take the place of a webhook's free requests: a
 * round leases for the oldest one. A call keeps its place in line if its round finds nothing.
 * @module
 */
import { RecentValues } from "../base/recent-values.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { limitExceeded } from "../model/errors.ts";
import type { Delivery, GroupWorker, PullRequest } from "./group-worker.ts";

const waitingCallsMax = { name: "waiting_calls_max", value: 10_000 };
const retryAfterMs = 1_000;
/** Limit on the remembered calls of all subscriptions. The records of a forgotten call wait for their lease to expire. */
const receivesMax = 50_000;

export interface Pull extends PullRequest {
  /** Identifies the call for `undo`, among those of all subscriptions. */
  readonly key: string;
  readonly waitMs: number;
  /** How much longer the call waits for a round that has begun. */
  readonly graceMs: number;
  /** The dead-letter stream, if the caller may read it. Only then does the call get replayed dead letters. */
  readonly deadLetterStream: string | undefined;
}

/** `stopped`: the subscription was deleted, or this node no longer sends. */
export type Pulled = { readonly stream: GroupWorker["name"]; readonly delivery: Delivery } | "nothing" | "stopped";

interface Wait {
  readonly resolve: (pulled: Pulled) => void;
  timer: Timer | undefined;
}

export interface PulledLease {
  readonly streamId: number;
  readonly leaseId: number;
}

type Receive =
  | { readonly kind: "waiting"; readonly pull: Pull }
  | { readonly kind: "ended" | "undone"; readonly lease: PulledLease | undefined };

/** The recent calls of all subscriptions, by key. */
export type Receives = RecentValues<Receive>;

export function newReceives(): Receives {
  return new RecentValues<Receive>(receivesMax, ({ kind }) => kind === "waiting");
}

export class Pulls {
  readonly #clock: Clock;
  readonly #receives: Receives;
  /** In order of arrival. */
  readonly #waiting = new Map<Pull, Wait>();
  /** The waiting calls that have a round. */
  readonly #taken = new Set<Pull>();
  /** The calls whose wait is over. */
  readonly #overdue = new Set<Pull>();
  #isStopped = false;

  constructor(clock: Clock, receives: Receives) {
    this.#clock = clock;
    this.#receives = receives;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** How many calls wait for a round. */
  get free(): number {
    return this.#waiting.size - this.#taken.size;
  }

  /** @throws {TailraceError} `limit` */
  add(pull: Pull): Promise<Pulled> {
    if (this.#isStopped) return Promise.resolve("stopped");
    if (this.#receives.get(pull.key)?.kind === "undone") return Promise.resolve("nothing");
    if (this.#waiting.size >= waitingCallsMax.value) {
      const hint = "Use fewer calls at once, with more records in each";
      throw limitExceeded("Cannot wait for records", waitingCallsMax, hint, { retryAfterMs });
    }
    return new Promise((resolve) => {
      const wait: Wait = { resolve, timer: undefined };
      const expire = () => {
        this.#overdue.add(pull);
        wait.timer = this.#clock.after(pull.graceMs, () => this.end(pull, "nothing"));
      };
      this.#waiting.set(pull, wait);
      this.#receives.set(pull.key, { kind: "waiting", pull });
      if (pull.waitMs === 0) return expire();
      wait.timer = this.#clock.after(pull.waitMs, () => {
        expire();
        this.endOverdue();
      });
    });
  }

  /** The oldest free call that may have the worker's records. */
  next({ isReplay, name }: GroupWorker): Pull | undefined {
    for (const pull of this.#waiting.keys()) {
      if (!this.#taken.has(pull) && (!isReplay || pull.deadLetterStream === name.stream)) return pull;
    }
    return undefined;
  }

  /** Reserves a call for a round of the worker, until `end` or `giveBack`. */
  take(worker: GroupWorker): Pull | undefined {
    const pull = this.next(worker);
    if (pull !== undefined) this.#taken.add(pull);
    return pull;
  }

  giveBack(pull: Pull): void {
    this.#taken.delete(pull);
  }

  /** Ends the overdue calls that have no round. */
  endOverdue(): void {
    for (const pull of this.#overdue) if (!this.#taken.has(pull)) this.end(pull, "nothing");
  }

  /** Ends a call, even one that has yet to arrive. Returns its lease, if it has had one. */
  undo(key: string): PulledLease | undefined {
    const known = this.#receives.get(key);
    if (known?.kind === "waiting") this.end(known.pull, "nothing");
    const lease = known?.kind === "waiting" ? undefined : known?.lease;
    this.#receives.set(key, { kind: "undone", lease });
    return lease;
  }

  stop(): void {
    this.#isStopped = true;
    for (const pull of this.#waiting.keys()) this.end(pull, "stopped");
  }

  /** Returns false if the call has ended already. */
  end(pull: Pull, pulled: Pulled): boolean {
    const wait = this.#waiting.get(pull);
    if (wait === undefined) return false;
    wait.timer?.cancel();
    for (const calls of [this.#waiting, this.#taken, this.#overdue]) calls.delete(pull);
    // A retry of a forwarded call has the same key, and may be waiting too.
    const known = this.#receives.get(pull.key);
    if (known?.kind === "waiting" && known.pull === pull)
      this.#receives.set(pull.key, { kind: "ended", lease: leaseOf(pulled) });
    wait.resolve(pulled);
    return true;
  }
}

export function leaseOf(pulled: Pulled): PulledLease | undefined {
  return typeof pulled === "string"
    ? undefined
    : { streamId: pulled.stream.streamId, leaseId: pulled.delivery.leaseId };
}
