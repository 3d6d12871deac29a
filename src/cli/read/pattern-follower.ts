/**
 * Follows all streams that match the given patterns, for `tailrace tail`.
 * - A watch call finds the streams. The streams are then spread over as many tail calls as the node's limit per call
 *   requires, so no stream has to be polled. (The client's `follow()` opens one tail and polls the other streams,
 *   because a browser has few connections.)
 * - When a tail ends, the next tail resumes at the same positions: no record is lost or duplicated.
 * - A problem with one stream is reported on stderr, and the other streams continue.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { isSystemName } from "../../base/stream-name.ts";
import { coversStream } from "../../base/stream-pattern.ts";
import { hasTooManyOpen } from "../../client/errors.ts";
import { partOf } from "../../client/follower.ts";
import { atOffset, RequestError, type StartPosition, type TailraceClient, toRequestError } from "../../client/index.ts";
import { noDigest } from "../../client/reader.ts";
import { backoffMs, pause, Watchdog } from "../../client/retry.ts";
import { Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { Form, TailEndReason, type TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { connectionNotices } from "../connection-notices.ts";
import { shownCredential } from "../credentials.ts";
import { CommandError, OutputClosedError } from "../exit.ts";
import { isUnknownServer } from "../failure.ts";
import { notice } from "../notice.ts";

export interface PatternFollowerOptions {
  readonly patterns: readonly string[];
  /** Where to start in existing streams. Streams that are created later are read from their first record. */
  readonly start: StartPosition;
  /** The stream's next batch is not delivered until the returned promise has resolved. */
  readonly onBatch: (stream: string, batch: Batch) => Promise<void>;
}

/** A followed stream, and the position in it. */
interface Followed {
  readonly stream: string;
  readonly streamId: bigint;
  readonly start: StartPosition;
  /** Undefined until the node has resolved `start`. */
  nextOffset: number | undefined;
  /** The digest of `nextOffset`. With it, the command fails if a restore has replaced records that it has printed. */
  previousDigest: Uint8Array;
  /** How many tails have failed because of this stream since its last batch. */
  failures: number;
}

/** Streams that share a tail. */
interface Group {
  readonly members: Set<Followed>;
  /** False if the group is reserved for one unavailable stream, which would block other streams in the same tail. */
  readonly isShared: boolean;
  /** Ends the open tail, so that it is reopened with the current streams. */
  outdated: AbortController;
}

/** The default of `tail_max_streams`. A node with a lower limit reports that limit in its error. */
const groupMaxStreams = 100;
/** Streams that are found within this time share one new call. */
const reopenDelayMs = 50;
/**
 * Maximum number of deleted or no longer readable streams whose positions are remembered. Such a stream may be listed
 * again by a lagging node, or after a change of the access policy, and must not be printed twice.
 */
const endedMax = 10_000;
/** After this many failures, a stream gets a tail of its own. */
const failuresMax = 2;
const earliest: StartPosition = { case: "earliest", value: true };

export class PatternFollower {
  readonly #client: TailraceClient;
  readonly #options: PatternFollowerOptions;
  readonly #stopped = new AbortController();
  #failure: unknown;
  /** The streams that are followed, by name. */
  readonly #followed = new Map<string, Followed>();
  /** Ids of recreated streams, by name. A recreated stream is followed only after its predecessor has ended. */
  readonly #successors = new Map<string, bigint>();
  readonly #ended = new RecentValues<Followed>(endedMax);
  readonly #groups = new Set<Group>();
  #groupMaxStreams = groupMaxStreams;

  constructor(client: TailraceClient, options: PatternFollowerOptions) {
    this.#client = client;
    this.#options = options;
  }

