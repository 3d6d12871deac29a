import type { Stream } from "./gen/tailrace/v1/stream_pb.ts";

/** Bytes of a whole stream, on the disk or in the archive. */
export function totalBytesOf({ archive, storedBytes }: Pick<Stream, "archive" | "storedBytes">): bigint {
  return archive?.totalBytes ?? storedBytes;
}
