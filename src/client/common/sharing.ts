/**
 * How the callers of one client wait for each other.
 *
 * In Cloudflare Workers, a client at module scope serves many requests, and only plain data may pass between them. A
 * promise, timer or `AbortController` belongs to the request that created it. When that request ends or is canceled,
 * its code stops, and no `finally` block runs. So there, a caller polls shared data with a timer of its own, and work
 * that others wait for sends heartbeats. Other runtimes share promises and signals directly.
 * @module
 */
import { either } from "./retry.ts";

/** Whether this is workerd, the runtime of Cloudflare Workers. Unlike `navigator`, this global has always been there. */
export const isWorkerd: boolean = "WebSocketPair" in globalThis;
/** Bun's `fetch` queues the requests of a process beyond 256, so calls that are held open delay all others. */
export const isBun: boolean = "Bun" in globalThis;

const pollMs = 5;
const heartbeatMs = 50;
/** Work without a heartbeat for this long has ended with its request. */
const heartbeatMaxAgeMs = 500;

/** Time during which timers were firing. A busy or idle isolate delays all heartbeats, so that time doesn't count. */
let awakeMs = 0;
let lastTickAtMs = 0;

/** Resolves after a short delay, in the caller's own request. */
export const nextPoll: () => Promise<void> = ticker(pollMs);
const nextHeartbeat = ticker(heartbeatMs);

/** Work of one caller that other callers may wait for. */
export class SharedWork<T = unknown> {
  readonly #work: Promise<T>;
  #before: SharedWork | undefined;
  #outcome: PromiseSettledResult<T> | undefined;
  #heartbeatAtMs = awakeMs;

  /** @param before Work that this work waits for. If this work is lost, its waiters wait for that work instead. */
  constructor(work: Promise<T>, before?: SharedWork) {
    this.#work = work;
    if (!isWorkerd) return;
    this.#before = before;
    void Promise.allSettled([work]).then(([outcome]) => {
      this.#outcome = outcome;
      this.#before = undefined;
    });
    void this.#sendHeartbeats();
  }

  /** Whether the work was dropped with its request. */
  get isLost(): boolean {
    return this.#outcome === undefined && awakeMs - this.#heartbeatAtMs > heartbeatMaxAgeMs;
  }

  /** Waits for the work. Undefined if it is lost. Never rejects. */
  async outcome(): Promise<PromiseSettledResult<T> | undefined> {
    if (!isWorkerd) return (await Promise.allSettled([this.#work]))[0];
    while (this.#outcome === undefined && !this.isLost) await nextPoll();
    await this.#before?.outcome();
    return this.#outcome;
  }

  async #sendHeartbeats(): Promise<void> {
    while (this.#outcome === undefined) {
      this.#heartbeatAtMs = awakeMs;
      await nextHeartbeat();
    }
  }
}

/** Work in progress. */
export class PendingWork {
  readonly #all = new Set<SharedWork>();

  get isEmpty(): boolean {
    this.#dropLost();
    return this.#all.size === 0;
  }

  /** Counts the work as pending until it settles, and returns its result. @param also Counts the work, too. */
  async add<T>(work: Promise<T>, also: PendingWork = this): Promise<T> {
    const shared = new SharedWork(work);
    if (isWorkerd) for (const pending of [this, also]) pending.#dropLost();
    this.#all.add(shared);
    also.#all.add(shared);
    try {
      return await work;
    } finally {
      this.#all.delete(shared);
      also.#all.delete(shared);
    }
  }

  /** Resolves when no work is pending. Never rejects. */
  async ended(): Promise<void> {
    while (!this.isEmpty) await Promise.all([...this.#all].map((work) => work.outcome()));
  }

  #dropLost(): void {
    for (const work of this.#all) {
      if (!work.isLost) return;
      this.#all.delete(work);
    }
  }
}

/** An `AbortController` that any caller may abort or listen to. It can be created outside of a request. */
export class SharedAbort {
  /** Each listener has its own signal, because Node warns of a leak if one signal has more than ten listeners. */
  readonly #listeners = new Set<AbortController>();
  #aborted = false;

  get aborted(): boolean {
    return this.#aborted;
  }

  abort(): void {
    this.#aborted = true;
    for (const listener of this.#listeners) listener.abort();
    this.#listeners.clear();
  }

  /** Returns a signal that aborts with this object or with `other`. Call `stop` when the signal is no longer needed. */
  listen(other?: AbortSignal): { readonly signal: AbortSignal; readonly stop: () => void } {
    const own = new AbortController();
    const signal = either(other, own.signal);
    if (!isWorkerd) {
      if (this.#aborted) own.abort();
      else this.#listeners.add(own);
      return { signal, stop: () => this.#listeners.delete(own) };
    }
    let isStopped = false;
    void (async () => {
      while (!this.#aborted && !isStopped && !signal.aborted) await nextHeartbeat();
      if (this.#aborted) own.abort();
    })();
    const stop = () => {
      isStopped = true;
    };
    return { signal, stop };
  }
}

/** A timer is shared until no caller has asked for it for this many microtasks. */
const sharedMicrotasks = 32;

/**
 * Returns a function that resolves after `delayMs`. A request may have only 10,000 timers, so callers share one if only
 * microtasks ran between their calls. Such callers belong to the same request.
 */
function ticker(delayMs: number): () => Promise<void> {
  let latest: { readonly tick: Promise<void>; readonly atMs: number; microtasksLeft: number } | undefined;
  return () => {
    const atMs = Date.now();
    // The time is compared too, because a request that exceeds its CPU limit is stopped in the middle of its microtasks.
    if (latest !== undefined && latest.microtasksLeft > 0 && atMs - latest.atMs < heartbeatMs) {
      latest.microtasksLeft = sharedMicrotasks;
      return latest.tick;
    }
    const tick = new Promise<void>((resolve) => {
      setTimeout(() => {
        awakeMs += Math.max(0, Math.min(Date.now() - lastTickAtMs, delayMs));
        lastTickAtMs = Date.now();
        resolve();
      }, delayMs);
    });
    const shared = { tick, atMs, microtasksLeft: sharedMicrotasks };
    latest = shared;
    void (async () => {
      while (--shared.microtasksLeft > 0) await Promise.resolve();
    })();
    return tick;
  };
}
