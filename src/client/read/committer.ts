/**
 * Saves a reader's progress in the background, in one stream or in thousands.
 * - A rejected commit ends the reader, which then throws the cause.
 * - Any other failure may be an outage, however long it lasts. The commit is retried, and the application is told.
 * - Streams are served round robin. Retries have a queue of their own, so unavailable streams can't hold up the others.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { fromPosition } from "../../wire/position.ts";
import type { NodeClient } from "../common/client.ts";
import {
  hasTooManyOpen,
  inContext,
  isDeletion,
  isDiskFull,
  isTokenFailure,
  type RequestError,
  SilenceError,
  toRequestError,
} from "../common/errors.ts";
import { isRejection } from "../common/rejection.ts";
import { backoffMs, lastTryMs, pause, responseMaxMs } from "../common/retry.ts";
import { PendingWork } from "../common/sharing.ts";

/** Options of reads with a cursor. */
export interface CommitOptions {
  /**
   * Called when progress isn't being saved although the loop goes on, as in an outage or with a full disk: after 5 s,
   * and then once a minute. If it throws or rejects, reading fails with that error. Default: logs the error.
   */
  readonly onCommitError?: ((error: RequestError) => unknown) | undefined;
}

export interface CommitContext extends CommitOptions {
  readonly client: NodeClient;
  readonly cursor: string;
  /** Closing the client waits for this work. */
  readonly committing: PendingWork;
  /** The caller's signal. When it aborts, all progress is committed at once. */
  readonly signal: AbortSignal;
  /** Whether the reader outlasts a deleted stream, whose cursors are deleted with it. */
  readonly skipsDeleted?: boolean;
}

/** Minimum interval between the commits in one stream, until the reader ends. */
const commitEveryMs = 3_000;
/** Limits on a reader's concurrent first tries, and on its concurrent retries. Over HTTP/1.1 each takes a socket. */
const commitsMax = 32;
const retriesMax = 16;
/** A commit that has been failing for this long is reported. An election takes less. */
const reportAfterMs = 5_000;
const reportEveryMs = 60_000;
/** After a rejection, the commits in other streams have this long. */
const drainMaxMs = 5_000;
/** A rejection that the loop hasn't taken after this time is reported too, because the loop may never continue. */
const handoverMaxMs = 1_000;
/** How long a loop that blocks the event loop is held up, so that its commits get through. */
const yieldMs = 200;

/** Progress in one stream that is not saved yet. */
interface Progress {
  readonly stream: string;
  readonly streamId: bigint;
  offset: number;
  previousDigest: Uint8Array | undefined;
  dueAtMs: number;
  /** Defined if the latest try has failed. */
  failingSinceMs?: number | undefined;
  onTried?: () => void;
}

interface Queue {
  readonly waiting: Set<Progress>;
  freeSenders: number;
}

export class Committer {
  /** The signal for the reader. It also aborts when a commit is rejected. */
  readonly signal: AbortSignal;
  readonly #context: CommitContext;
  /** By stream id. Each is in a queue, or with a sender. */
  readonly #unsaved = new Map<bigint, Progress>();
  readonly #firstTries: Queue = { waiting: new Set(), freeSenders: commitsMax };
  readonly #retries: Queue = { waiting: new Set(), freeSenders: retriesMax };
  readonly #senders = new PendingWork();
  readonly #failed = new AbortController();
  readonly #ended = new AbortController();
  readonly #givenUp = new AbortController();
  #failure: { readonly error: unknown } | undefined;
  /** The failures since the last successful commit in any stream. */
  #outage: { readonly sinceMs: number; lastTryAtMs?: number; hasLostCalls?: boolean } | undefined;
  #reportAtMs = 0;
  /** If no sender has run by this time, the event loop is blocked. */
  #blockedAtMs = 0;

