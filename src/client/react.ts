"use client";
/**
 * `tailrace/client/react`: a hook that follows a stream.
 * @module
 */
import { useEffect, useState } from "react";
import { newStreamWaitMs } from "./common/adapters.ts";
import { checkWhole } from "./common/arguments.ts";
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
  readonly closeReason: CloseReason | undefined;
  readonly error: Error | undefined;
}

const idle: StreamState<never> = { values: [], status: "idle", closeReason: undefined, error: undefined };
const loading: StreamState<never> = { ...idle, status: "loading" };
/** Values that arrive within this time cause one render. */
const renderIntervalMs = 16;

/** Follows a stream while the component is mounted. Reading restarts when the handle's name or client changes. */
export function useStream<In, Out>(
  stream: PageStream<In, Out> | null | undefined,
  options: UseStreamOptions = {},
): StreamState<Out> {
  const name = stream?.name;
  const client = stream && PageStream.contextOf(stream).client;
  const [shown, show] = useState<{ name: unknown; client: unknown; state: StreamState<Out> }>();
  // The handle and the options may be new in each render, so they are no dependencies.
  useEffect(() => {
    if (!stream) return undefined;
    const ended = new AbortController();
    void follow(stream, { ...options, signal: ended.signal }, (state) => show({ name, client, state }));
    return () => {
      ended.abort();
      show(undefined);
    };
  }, [name, client]);
  if (!stream) return idle;
  return shown && shown.name === name && shown.client === client ? shown.state : loading;
}

async function follow<In, Out>(
  stream: PageStream<In, Out>,
  options: UseStreamOptions & { readonly signal: AbortSignal },
  show: (state: StreamState<Out>) => void,
): Promise<void> {
  const { valuesMax = 100_000, waitForStreamMs = newStreamWaitMs, signal } = options;
  const values: Out[] = [];
  let closeReason: CloseReason | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;
  const render = (status: StreamState<Out>["status"], error?: Error) => {
    clearTimeout(timer);
    timer = undefined;
    if (!signal.aborted) show({ values: values.slice(-valuesMax), status, closeReason, error });
  };
  const renderSoon = () => {
    timer ??= setTimeout(() => render("streaming"), renderIntervalMs);
  };
  const onClose = (reason: CloseReason) => {
    closeReason = reason;
  };
  try {
    checkWhole(valuesMax, "valuesMax", { min: 1 });
    const reading = { ...options, waitForStreamMs, follow: true, onCaughtUp: renderSoon, onClose };
    for await (const { value } of stream.read(reading)) {
      if (values.push(value) >= 2 * valuesMax) values.splice(0, valuesMax);
      renderSoon();
    }
    if (closeReason === undefined) throw new Error(`Cannot follow "${stream.name}": the client is closed`);
    render("closed");
  } catch (error) {
    render("error", error instanceof Error ? error : new Error(String(error)));
  }
}
