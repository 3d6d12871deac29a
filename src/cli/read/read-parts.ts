/**
 * Fetches the records for `tailrace read`, and resumes if its node goes away.
 * @module
 */

import { pause } from "../../client/common/retry.ts";
import {
  atOffset,
  type Freshness,
  followParts,
  type ReadPart,
  readParts,
  type StartPosition,
  type TailraceClient,
  toRequestError,
} from "../../client/index.ts";
import type { Connection } from "../common/connection.ts";
import { connectionNotices, noticeIfStale } from "../common/connection-notices.ts";
import { notice } from "../common/notice.ts";

/** The records that the command prints. */
export interface ReadRange extends Freshness {
  readonly stream: string;
  readonly streamId?: bigint;
  readonly start: StartPosition;
  readonly previousDigest?: Uint8Array | undefined;
  /**
   * Batches appended before this time are skipped. This is needed because a start time in the future resolves to the
   * current end of the stream.
   */
  readonly notBeforeMicros: number;
  /** Exclusive. */
  readonly untilOffset: number | undefined;
  /** An append time; exclusive. */
  readonly untilMicros: number | undefined;
  readonly maxRecords: number | undefined;
  readonly follows: boolean;
  readonly signal?: AbortSignal;
}

/** How long to keep following after the `--until` time, to receive earlier appends that were not yet committed. */
const untilGraceMs = 1_000;
/**
 * How often the wall clock is checked. One timer won't do: the clock may be adjusted, and timers can't wait for months.
 */
const clockCheckMs = 60_000;
/** Longer than a node waits for a leader. The read then tries the other nodes, and each waits as long. */
const slowNoticeMs = 6_000;

/**
 * Yields the batches from the start of the range on, grouped into parts. May yield records beyond the end of the range.
 * @throws {RequestError}
 */
export async function* partsOf(
  { client, hasNewCredential }: Connection<TailraceClient>,
  range: ReadRange,
): AsyncGenerator<ReadPart> {
  const { stream, maxRecords, untilMicros, atLeastOffset, signal } = range;
  let { start, streamId, previousDigest, linearizable } = range;
  const endMs = untilMicros === undefined ? Number.POSITIVE_INFINITY : untilMicros / 1_000 + untilGraceMs;
  if (range.follows && Date.now() < endMs) {
    const ended = AbortSignal.any([abortedAt(endMs), ...(signal ? [signal] : [])]);
    const options = { stream, start, streamId, previousDigest, linearizable, atLeastOffset, hasNewCredential };
    for await (const part of followParts(client, { ...options, signal: ended, ...connectionNotices() })) {
      start = atOffset(part.nextOffset);
      streamId = part.streamId;
      previousDigest = part.digest;
      yield part;
    }
    if (signal?.aborted) return;
    // The tail may have been lagging when `--until` ended it, so fetch the remaining records with a linearizable read.
    linearizable = true;
  }
  const options = { stream, start, streamId, previousDigest, linearizable, atLeastOffset, maxRecords, signal };
  yield* readParts(withNotices(client), { ...options, isPatient: true });
}

function abortedAt(wallMs: number): AbortSignal {
  const abort = new AbortController();
  void (async () => {
    while (Date.now() < wallMs) await pause(Math.min(wallMs - Date.now(), clockCheckMs), undefined, true);
    abort.abort();
  })();
  return abort.signal;
}

/** Wraps a client to report on stderr when `readParts` waits for the node, when it resumes, and if it is stale. */
function withNotices(client: TailraceClient): TailraceClient {
  const notices = connectionNotices();
  let state: "new" | "connected" | "lost" = "new";
  let isStale = false;
  let isFirst = true;
  const read: TailraceClient["log"]["read"] = async (request, options) => {
    const slow = `still waiting for stream "${request.stream}". "tailrace cluster status" shows whether it has a leader.`;
    const timer = isFirst && !request.waitMs ? setTimeout(() => notice(slow), slowNoticeMs) : undefined;
    isFirst = false;
    try {
      const response = await client.log.read(request, options);
      if (state === "lost") notices.onReconnected(Number(request.start?.at?.value));
      state = "connected";
      if (!isStale) isStale = noticeIfStale(response);
      return response;
    } catch (error) {
      const failure = toRequestError(error, options?.signal);
      if (failure.isThrottled) notices.onThrottled(failure);
      else if (failure.isPassing && (state !== "new" || failure.detail?.needsArchive)) {
        if (state !== "new") state = "lost";
        notices.onDisconnected(failure);
      }
      throw error;
    } finally {
      clearTimeout(timer);
    }
  };
  return { ...client, log: { ...client.log, read } };
}
