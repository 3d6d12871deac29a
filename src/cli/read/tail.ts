/**
 * `tailrace tail`: prints the records of many streams.
 * @module
 */

import { formatCount } from "../../base/units.ts";
import { hasTooManyOpen } from "../../client/common/errors.ts";
import { type NodeClient, recordsOf, type StartPosition } from "../../client/index.ts";
import { type PrefixEvents, PrefixFollower } from "../../client/read/prefix-follower.ts";
import { TailraceError } from "../../model/errors.ts";
import { eachRecord, recordValue } from "../../model/records.ts";
import { isSystemName } from "../../model/stream-name.ts";
import { checkStreamPattern, coversStream } from "../../model/stream-pattern.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { connectToCluster } from "../common/cluster-connection.ts";
import { connectionNotices, staleStreamNotices } from "../common/connection-notices.ts";
import { shownCredential } from "../common/credentials.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { sentences } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { withoutEscapes } from "../common/one-line.ts";
import { standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { colored, usesColor } from "../common/terminal.ts";
import { noticeClose } from "./close-notice.ts";
import { jsonLines } from "./json-printer.ts";
import { notBeforeOf, startOf } from "./start-position.ts";

interface TailCommandOptions extends ClientOptions {
  /** The flag's value, not parsed yet. */
  readonly from: string;
  readonly count?: number;
}

/** Beyond this many streams, only the most recently active ones have a tail. */
const tailedStreamsMax = 10_000;
const crowdedTailsMax = 10;
const crowdedNotice = `more than ${formatCount(tailedStreamsMax)} streams match. Idle ones are polled, so their new records appear some seconds late.`;

/** Runs until `--count` records are printed. SIGINT and SIGTERM end the process at once. */
export async function tail(patterns: readonly string[], options: TailCommandOptions): Promise<void> {
  for (const pattern of patterns) checkPattern(pattern);
  const start = startOf(options.from, Date.now());
  const notBeforeMicros = notBeforeOf(options.from);
  exitOnSignals();
  const { client, close } = connectToCluster(options.server, { discovers: true });
  const output = standardOutput();
  const labelOf = usesColor() ? colored : (name: string) => name;
  let left = options.count ?? Number.POSITIVE_INFINITY;
  const stop = new AbortController();
  const print = async (some: readonly string[]) => {
    for await (const { stream, batches, closeReason } of followerOf(client, some, start, stop.signal).parts()) {
      for (const batch of batches) {
        const take = Math.min(recordsOf(batch), left);
        if (take === 0 || (batch.appendTime && toMicros(batch.appendTime, "append_time") < notBeforeMicros)) continue;
        left -= take;
        const isLast = left === 0;
        await output.write(
          options.json ? jsonLines(batch, batch.skip, take, stream) : labelledLines(batch, take, labelOf(stream)),
        );
        if (isLast) stop.abort();
      }
      noticeClose(stream, closeReason);
    }
  };
  // Only a prefix that begins with "_" lists system streams, so they need a follower of their own.
  const kinds = [patterns.filter(isSystemName), patterns.filter((pattern) => !isSystemName(pattern))];
  try {
    await Promise.all(kinds.filter((some) => some.length > 0).map(print));
  } finally {
    stop.abort();
    close();
  }
}

/** A follower that gives every stream a tail unless there are too many, and reports problems on stderr. */
function followerOf(
  client: NodeClient,
  patterns: readonly string[],
  start: StartPosition,
  signal: AbortSignal,
): PrefixFollower {
  const unmatched = new Set(patterns);
  const includes = (stream: string) => {
    const covering = patterns.filter((pattern) => coversStream(pattern, stream));
    for (const pattern of covering) unmatched.delete(pattern);
    return covering.length > 0;
  };
  return new PrefixFollower(client, {
    prefix: commonPrefix(patterns),
    includes,
    start: start.case === "earliest" ? undefined : start,
    ifDeleted: "earliest",
    tailsMax: Number.POSITIVE_INFINITY,
    crowded: { streams: tailedStreamsMax, tailsMax: crowdedTailsMax, onReached: () => notice(crowdedNotice) },
    failsFast: true,
    events: noticesOf(unmatched),
    onStaleness: staleStreamNotices(),
    signal,
  });
}

/** @param unmatched The patterns that no stream has matched so far. */
function noticesOf(unmatched: ReadonlySet<string>): PrefixEvents {
  const { onDisconnected, onReconnected, onStaleness } = connectionNotices();
  const tailNotices = connectionNotices();
  return {
    onDisconnected,
    onReconnected,
    onStaleness,
    onListed() {
      const which = shownCredential() === undefined ? "" : " that you have permission to read";
      for (const pattern of unmatched) notice(`no stream${which} matches "${pattern}" yet. Waiting for one.`);
    },
    onFailed(why) {
      // Report only failures that are specific to a tail. If the whole node has failed, `onDisconnected` reports that.
      if (why.detail?.stream || hasTooManyOpen(why)) tailNotices.onDisconnected(why);
    },
    onGone(stream, why) {
      const what = why === "deleted" ? "was deleted" : "is no longer followed: you have lost the permission to read it";
      notice(`stream "${stream}" ${what}`);
    },
    onSkipped(stream, logStart) {
      notice(
        `stream "${stream}" was trimmed before its records below offset ${logStart} were read. Continuing at that offset.`,
      );
    },
  };
}

function commonPrefix(patterns: readonly string[]): string {
  let prefix = patterns[0]?.replace(/\*$/, "") ?? "";
  while (!patterns.every((pattern) => pattern.startsWith(prefix))) prefix = prefix.slice(0, -1);
  return prefix;
}

function checkPattern(pattern: string): void {
  try {
    checkStreamPattern(pattern, "stream");
  } catch (error) {
    throw error instanceof TailraceError
      ? new CommandError(sentences(error.message, error.todo), exitCodes.usage)
      : error;
  }
}

/** Bytes that are not UTF-8 become U+FFFD, so none of them is a control character for the terminal. */
const utf8 = new TextDecoder();

/** Each line of a value gets the label, so that no value can pass for the record of another stream. */
function labelledLines({ payload, skip }: Batch, take: number, label: string): string {
  let lines = "";
  let position = 0;
  eachRecord(payload, (start, end) => {
    if (position >= skip && position < skip + take) {
      const value = utf8.decode(recordValue(payload, start, end)).replace(/\r?\n?$/, "");
      for (const line of value.split(/\r?\n/)) lines += `${label}  ${withoutEscapes(line)}\n`;
    }
    position++;
  });
  return lines;
}
