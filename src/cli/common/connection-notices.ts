import { type RequestError, stalenessOf } from "../../client/common/errors.ts";
import { sentences } from "./failure.ts";
import { notice } from "./notice.ts";

/** A restarting node causes several different errors within this time. Only the first is shown. */
const restartMaxMs = 5_000;
/** Throttling is reported once it has lasted this long. */
const throttledMaxMs = 5_000;
/** Maximum number of reasons shown for one outage. */
const reasonsMax = 10;
/** Maximum number of stale streams that are named at a time. */
const staleStreamsMax = 10;

/** For a command that doesn't wait for the node to catch up. Returns whether the response is stale. */
export function noticeIfStale(response: object): boolean {
  const why = stalenessOf(response);
  if (why) notice(sentences(why.message, "Use another node with --server, or try again later"));
  return why !== undefined;
}

/** Reports on stderr which of several followed streams are stale or unavailable, and when they recover. */
export function staleStreamNotices(): (stream: string, why: RequestError | undefined) => void {
  const shown = new Set<string>();
  return (stream, why) => {
    if (why === undefined) {
      if (shown.delete(stream)) notice(`stream "${stream}" is current again`);
    } else if (shown.size < staleStreamsMax) {
      shown.add(stream);
      const next = shown.size < staleStreamsMax ? "Waiting" : "Waiting. Further streams are not named";
      notice(sentences(`stream "${stream}": ${why.message}`, next));
    }
  };
}

/** Reports outages, reconnections and throttling on stderr, without repeating a reason. */
export function connectionNotices(): {
  onDisconnected(why: RequestError): void;
  onReconnected(offset?: number): void;
  onThrottled(why: RequestError): void;
  onStaleness(why: RequestError | undefined): void;
} {
  const shown = new Set<string>();
  let lostMs = 0;
  let throttledMs: number | undefined;
  let isStale = false;
  return {
    onDisconnected(why) {
      const text = sentences(why.message, why.detail?.needsArchive ? "Waiting for the archive" : "Connecting again");
      const nowMs = performance.now();
      if (shown.size === 0) lostMs = nowMs;
      else if (shown.has(text) || shown.size >= reasonsMax || nowMs - lostMs < restartMaxMs) return;
      notice(text);
      shown.add(text);
    },
    onReconnected(offset) {
      notice(offset === undefined ? "connected again" : `connected again, continuing at offset ${offset}`);
      shown.clear();
    },
    onStaleness(why) {
      if (isStale === (why !== undefined)) return;
      isStale = !isStale;
      notice(why ? sentences(why.message, "Waiting") : "in contact with the leader again");
    },
    onThrottled(why) {
      const nowMs = performance.now();
      throttledMs ??= nowMs;
      if (nowMs - throttledMs < throttledMaxMs) return;
      notice(sentences(why.message, "Continuing as fast as the node allows"));
      throttledMs = Number.POSITIVE_INFINITY;
    },
  };
}
