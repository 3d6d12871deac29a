import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { RequestError } from "../../client/common/errors.ts";
import { isVisible, liveMs, poll, type RequestOptions } from "../core/query.ts";
import { useStore } from "../core/store.ts";
import { pageMaxRecords } from "./read-page.ts";
import type { RecordWindow, WindowState } from "./record-window.ts";

export interface WindowOptions {
  readonly wantsTail: boolean;
  /** As the stream's page last polled it. */
  readonly highWatermark: number;
}

export interface WindowView extends WindowState {
  readonly error: RequestError | undefined;
}

/**
 * Runs the search of a window, and then its tail. A tail that is paused or hidden holds no connection, and buffers
 * nothing: it continues from its offset, or skips ahead if it is more than a page behind.
 */
export function useWindow(window: RecordWindow, { wantsTail, highWatermark }: WindowOptions): WindowView {
  const state = useStore(window.state);
  const [error, setError] = useState<RequestError>();
  const isShown = useStore(isVisible);
  const task = state.search === "running" ? "search" : wantsTail && isShown ? "tail" : undefined;
  const latest = useRef(highWatermark);
  latest.current = highWatermark;

  // A layout effect, so that no rendering moves the rows after a pause.
  useLayoutEffect(() => {
    setError(undefined);
    if (task === undefined) return;
    const stop = new AbortController();
    const run = (call: RequestOptions) => (task === "search" ? window.search(call) : window.follow(call.signal));
    void poll(run, (query) => setError(query.error), { signal: stop.signal });
    return () => stop.abort();
  }, [window, task]);

  // A layout effect too: a resumed tail must skip ahead before its first response arrives.
  useLayoutEffect(() => {
    if (!wantsTail || !isShown || error !== undefined) return;
    // A tail that is resumed must be at the end at once. After that, it has one interval to reach each end.
    let due = latest.current;
    function check(): void {
      const { contents, search, isReconnecting } = window.state.value;
      const isTailing = search !== "running" && !isReconnecting;
      if (isTailing && due - (contents?.end ?? due) > pageMaxRecords) window.skipAhead();
      due = isTailing ? latest.current : 0;
    }
    check();
    const timer = setInterval(check, liveMs);
    return () => clearInterval(timer);
  }, [window, wantsTail, isShown, error]);

  return { ...state, error };
}
