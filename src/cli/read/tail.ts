/**
 * `tailrace tail`: prints the records of many streams.
 * @module
 */

import { TailraceError } from "../../base/errors.ts";
import { eachRecord, recordValue } from "../../base/records.ts";
import { checkStreamPattern } from "../../base/stream-pattern.ts";
import { recordsOf } from "../../client/index.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { connectToCluster } from "../cluster-connection.ts";
import type { ClientOptions } from "../declare.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { sentences } from "../failure.ts";
import { withoutEscapes } from "../one-line.ts";
import { standardOutput } from "../output.ts";
import { exitOnSignals } from "../stop-signal.ts";
import { colored, usesColor } from "../terminal.ts";
import { jsonLines } from "./json-printer.ts";
import { PatternFollower } from "./pattern-follower.ts";
import { notBeforeOf, startOf } from "./start-position.ts";

interface TailCommandOptions extends ClientOptions {
  /** The flag's value, not parsed yet. */
  readonly from: string;
  readonly count?: number;
}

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
  const follower: PatternFollower = new PatternFollower(client, {
    patterns,
    start,
    async onBatch(stream, batch) {
      const take = Math.min(recordsOf(batch), left);
      if (take === 0 || (batch.appendTime && toMicros(batch.appendTime, "append_time") < notBeforeMicros)) return;
      left -= take;
      const isLast = left === 0;
      const { skip } = batch;
      await output.write(
        options.json ? jsonLines(batch, skip, take, stream) : labelledLines(batch, take, labelOf(stream)),
      );
      if (isLast) follower.stop();
    },
  });
  try {
    await follower.run();
  } finally {
    close();
  }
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
