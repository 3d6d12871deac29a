/**
 * Previews of the last records of streams. A preview is small, but its whole batch must be read to verify the checksum.
 * So a node reads few at once, and a call that has reached one of its limits goes on without previews.
 * @module
 */
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { recordAt, recordValue, sliceRecords } from "../../../model/records.ts";
import type { Preview } from "../../../routing/describe.ts";
import type { Stream } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";

export const previewMaxBytes = 1 << 10;
/** Limit on the local batches that one call reads. */
const callReadMaxBytes = 64 << 20;
/** A call asks no node for a preview after this time. */
const callPreviewsMaxMs = 10_000;

/** The previews of one call. Undefined if it asks for none. @throws {TailraceError} `invalid_field` */
export function requestedPreview(api: ApiContext, previewBytes: number, call: Call): Preview | undefined {
  if (previewBytes === 0) return undefined;
  if (previewBytes > previewMaxBytes) {
    const hint = "Ask for fewer bytes, or read the record";
    throw invalidField("preview_bytes", `${previewBytes} is more than ${previewMaxBytes}`, hint);
  }
  const endMs = api.clock.monotonicMs() + callPreviewsMaxMs;
  let readBytes = 0;
  const isOver = () => call.ended !== undefined || readBytes >= callReadMaxBytes || api.clock.monotonicMs() >= endMs;

  async function readNow(stream: Stream, startOffset: number): Promise<Uint8Array | undefined> {
    // A list must not wait for the archive, nor download a piece for each stream.
    if (isOver() || !Number.isFinite(stream.localBytesFrom(startOffset))) return undefined;
    const [slice] = (await stream.read({ startOffset, maxRecords: 1, maxBytes: 1, controlBatches: false })).batches;
    if (slice === undefined) return undefined;
    const { payload } = slice.batch;
    readBytes += payload.length;
    api.allocated?.(payload.length);
    api.turns.caused(call, payload.length);
    const record = sliceRecords(payload, slice.skip, 1);
    const { start, end } = recordAt(record, 0);
    // A view would keep the batch in memory.
    return new Uint8Array(recordValue(record, start, end).subarray(0, previewBytes));
  }

  return {
    get maxBytes() {
      return isOver() ? 0 : previewBytes;
    },
    async read(stream, offset) {
      if (isOver()) return undefined;
      await acquireInTurn(api, call);
      try {
        return await readNow(stream, offset);
      } catch (error) {
        // The record is corrupt, or was trimmed or deleted meanwhile. The other streams must still be listed.
        if (error instanceof TailraceError) return undefined;
        throw error;
      } finally {
        api.previewReads.release();
      }
    },
  };
}

/** A call that waits for its turn holds no slot, because other clients need it. */
async function acquireInTurn({ previewReads }: ApiContext, call: Call): Promise<void> {
  for (;;) {
    await previewReads.acquire(call.clientName);
    const turn = call.turn();
    if (turn === undefined) return;
    previewReads.release();
    await turn;
  }
}
