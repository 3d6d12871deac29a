/**
 * Finds out how much of an input the same producer has already appended.
 * - Splitting the input again yields the same full batches, which are skipped. The last batch is compared byte by byte.
 * - The last batch of a run is rarely full. If the input has grown since, later batch boundaries differ from those of a
 *   fresh split. So all batches after a partial one store their input position in their first record.
 * @module
 */

import { probePayload } from "../../client/append/append.ts";
import {
  appendBatch,
  atOffset,
  type Producer,
  producerPlace,
  RequestError,
  readParts,
  type TailraceClient,
} from "../../client/index.ts";
import { eachRecord, recordHeader } from "../../model/records.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { CommandError } from "../common/exit.ts";
import { sentences } from "../common/failure.ts";
import { type InputPosition, inputOfRecord, isFullBatch, positionHeaderName, readPosition } from "./line-batcher.ts";

/** The input is not the one that the producer appended before. */
export class OtherInputError extends CommandError {}

/** The producer of the batches, and their stream. */
interface Writer {
  readonly stream: string;
  readonly producer: Producer;
  /** See `AppendOptions`. */
  readonly triesMax: number;
}

/** The last batch that the producer appended. */
export interface LastBatch {
  /** The receipt of its append. */
  readonly appended: AppendResponse;
  readonly records: number;
  /** The part of the input that the batch holds. Undefined if the batch was trimmed from the stream. */
  readonly input: Uint8Array | undefined;
  /**
   * The batch's position in the input. Undefined if the batch was trimmed, or if all earlier batches were full: the
   * position is then not stored.
   */
  readonly start: InputPosition | undefined;
  readonly isFull: boolean;
}

/** The batches that a producer appended in earlier runs. */
export interface EarlierRun {
  readonly producer: Producer;
  /** Number of batches. */
  readonly batches: number;
  /** Undefined if `batches` is 0. */
  readonly last: LastBatch | undefined;
}

/**
 * Asks the node for the producer's last batch.
 * @throws {RequestError} A request failed, or the stream already has a higher epoch of this producer.
 * @throws {OtherInputError} The last batch was trimmed, so its end in the input is unknown.
 */
export async function findEarlierRun(client: TailraceClient, writer: Writer): Promise<EarlierRun> {
  const { stream, producer, triesMax } = writer;
  const { sequence: batches } = await producerPlace(client, stream, producer);
  if (batches === 0) return { producer, batches, last: undefined };
  // Resend the last sequence number with a dummy payload to learn where that batch is. The node treats the request as a
  // duplicate without comparing payloads, and responds with the offsets of the original.
  const again = { ...producer, sequence: batches - 1 };
  const appended = await appendBatch(client, { stream, triesMax, payload: probePayload, producer: again });
  const last = await lastBatch(client, stream, appended);
  // A trimmed batch has lost its position header. That is harmless only for the first batch, which starts the input.
  if (last.input === undefined && batches > 1) throw lastLinesGone();
  return { producer, batches, last };
}

async function lastBatch(client: TailraceClient, stream: string, appended: AppendResponse): Promise<LastBatch> {
  const { startOffset = 0n, nextOffset = 0n, streamId } = appended;
  const records = Number(nextOffset - startOffset);
  const start = atOffset(toPosition(startOffset, "start_offset"));
  // Make the read wait for the batch, because the node may be a follower that doesn't have it yet.
  const atLeastOffset = toPosition(nextOffset, "next_offset");
  const range = { stream, streamId, start, maxRecords: records, atLeastOffset };
  try {
    for await (const { batches } of readParts(client, range)) {
      const [stored] = batches;
      if (stored === undefined) continue;
      const { payload } = stored;
      return { appended, records, ...inputOf(payload), isFull: isFullBatch(payload.length, records) };
    }
  } catch (error) {
    // Rethrow unless the error has `logStart`, which means that the batch was trimmed, or deleted by retention.
    if (!(error instanceof RequestError) || error.detail?.logStart === undefined) throw error;
  }
  return { appended, records, input: undefined, start: undefined, isFull: false };
}

const positionName = new TextEncoder().encode(positionHeaderName);

/** Reconstructs the input bytes of a batch, and their position. */
function inputOf(payload: Uint8Array): Pick<LastBatch, "input" | "start"> {
  const pieces: Uint8Array[] = [];
  let position: Uint8Array | undefined;
  eachRecord(payload, (start, end) => {
    if (pieces.length === 0) position = recordHeader(payload, start, end, positionName);
    pieces.push(...inputOfRecord(payload, start, end));
  });
  return { input: Buffer.concat(pieces), start: position && readPosition(position) };
}

/** @param why Such as `app.log, line 7 differs from the record in the stream`. */
export function otherInput(why: string): OtherInputError {
  const what = `The input does not continue what this producer appended: ${why}. Nothing was appended`;
  const hint =
    "If the file was rotated, append the rotated file with this --producer, then the new file with another id. " +
    "A new id appends its whole input, including any lines that the stream already has";
  return new OtherInputError(sentences(what, hint));
}

/** The last lines that the producer appended were trimmed or deleted by retention, and the input may have grown. */
export function lastLinesGone(): OtherInputError {
  const what =
    "Cannot tell which lines of the input are new: the stream no longer has the last lines that this producer appended. " +
    "Nothing was appended";
  const hint = "To append new lines, put them into a file of their own, and append it with another --producer";
  return new OtherInputError(sentences(what, hint));
}
