import { ConnectError } from "@connectrpc/connect";
import { useEffect, useMemo, useState } from "preact/hooks";
import { toRequestError } from "../../client/common/errors.ts";
import { responseMaxMs } from "../../client/common/retry.ts";
import { lastFailure, type RequestOptions, refresh } from "./query.ts";

export interface Action {
  /** Resolves with whether the work succeeded. Does nothing while earlier work runs. */
  run(work: (call: RequestOptions) => Promise<unknown>): Promise<boolean>;
  readonly isRunning: boolean;
  /** The failure of the latest work: a `RequestError`, or the `Error` that the work threw for invalid input. */
  readonly error: Error | undefined;
}

/** Runs a change that the user has asked for, once, and then refreshes all queries. It ends with its component. */
export function useAction(): Action {
  const [state, setState] = useState<Pick<Action, "isRunning" | "error">>({ isRunning: false, error: undefined });
  const own = useMemo(() => ({ stop: new AbortController(), isRunning: false }), []);
  useEffect(() => () => own.stop.abort(), []);
  async function run(work: (call: RequestOptions) => Promise<unknown>): Promise<boolean> {
    if (own.isRunning) return false;
    own.isRunning = true;
    setState({ isRunning: true, error: undefined });
    let error: Error | undefined;
    try {
      await work({ signal: own.stop.signal, timeoutMs: responseMaxMs });
    } catch (thrown) {
      error = thrown instanceof Error && !(thrown instanceof ConnectError) ? thrown : failureOf(thrown);
    }
    own.isRunning = false;
    setState({ isRunning: false, error });
    refresh();
    return error === undefined;
  }
  return { ...state, run };
}

function failureOf(thrown: unknown): Error {
  const failure = toRequestError(thrown);
  lastFailure.set(failure);
  return failure;
}
