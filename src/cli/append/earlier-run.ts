/**
 * What a stream has of an input already, when the same producer appended it before.
 * - Full batches are cut from the input again, at the same lines, and not sent again. The last batch is compared byte by byte.
 * - The last batch of a whole run is rarely full. If the input has grown since, the next batch begins in the middle of where
 *   another cut would put one. From there on the first record of each batch says where in the input the batch begins.
 * @module
 */
import { eachRecord, recordHeader, recordValue } from "../../base/records.ts";
import {
  appendBatch,
  atOffset,
  type Producer,
  producerPlace,
  RequestError,
  readParts,
  type TailraceClient,
} from "../../client/index.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { CommandError } from "../exit.ts";
import { sentences } from "../failure.ts";
import {
  type InputPosition,
  isFullBatch,
  newlineHeaderName,
  positionHeaderName,
  readPosition,
} from "./line-batcher.ts";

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
  /** The bytes of input that it holds. Absent if the stream no longer has them. */
  readonly input: Uint8Array | undefined;
  /** Where in the input it begins. Absent if all batches before it were full. */
  readonly start: InputPosition | undefined;
  readonly isFull: boolean;
}

/** See the module's description. */
export interface EarlierRun {
  readonly producer: Producer;
  /** How many batches the stream has. */
  readonly batches: number;
  /** Absent if there are none. */
  readonly last: LastBatch | undefined;
}

/**
 * Asks the stream what it has.
 * @throws {RequestError} also when the producer is in a higher epoch.
 * @throws {OtherInputError} The stream no longer has the last batch, and only that could tell where in the input it ends.
 */
export async function findEarlierRun(client: TailraceClient, writer: Writer): Promise<EarlierRun> {
  const { stream, producer, triesMax } = writer;
  const { sequence: batches } = await producerPlace(client, stream, producer);
  if (batches === 0) return { producer, batches, last: undefined };
  // A batch that is there is not compared, and the answer says where it is.
  const again = { ...producer, sequence: batches - 1 };
  const appended = await appendBatch(client, { stream, triesMax, payload: emptyRecord, producer: again });
  const last = await lastBatch(client, stream, appended);
  // The first batch begins where the input does. A later one may begin in the middle of what another cut gives.
  if (last.input === undefined && batches > 1) throw lastLinesGone();
  return { producer, batches, last };
}

/** Serialized Records: one record, with nothing in it. */
const emptyRecord = Uint8Array.of(0x0a, 0);

async function lastBatch(client: TailraceClient, stream: string, appended: AppendResponse): Promise<LastBatch> {
  const { startOffset = 0n, nextOffset = 0n, streamId } = appended;
  const records = Number(nextOffset - startOffset);
  const start = atOffset(toPosition(startOffset, "start_offset"));
  // A follower may not have the batch yet.
  const atLeastOffset = toPosition(nextOffset, "next_offset");
  try {
    for await (const { batches } of readParts(client, {
      stream,
      streamId,
      start,
      maxRecords: records,
      atLeastOffset,
    })) {
      const [stored] = batches;
      if (stored === undefined) continue;
      const { payload } = stored;
      return { appended, records, ...inputOf(payload), isFull: isFullBatch(payload.length, records) };
    }
  } catch (error) {
    // Trimmed, or deleted by retention.
    if (!(error instanceof RequestError) || error.detail?.logStart === undefined) throw error;
  }
  return { appended, records, input: undefined, start: undefined, isFull: false };
}

const newline = Uint8Array.of(0x0a);
const newlineName = new TextEncoder().encode(newlineHeaderName);
const positionName = new TextEncoder().encode(positionHeaderName);

/** The bytes that a batch was cut from, and where they begin. */
function inputOf(payload: Uint8Array): Pick<LastBatch, "input" | "start"> {
  const pieces: Uint8Array[] = [];
  let position: Uint8Array | undefined;
  eachRecord(payload, (start, end) => {
    if (pieces.length === 0) position = recordHeader(payload, start, end, positionName);
    pieces.push(recordValue(payload, start, end));
    if (recordHeader(payload, start, end, newlineName) === undefined) pieces.push(newline);
  });
  return { input: Buffer.concat(pieces), start: position && readPosition(position) };
}

/** @param why Such as `app.log, line 7, differs from what the stream has`. */
export function otherInput(why: string): OtherInputError {
  const what = `The input does not continue what this producer appended: ${why}. Nothing was appended`;
  const todo =
    "If the file was rotated, append the rotated file with this --producer, then the new file with another one. " +
    "Lines that are in the stream already would be stored again under another --producer";
  return new OtherInputError(sentences(what, todo));
}

/** The last lines that the producer appended were trimmed or deleted by retention, and the input may have grown. */
export function lastLinesGone(): OtherInputError {
  const what =
    "Cannot tell which lines of the input are new: the stream no longer has the last ones that this producer appended. " +
    "Nothing was appended";
  const todo = "To append new lines, put them into a file of their own, and append it with another --producer";
  return new OtherInputError(sentences(what, todo));
}