  constructor(context: CommitContext) {
    this.#context = context;
    this.signal = AbortSignal.any([context.signal, this.#failed.signal, this.#ended.signal]);
  }

  /** Marks a stream's records below this offset as processed. */
  done(stream: string, streamId: bigint, offset: number, digest?: Uint8Array, delayMs = commitEveryMs): void {
    const known = this.#unsaved.get(streamId);
    if (known) {
      known.offset = offset;
      known.previousDigest = digest;
      return;
    }
    const progress = { stream, streamId, offset, previousDigest: digest, dueAtMs: 0 };
    if (this.#unsaved.size === 0) this.#expectSender();
    this.#unsaved.set(streamId, progress);
    this.#enqueue(progress, delayMs);
  }

  /** Commits the position at which reading starts, without a delay. Resolves after the first try. */
  start(stream: string, streamId: bigint, offset: number, digest?: Uint8Array): Promise<void> {
    this.done(stream, streamId, offset, digest, 0);
    return new Promise((onTried) => Object.assign(this.#unsaved.get(streamId) ?? {}, { onTried }));
  }

  /** A loop that never waits for I/O keeps timers from firing. It must then await this before its next record. */
  rest(): Promise<void> | undefined {
    // A hidden page delays its timers on purpose.
    if (this.#unsaved.size === 0 || Date.now() < this.#blockedAtMs || globalThis.document?.hidden) return undefined;
    this.#expectSender();
    return pause(yieldMs);
  }

  /** Commits all progress, and resolves when it is durable. @throws {RequestError} Some progress is not saved. */
  async end(): Promise<void> {
    this.#ended.abort();
    await this.#senders.ended();
    if (this.#failure) throw this.#failure.error;
  }

  #expectSender(): void {
    this.#blockedAtMs = Date.now() + commitEveryMs + yieldMs;
  }

  #enqueue(progress: Progress, delayMs: number): void {
    const queue = progress.failingSinceMs === undefined ? this.#firstTries : this.#retries;
    progress.dueAtMs = Date.now() + delayMs;
    queue.waiting.add(progress);
    if (queue.freeSenders > 0) void this.#senders.add(this.#sendAll(queue), this.#context.committing);
  }

  /** Never rejects. */
  async #sendAll(queue: Queue): Promise<void> {
    queue.freeSenders -= 1;
    // Each sender has its own signals, because Node warns of a leak if one signal has many listeners.
    const [ending, givenUp] = [AbortSignal.any([this.signal]), AbortSignal.any([this.#givenUp.signal])];
    for (const progress of queue.waiting) {
      queue.waiting.delete(progress);
      const delayMs = progress.dueAtMs - Date.now();
      await (delayMs > 0 && pause(delayMs, ending, true));
      this.#expectSender();
      if (givenUp.aborted) this.#unsaved.delete(progress.streamId);
      else await this.#send(progress, givenUp);
      progress.onTried?.();
    }
    queue.freeSenders += 1;
  }

  async #send(progress: Progress, signal: AbortSignal): Promise<void> {
    const { client, cursor, skipsDeleted } = this.#context;
    const { stream, streamId, offset, previousDigest } = progress;
    const what = `Cannot save cursor "${cursor}" of "${stream}"`;
    // A frozen node fails a call only much later.
    const silence = setTimeout(
      () => this.#reportThrottled(inContext(what, new SilenceError(reportAfterMs))),
      reportAfterMs,
    );
    try {
      const request = { stream, streamId, cursor, offset: fromPosition(offset), previousDigest };
      await client.consumers
        .commitCursor(request, { signal, timeoutMs: responseMaxMs })
        .finally(() => clearTimeout(silence));
      this.#outage = progress.failingSinceMs = undefined;
      if (progress.offset !== offset) return this.#enqueue(progress, commitEveryMs);
    } catch (error) {
      const failure = inContext(what, toRequestError(error, signal));
      if (!skipsDeleted || !isDeletion(failure)) {
        // As for a tail, the next try may have a renewed credential.
        const mayBeRenewed = failure.code === Code.Unauthenticated && progress.failingSinceMs === undefined;
        if (mayBeRenewed || this.#mayRetry(failure)) return await this.#retry(progress, failure, signal);
        this.#fail(failure);
      }
    }
    this.#unsaved.delete(streamId);
  }

  #mayRetry(failure: RequestError): boolean {
    if (isRejection(failure)) return false;
    const nowMs = Date.now();
    this.#outage ??= { sinceMs: nowMs };
    const outage = this.#outage;
    outage.hasLostCalls ||= failure.isPassing;
    // The reader's own commits soon make room. The calls of a lost connection count until the node notices the loss.
    if (hasTooManyOpen(failure) && !outage.hasLostCalls && nowMs - outage.sinceMs >= reportAfterMs) return false;
    if (!this.signal.aborted) return true;
    outage.lastTryAtMs ??= nowMs + lastTryMs;
    return nowMs < outage.lastTryAtMs && !isDiskFull(failure) && !isTokenFailure(failure);
  }

  async #retry(progress: Progress, failure: RequestError, signal: AbortSignal): Promise<void> {
    const nowMs = Date.now();
    const isFirst = progress.failingSinceMs === undefined;
    progress.failingSinceMs ??= nowMs;
    if (nowMs >= progress.failingSinceMs + reportAfterMs) this.#reportThrottled(failure);
    // The sender itself waits, which limits the rate of tries however many streams there are.
    await pause(Math.max(failure.retryAfterMs, backoffMs(isFirst ? 0 : 3)), signal);
    this.#enqueue(progress, isFirst ? 0 : commitEveryMs);
  }

  #fail(error: unknown): void {
    if (this.#failure) return;
    this.#failure = { error };
    this.#failed.abort();
    void pause(drainMaxMs, undefined, true).then(() => this.#givenUp.abort());
    const ended = this.#ended.signal;
    const handover = pause(handoverMaxMs, ended).then(() => ended.aborted || this.#report(toRequestError(error)));
    void this.#context.committing.add(handover);
  }

  #reportThrottled(failure: RequestError): void {
    if (Date.now() < this.#reportAtMs || this.#failure) return;
    this.#reportAtMs = Date.now() + reportEveryMs;
    this.#report(failure);
  }

  #report(failure: RequestError): void {
    const { onCommitError = console.error } = this.#context;
    Promise.resolve(failure)
      .then(onCommitError)
      .catch((error) => this.#fail(error));
  }
}
