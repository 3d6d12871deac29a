/**
 * A reader's position in a tail, and how each frame moves it.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { toCloseReason } from "../../wire/close-reason.ts";
import { TailEndReason, type TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { RequestError } from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { type ReadPart, recordsOf, type StartPosition } from "./reader.ts";

/** Stands for a stream's id until its first heartbeat. */
export const unknownId = -1n;

export interface TailPosition {
  readonly stream: string;
  streamId: bigint;
  next: number;
  /** Takes the place of `next` until a node has resolved it to an offset. */
  start?: StartPosition | undefined;
  /** The digest of `next`. Undefined or empty until it is known. */
  previousDigest: Uint8Array | undefined;
}

/**
 * Moves a position past a frame. Returns the frame's part: a batch, or an empty part for the stream's id or close.
 * @throws {RequestError} if a batch doesn't begin at the position.
 */
export function advance(position: TailPosition, frame: TailResponse["frame"]): ReadPart | undefined {
  const { streamId, next, previousDigest } = position;
  switch (frame.case) {
    case "heartbeat": {
      const offset = toPosition(frame.value.nextOffset, "next_offset");
      if (position.start) position.next = offset;
      position.start = undefined;
      // A shared call may be at another reader's offset.
      if (offset === position.next) position.previousDigest = frame.value.digest?.slice() ?? previousDigest;
      if (streamId !== unknownId) return undefined;
      position.streamId = frame.value.streamId;
      const digest = position.previousDigest;
      return { batches: [], streamId: position.streamId, startOffset: next, nextOffset: next, digest };
    }
    case "batch": {
      const batch = frame.value;
      const startOffset = toPosition(batch.startOffset, "start_offset") + batch.skip;
      if (startOffset !== next) {
        const message = `the node sent records from offset ${startOffset} instead of ${next}`;
        throw new RequestError("refused", Code.Internal, message);
      }
      const digest = new Uint8Array(batch.digest);
      position.next = startOffset + recordsOf(batch);
      position.previousDigest = digest;
      return { batches: [batch], streamId, startOffset, nextOffset: position.next, digest };
    }
    case "end": {
      if (frame.value.reason !== TailEndReason.CLOSED) return undefined;
      const [digest, closeReason] = [previousDigest, toCloseReason(frame.value.closeReason)];
      return { batches: [], streamId, startOffset: next, nextOffset: next, digest, isClosed: true, closeReason };
    }
    default:
      return undefined;
  }
}