  /**
   * Resolves after `stop` is called.
   * @throws {RequestError} No node answers the first request, or the node rejects the caller.
   */
  async run(): Promise<void> {
    const { patterns } = this.#options;
    // System streams need a separate watch: other watches omit them.
    const kinds = [patterns.filter(isSystemName), patterns.filter((pattern) => !isSystemName(pattern))];
    const watches = kinds.filter((some) => some.length > 0).map((some) => this.#watch(some));
    await Promise.all(watches).finally(() => this.stop());
    if (this.#failure !== undefined) throw this.#failure;
  }

  stop(): void {
    this.#stopped.abort();
  }

  async #watch(patterns: readonly string[]): Promise<void> {
    const { signal } = this.#stopped;
    const request = { prefix: commonPrefix(patterns) };
    const notices = connectionNotices();
    let isListed = false;
    let isLost = false;
    for (let failedTries = 0; !signal.aborted; ) {
      const watchdog = new Watchdog(signal);
      let wasAnswered = false;
      try {
        for await (const { changes, caughtUp } of this.#client.streams.watch(request, { signal: watchdog.signal })) {
          watchdog.reset();
          if (isLost) notices.onReconnected();
          [wasAnswered, isLost, failedTries] = [true, false, 0];
          for (const { name, id, deleted } of changes) {
            // Ignore deletions here: the tail reports a deletion itself, after the stream's last records.
            if (deleted || !patterns.some((pattern) => coversStream(pattern, name))) continue;
            this.#found(name, id, isListed ? earliest : this.#options.start);
          }
          if (caughtUp && !isListed) this.#reportUnmatched(patterns);
          isListed ||= caughtUp;
        }
        throw new RequestError("lost", Code.Unavailable, "the watch ended early");
      } catch (error) {
        if (signal.aborted) return;
        const failure = toRequestError(error, watchdog.signal);
        if (isUnknownServer(failure)) throw withoutWatch();
        const canWait = isListed && (failure.isPassing || hasTooManyOpen(failure));
        // The node ends a call when a permission is revoked or a credential expires. Retry such a call, because the
        // caller may have other permissions or a new credential.
        if (!canWait && !wasAnswered && !failure.isThrottled) throw failure;
        if (canWait) notices.onDisconnected(failure);
        isLost ||= canWait;
        await pause(Math.max(failure.retryAfterMs, backoffMs(failedTries++)), signal);
      } finally {
        watchdog.end();
      }
    }
  }

  #reportUnmatched(patterns: readonly string[]): void {
    const names = [...this.#followed.keys()];
    const which = shownCredential() === undefined ? "" : " that you have permission to read";
    for (const pattern of patterns) {
      if (!names.some((name) => coversStream(pattern, name)))
        notice(`no stream${which} matches "${pattern}" yet. Waiting for one.`);
    }
  }

  #found(stream: string, streamId: bigint, start: StartPosition): void {
    const present = this.#followed.get(stream);
    if (present !== undefined) {
      if (present.streamId !== streamId) this.#successors.set(stream, streamId);
      return;
    }
    const followed = this.#ended.get(`${streamId} ${stream}`) ?? {
      stream,
      streamId,
      start,
      nextOffset: undefined,
      previousDigest: noDigest,
      failures: 0,
    };
    this.#followed.set(stream, followed);
    this.#assign(followed, true);
  }

  #end(group: Group, followed: Followed, why: string): void {
    const { stream, streamId } = followed;
    notice(`stream "${stream}" ${why}`);
    group.members.delete(followed);
    this.#followed.delete(stream);
    this.#ended.set(`${streamId} ${stream}`, followed);
    const successor = this.#successors.get(stream);
    this.#successors.delete(stream);
    if (successor !== undefined) this.#found(stream, successor, earliest);
  }

  /** Puts a stream into a group that is not full, or into a new one. */
  #assign(followed: Followed, isShared: boolean): void {
    for (const group of isShared ? this.#groups : []) {
      if (!group.isShared || group.members.size >= this.#groupMaxStreams) continue;
      group.members.add(followed);
      group.outdated.abort();
      return;
    }
    const group = { members: new Set([followed]), isShared, outdated: new AbortController() };
    this.#groups.add(group);
    this.#follow(group).catch((error: unknown) => {
      this.#failure ??= error;
      this.stop();
    });
  }

  /** Tails the streams of a group, and reopens the tail until the group is empty. */
  async #follow(group: Group): Promise<void> {
    const stopped = this.#stopped.signal;
    const notices = connectionNotices();
    await pause(reopenDelayMs, stopped);
    for (let failedTries = 0; group.members.size > 0 && !stopped.aborted; ) {
      group.outdated = new AbortController();
      const signal = AbortSignal.any([stopped, group.outdated.signal]);
      const watchdog = new Watchdog(signal);
      const members = [...group.members];
      const streams = members.map(({ stream, streamId, start, nextOffset, previousDigest }) => {
        return {
          stream,
          streamId,
          previousDigest,
          start: { at: nextOffset === undefined ? start : atOffset(nextOffset) },
        };
      });
      let wasAnswered = false;
      let waitMs = reopenDelayMs;
      try {
        for await (const frame of this.#client.log.tail({ streams, form: Form.PAYLOAD }, { signal: watchdog.signal })) {
          [wasAnswered, failedTries] = [true, 0];
          // Suspend the watchdog, because writing the output may take a long time.
          watchdog.rest();
          const followed = members[frame.stream];
          if (followed !== undefined) await this.#take(group, followed, frame);
          watchdog.reset();
        }
      } catch (error) {
        if (error instanceof CommandError || error instanceof OutputClosedError) throw error;
        const failure = toRequestError(error, watchdog.signal);
        if (!signal.aborted && !this.#adapt(group, failure)) {
          const isRenewable = failure.code === Code.Unauthenticated && wasAnswered;
          if (!failure.isPassing && !failure.isThrottled && !hasTooManyOpen(failure) && !isRenewable) throw failure;
          // Report only failures that are specific to this tail. If the whole node has failed, the watch reports that.
          if (failure.detail?.stream || hasTooManyOpen(failure)) notices.onDisconnected(failure);
          waitMs = Math.max(failure.retryAfterMs, backoffMs(failedTries++));
        }
      } finally {
        watchdog.end();
      }
      await pause(waitMs, stopped);
    }
    this.#groups.delete(group);
  }

  async #take(group: Group, followed: Followed, { frame }: TailResponse): Promise<void> {
    switch (frame.case) {
      case "heartbeat":
        followed.nextOffset ??= toPosition(frame.value.nextOffset, "next_offset");
        if (frame.value.digest) followed.previousDigest = new Uint8Array(frame.value.digest);
        return;
      case "batch":
        followed.failures = 0;
        followed.nextOffset = partOf(frame.value, followed.nextOffset ?? 0, followed.streamId).nextOffset;
        followed.previousDigest = new Uint8Array(frame.value.digest);
        return await this.#options.onBatch(followed.stream, frame.value);
      case "gap":
        return skipTo(followed, frame.value.nextOffset);
      case "end":
        // For any reason other than a deletion, the node ends the whole call.
        if (frame.value.reason === TailEndReason.DELETED) this.#end(group, followed, "was deleted");
        return;
      case undefined:
        return;
    }
  }

  /** Changes the group so that its next tail doesn't fail in the same way. Returns false if no change helps. */
  #adapt(group: Group, { detail, isPassing }: RequestError): boolean {
    const { reason, stream = "", limit, logStart = 0n } = detail ?? {};
    if (limit?.name === "tail_max_streams" && group.members.size > limit.value) {
      this.#groupMaxStreams = Number(limit.value);
      const excess = [...group.members].slice(this.#groupMaxStreams);
      for (const followed of excess) group.members.delete(followed);
      for (const followed of excess) this.#assign(followed, true);
      return true;
    }
    const followed = this.#followed.get(stream);
    if (followed === undefined || !group.members.has(followed)) return false;
    if (reason === Reason.STREAM_NOT_FOUND || reason === Reason.STREAM_REPLACED)
      this.#end(group, followed, "was deleted");
    else if (reason === Reason.DENIED)
      this.#end(group, followed, "is no longer followed: you have lost the permission to read it");
    else if (reason === Reason.BELOW_LOG_START) skipTo(followed, logStart);
    else if (isPassing && group.isShared && ++followed.failures >= failuresMax) {
      group.members.delete(followed);
      this.#assign(followed, false);
    } else return false;
    return true;
  }
}

function skipTo(followed: Followed, logStart: bigint): void {
  notice(
    `stream "${followed.stream}" was trimmed before its records below offset ${logStart} were read. Continuing at that offset.`,
  );
  followed.nextOffset = toPosition(logStart, "log_start");
  followed.previousDigest = noDigest;
}

function commonPrefix(patterns: readonly string[]): string {
  let prefix = patterns[0]?.replace(/\*$/, "") ?? "";
  while (!patterns.every((pattern) => pattern.startsWith(prefix))) prefix = prefix.slice(0, -1);
  return prefix;
}

function withoutWatch(): CommandError {
  return new CommandError(
    "cannot watch for streams: the server runs version 0.1, or is not a tailrace node. " +
      'Give a newer node with --server, or follow one stream with "tailrace read --follow".',
  );
}
