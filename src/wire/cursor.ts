import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { CursorSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/** A cursor as stored in a record of `_consumers`. The record's key holds the stream's id and the cursor's name. */
export interface StoredCursor {
  /** Name of the stream. */
  readonly stream: string;
  /** The client whose share the cursor counts against. */
  readonly owner?: bigint | undefined;
  readonly offset: number;
  readonly committedMicros: number;
}

export function encodeCursor({ stream, owner = 0n, offset, committedMicros }: StoredCursor): Uint8Array {
  const fields = { stream, owner, offset: fromPosition(offset), committedUs: fromPosition(committedMicros) };
  return toBinary(CursorSchema, create(CursorSchema, fields));
}

export function decodeCursor(value: Uint8Array): StoredCursor {
  const { stream, owner, offset, committedUs } = fromBinary(CursorSchema, value);
  return {
    stream,
    ...(owner === 0n ? {} : { owner }),
    offset: toPosition(offset, "offset"),
    committedMicros: toPosition(committedUs, "committed_us"),
  };
}
