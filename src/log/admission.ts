import { limitExceeded, TailraceError } from "../base/errors.ts";
import type { LogContext } from "./context.ts";
import { batchMaxBytes, frameHeader, markBody, noteBody, noteMaxBytes, voteBody } from "./format.ts";
import { recordBytes } from "./frame-writer.ts";
import type { LogState } from "./log-state.ts";
import type { LogSettings } from "./settings.ts";

/** The error that rejects a batch before anything is written; `undefined` accepts it. */
export function appendRejection(
  state: LogState,
  context: LogContext,
  batch: { bytes: number; journaled: boolean; reserveUsable: number },
): Error | undefined {
  const { counters, settings } = context;
  const { bytes } = batch;
  if (state.corruption !== undefined) return corruptLog(state, "append to", state.corruption);
  if (bytes > batchMaxBytes) {
    const limit = { name: "stored_batch_max_bytes", value: batchMaxBytes, actual: bytes };
    return limitExceeded("Cannot append the batch", limit, "Append fewer or smaller records at once");
  }
  const journaledMaxBytes = batch.journaled ? frameRoom(settings) : batchMaxBytes;
  if (bytes > journaledMaxBytes) {
    const limit = { name: "journaled_batch_max_bytes", value: journaledMaxBytes, actual: bytes };
    return limitExceeded(
      "Cannot append the batch",
      limit,
      "Make the batch smaller, or raise the node's journal_file_bytes",
    );
  }
  if (counters.queuedBytes + bytes > settings.appendQueueMaxBytes) {
    const limit = { name: "append_queue_max_bytes", value: settings.appendQueueMaxBytes };
    // A batch that is larger than the limit never fits.
    const retry = bytes > limit.value ? {} : { retryAfterMs: 100 };
    return limitExceeded("Cannot append now", limit, "Append again in a moment", retry);
  }
  return context.rejection(batch.reserveUsable);
}

/** Size of the largest batch that can be journaled: one frame, minus the other records that may accompany the batch. */
function frameRoom({ frameMaxBytes }: LogSettings): number {
  const overheads = [markBody.bytes, voteBody.bytes, noteBody.noteAt + noteMaxBytes, 0].map(recordBytes);
  return overheads.reduce((room, bytes) => room - bytes, frameMaxBytes - frameHeader.bytes);
}

/** The error for an operation that a corrupt log doesn't allow. */
export function corruptLog({ group, durable }: LogState, action: string, why: string): TailraceError {
  const what = `Cannot ${action} the log of stream ${group}`;
  const todo =
    'Intact records can still be read. To append again, stop the node and run "tailrace repair" on its data folder';
  return new TailraceError("damaged", { what, why, todo }, { streamId: group, nextOffset: durable.offset });
}
