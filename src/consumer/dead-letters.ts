import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { parseDue } from "../model/due-time.ts";
import { TailraceError } from "../model/errors.ts";
import { dueHeader } from "../model/records.ts";
import type { Stream } from "../stream/types.ts";
import { type Header, HeaderSchema, RecordSchema, RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { bytesOf, type StoredRecord } from "./group-reads.ts";

/** Other limits pass, so the move is retried with all headers. */
const sizeLimits = new Set(["record_max_bytes", "record_max_headers", "batch_max_bytes"]);

/** Appends a dead letter. The items of `origin` and the error become headers `tailrace-NAME`, as far as they fit. */
export async function appendDead(
  to: Pick<Stream, "append">,
  stored: StoredRecord,
  origin: { readonly [name: string]: string | number },
  handlerError = "",
): Promise<void> {
  const record = fromBinary(RecordSchema, bytesOf(stored));
  // An earlier release may have stored a malformed due time, which an append rejects.
  record.headers = record.headers.filter(
    ({ name, value }) => name !== dueHeader || typeof parseDue(value) === "number",
  );
  const append = (headers: Header[]) =>
    to.append(toBinary(RecordsSchema, create(RecordsSchema, { records: [{ ...record, headers }] })));
  // The error of an earlier failure would pass for this one's.
  const own = record.headers.filter(({ name }) => name !== "tailrace-error");
  for (const added of handlerError === "" ? [origin] : [{ ...origin, error: handlerError }, origin]) {
    try {
      await append([...own, ...Object.entries(added).map(headerOf)]);
      return;
    } catch (error) {
      if (!(error instanceof TailraceError) || !sizeLimits.has(error.facts.limit?.name ?? "")) throw error;
    }
  }
  await append(own);
}

function headerOf([name, value]: [string, string | number]): Header {
  return create(HeaderSchema, { name: `tailrace-${name}`, value: new TextEncoder().encode(String(value)) });
}
