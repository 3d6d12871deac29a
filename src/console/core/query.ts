/**
 * Loads data for components, and keeps it fresh. Views poll instead of holding calls open, because a browser has only
 * six HTTP/1.1 connections to a node for all its tabs.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { useEffect, useMemo, useState } from "preact/hooks";
import { type RequestError, toRequestError } from "../../client/common/errors.ts";
import { pause, responseMaxMs } from "../../client/common/retry.ts";
import { isSuspended } from "./caller.ts";
import { Store } from "./store.ts";

/** The interval at which live figures are polled. */
export const liveMs = 2_000;

/** The wait after a transient failure. */
const retryMs = 1_000;

/** Pass these options to each call of a query or an action. */
export interface RequestOptions {
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
}

export interface Query<T> {
  /** The latest result. Undefined before the first one. It outlasts transient failures and a rejected caller. */
  readonly data: T | undefined;
  /** The failure of the latest try. */
  readonly error: RequestError | undefined;
}

export interface QueryOptions {
  /** The wait between a result and the next load. Absent: load again only after `refresh`. */
  readonly everyMs?: number | undefined;
  /** Default: `responseMaxMs`. */
  readonly timeoutMs?: number | undefined;
}

/** The latest failure of any query or action. It may mean that the connection or the credential is gone. */
export const lastFailure = new Store<RequestError | undefined>(undefined);

/** Whether the node doesn't accept the credential, or denies the call to its subject. */
export function isRejection(error: RequestError | undefined): boolean {
  return error?.code === Code.Unauthenticated || error?.code === Code.PermissionDenied;
}

/** Whether the user can see the view. */
export const isVisible = new Store(!document.hidden);
const updateVisible = () => isVisible.set(!document.hidden && !isSuspended.value);
document.addEventListener("visibilitychange", updateVisible);
isSuspended.subscribe(updateVisible);

const refreshes = new Store(0);

/** Makes all queries load again now. */
export function refresh(): void {
  refreshes.set(refreshes.value + 1);
}

/**
 * Calls `load` when the component appears and when `inputs` change, and then as the options say.
 * @param load Gets its previous result for the same inputs, from which it can compute rates.
 */
export function useQuery<T>(
  load: (call: RequestOptions, previous: T | undefined) => Promise<T>,
  inputs: readonly unknown[],
  options: QueryOptions = {},
): Query<T> {
  const key = useMemo(() => ({}), inputs);
  const [state, setState] = useState<Query<T> & { readonly key: object }>();
  useEffect(() => {
    const stop = new AbortController();
    void poll(load, (query) => setState({ ...query, key }), { ...options, signal: stop.signal });
    return () => stop.abort();
  }, [key]);
  return state?.key === key ? state : { data: undefined, error: undefined };
}

/** Loads until the signal aborts, and retries transient failures. It rests while the view is hidden. */
export async function poll<T>(
  load: (call: RequestOptions, previous: T | undefined) => Promise<T>,
  report: (query: Query<T>) => void,
  { signal, everyMs, timeoutMs = responseMaxMs }: QueryOptions & { readonly signal: AbortSignal },
): Promise<void> {
  let data: T | undefined;
  while (!signal.aborted) {
    const refreshed = refreshes.value;
    let error: RequestError | undefined;
    try {
      data = await load({ signal, timeoutMs }, data);
    } catch (thrown) {
      error = toRequestError(thrown, signal);
    }
    if (signal.aborted) return;
    const isTransient = error !== undefined && (error.isPassing || error.isThrottled);
    // The session decides whether a rejection ends the view, whose dialog may hold a draft.
    if (error !== undefined && !isTransient && !isRejection(error)) data = undefined;
    report({ data, error });
    if (error !== undefined) lastFailure.set(error);
    const waitMs = isTransient ? Math.max(retryMs, error?.retryAfterMs ?? 0) : everyMs;
    await until(refreshes, (count) => count !== refreshed, signal, waitMs);
    await until(isVisible, (visible) => visible, signal);
  }
}

/** Waits until the store's value meets the condition, the signal aborts or `maxMs` have passed. */
export async function until<T>(
  store: Store<T>,
  holds: (value: T) => boolean,
  signal: AbortSignal,
  maxMs = 2 ** 31 - 1,
): Promise<void> {
  if (holds(store.value) || signal.aborted) return;
  const done = new AbortController();
  const end = () => done.abort();
  const unsubscribe = store.subscribe((value) => holds(value) && end());
  signal.addEventListener("abort", end, { signal: done.signal });
  await pause(maxMs, done.signal);
  end();
  unsubscribe();
}
