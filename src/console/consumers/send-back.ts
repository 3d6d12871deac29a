/**
 * Sends dead letters back, each once. The id of a letter's producer is derived from the letter, so the stream itself
 * recognizes a repeat: after a lost response, from another browser, or of a letter that was stored twice.
 * @module
 */
import { toBinary } from "@bufbuild/protobuf";
import { asThrowawayId } from "../../model/throwaway-id.ts";
import { RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { appendRecord, withoutReservedHeaders } from "../records/append-record.ts";
import type { Letter, Route } from "./letters.ts";

export interface Progress {
  readonly sent: number;
  /** The letters that the stream had got before. */
  readonly repeated: number;
  /** The offset in the dead-letter stream at which the work continues. */
  readonly letterOffset: number;
  /** Copies below this offset of the group's stream were stored before. */
  readonly copyOffset: bigint;
}

export interface SendOptions {
  /** 0, or a random number that makes the stream accept letters that it has got before. */
  readonly salt: number;
  readonly signal: AbortSignal;
}

/** Sends one letter, and returns the progress after it. @throws {RequestError} */
export async function sendBack(
  route: Route,
  letter: Letter,
  before: Progress,
  options: SendOptions,
): Promise<Progress> {
  const copy = withoutReservedHeaders(letter.record.fields);
  const producerId = producerIdOf(letter, options.salt);
  const { startOffset } = await appendRecord(route.stream, copy, { producerId, signal: options.signal });
  const letterOffset = letter.record.offset + 1;
  // `duplicate` doesn't tell an earlier copy from this one: a retry of this request is a duplicate, too.
  return startOffset !== undefined && startOffset >= before.copyOffset
    ? { ...before, letterOffset, sent: before.sent + 1, copyOffset: startOffset + 1n }
    : { ...before, letterOffset, repeated: before.repeated + 1 };
}

/** Holds the letter's offset and a hash of its content, because a recovery of the stream reuses offsets. */
function producerIdOf({ record, origin }: Letter, salt: number): Uint8Array {
  // FNV-1a: a page without HTTPS has no `crypto.subtle`.
  let hash = 0x811c9dc5 ^ salt;
  for (const byte of toBinary(RecordSchema, withoutReservedHeaders(record.fields))) {
    hash = Math.imul(hash ^ byte, 0x01000193);
  }
  const id = new DataView(new ArrayBuffer(16));
  id.setBigInt64(4, origin?.offset ?? ~BigInt(record.offset));
  id.setInt32(12, hash);
  return asThrowawayId(new Uint8Array(id.buffer));
}
