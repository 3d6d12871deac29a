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
  /** The digest that was committed with an offset. It is dropped if the cursor is moved to another offset. */
  readonly checked?: { readonly offset: number; readonly digest: Uint8Array } | undefined;
}

export function encodeCursor({ stream, owner = 0n, offset, committedMicros, checked }: StoredCursor): Uint8Array {
  const fields = { stream, owner, offset: fromPosition(offset), committedUs: fromPosition(committedMicros) };
  const previousDigest = checked?.offset === offset ? checked.digest : undefined;
  return toBinary(CursorSchema, create(CursorSchema, previousDigest ? { ...fields, previousDigest } : fields));
}

export function decodeCursor(value: Uint8Array): StoredCursor {
  const { stream, owner, offset, committedUs, previousDigest } = fromBinary(CursorSchema, value);
  return {
    stream,
    ...(owner === 0n ? {} : { owner }),
    offset: toPosition(offset, "offset"),
    committedMicros: toPosition(committedUs, "committed_us"),
    ...(previousDigest.length > 0 && { checked: { offset: Number(offset), digest: previousDigest } }),
  };
}
