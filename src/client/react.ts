"use client";
/**
 * `tailrace/client/react`: hooks that follow a stream.
 * @module
 */
import { useEffect, useState } from "react";
import { newStreamWaitMs } from "./common/adapters.ts";
import { checkWhole } from "./common/arguments.ts";
import { RequestError } from "./common/errors.ts";
import type { Fold } from "./fold/fold.ts";
import { Progress } from "./fold/progress.ts";
import type { CloseReason } from "./index.ts";
import type { StreamReadOptions } from "./read/stream-read.ts";
import { PageStream } from "./stream.ts";

/** The options apply when reading starts. Changing them doesn't restart it. */
export interface UseStreamOptions
  extends Pick<StreamReadOptions, "from" | "waitForStreamMs" | "whenHidden" | "ifDeleted" | "onUndecodable"> {
  /** Only this many of the newest values are kept. Default: 100,000. */
  readonly valuesMax?: number | undefined;
}

export interface StreamState<Value> {
  readonly values: readonly Value[];
  /** "idle" without a stream, and "loading" until the first value, or until the stream proves to be empty. */
  readonly status: "idle" | "loading" | "streaming" | "closed" | "error";
  /** True while the stream is stale or unavailable. Reading continues when it recovers. */
  readonly isStale: boolean;
  readonly closeReason: CloseReason | undefined;
  readonly error: Error | undefined;
}

const idle: StreamState<never> = {
  values: [],
  status: "idle",
  isStale: false,
  closeReason: undefined,
  error: undefined,
};
const loading: StreamState<never> = { ...idle, status: "loading" };
/** Values that arrive within this time cause one render. */
const renderIntervalMs = 16;

/** Follows a stream while the component is mounted. Reading restarts when the handle's name or client changes. */
export function useStream<In, Out>(
  stream: PageStream<In, Out> | null | undefined,
  options: UseStreamOptions = {},
): StreamState<Out> {
  const shown = useFollower<In, Out, StreamState<Out>>(stream, (handle, signal, show) =>
    follow(handle, { ...options, signal }, show),
  );
  return shown ?? (stream ? loading : idle);
}

/** The options apply when folding starts. Changing them doesn't restart it. */
export interface UseFoldOptions<State, Value>
  extends Fold<State, Value>,
    Pick<StreamReadOptions, "waitForStreamMs" | "ifMissing" | "whenHidden" | "onUndecodable"> {}

export interface FoldState<State> extends Omit<StreamState<never>, "values"> {
  /** Undefined until the fold has caught up, and after any failure but that of a request. */
  readonly state: State | undefined;
  /** Changes with each record, unlike a state that is changed in place. Use it as the dependency of memos. */
  readonly position: string | undefined;
}

const idleFold: FoldState<never> = {
  state: undefined,
  position: undefined,
  status: "idle",
  isStale: false,
  closeReason: undefined,
  error: undefined,
};
const loadingFold: FoldState<never> = { ...idleFold, status: "loading" };

/** Folds a stream while the component is mounted, and renders after each change. It restarts like `useStream`. */
export function useFold<In, Out, State>(
  stream: PageStream<In, Out> | null | undefined,
  options: UseFoldOptions<State, Out>,
): FoldState<State> {
  const shown = useFollower<In, Out, FoldState<State>>(stream, (handle, signal, show) =>
    fold(handle, { ...options, signal }, show),
  );
  return shown ?? (stream ? loadingFold : idleFold);
}

/** Runs `run` for the current stream. Returns the last result that it has shown. */
function useFollower<In, Out, Shown>(
  stream: PageStream<In, Out> | null | undefined,
  run: (stream: PageStream<In, Out>, signal: AbortSignal, show: (state: Shown) => void) => Promise<void>,
): Shown | undefined {
  const name = stream?.name;
  const client = stream && PageStream.contextOf(stream).client;
  const [shown, show] = useState<{ name: unknown; client: unknown; state: Shown }>();
  // The handle and the options may be new in each render, so they are no dependencies.
  useEffect(() => {
    if (!stream) return undefined;
    const ended = new AbortController();
    void run(stream, ended.signal, (state) => {
      if (!ended.signal.aborted) show({ name, client, state });
    });
    return () => {
      ended.abort();
      show(undefined);
    };
  }, [name, client]);
  return shown && shown.name === name && shown.client === client ? shown.state : undefined;
}

async function follow<In, Out>(
  stream: PageStream<In, Out>,
  options: UseStreamOptions & { readonly signal: AbortSignal },
  show: (state: StreamState<Out>) => void,
): Promise<void> {
  const { valuesMax = 100_000, waitForStreamMs = newStreamWaitMs } = options;
  const values: Out[] = [];
  let closeReason: CloseReason | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let shown: StreamState<Out> = loading;
  const render = (change: Partial<StreamState<Out>>) => {
    shown = { ...shown, ...change };
    show(shown);
  };
  const renderValues = (status: StreamState<Out>["status"], error?: Error) => {
    clearTimeout(timer);
    timer = undefined;
    const isStale = shown.isStale && status === "streaming";
    render({ values: values.slice(-valuesMax), status, isStale, closeReason, error });
  };
  const renderSoon = () => {
    timer ??= setTimeout(() => renderValues("streaming"), renderIntervalMs);
  };
  const onStaleness = (why: RequestError | undefined) => render({ isStale: why !== undefined });
  const onClose = (reason: CloseReason) => {
    closeReason = reason;
  };
  try {
    checkWhole(valuesMax, "valuesMax", { min: 1 });
    const reading = { ...options, waitForStreamMs, follow: true, onCaughtUp: renderSoon, onStaleness, onClose };
    for await (const { value } of stream.read(reading)) {
      if (values.push(value) >= 2 * valuesMax) values.splice(0, valuesMax);
      renderSoon();
    }
    if (closeReason === undefined) throw new Error(`Cannot follow "${stream.name}": the client is closed`);
    renderValues("closed");
  } catch (error) {
    renderValues("error", error instanceof Error ? error : new Error(String(error)));
  }
}

/** Shows each state at once: after a delay, one that changes in place would be ahead of its position. */
async function fold<In, Out, State>(
  stream: PageStream<In, Out>,
  options: UseFoldOptions<State, Out> & { readonly signal: AbortSignal },
  show: (state: FoldState<State>) => void,
): Promise<void> {
  const { waitForStreamMs = options.ifMissing ? undefined : newStreamWaitMs } = options;
  let shown: FoldState<State> = loadingFold;
  const render = (change: Partial<FoldState<State>>) => {
    shown = { ...shown, ...change };
    show(shown);
  };
  const onStaleness = (why: RequestError | undefined) => render({ isStale: why !== undefined });
  const onClose = (closeReason: CloseReason) => render({ status: "closed", isStale: false, closeReason });
  try {
    const folding = { ...options, waitForStreamMs, follow: true, onStaleness, onClose };
    for await (const { state, position } of stream.fold(folding)) {
      render({ state, position, status: "streaming" });
    }
    if (shown.status !== "closed") throw new Error(`Cannot fold "${stream.name}": the client is closed`);
  } catch (error) {
    if (!(error instanceof RequestError) || Progress.of(shown.state)?.isApplying) shown = loadingFold;
    render({ status: "error", isStale: false, error: error instanceof Error ? error : new Error(String(error)) });
  }
}
