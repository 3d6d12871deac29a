import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { parseDue } from "../model/due-time.ts";
import { TailraceError } from "../model/errors.ts";
import { isQuotaLimit } from "../model/quota-limits.ts";
import { dueHeader } from "../model/records.ts";
import type { Stream } from "../stream/types.ts";
import { type Header, HeaderSchema, RecordSchema, RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { bytesOf, type StoredRecord } from "./group-reads.ts";

/** Appends a dead letter. Each item of `origin` becomes a header `tailrace-NAME`. */
export async function appendDead(
  to: Pick<Stream, "append">,
  stored: StoredRecord,
  origin: { readonly [name: string]: string | number },
): Promise<void> {
  const record = fromBinary(RecordSchema, bytesOf(stored));
  // An earlier release may have stored a malformed due time, which an append rejects.
  record.headers = record.headers.filter(
    ({ name, value }) => name !== dueHeader || typeof parseDue(value) === "number",
  );
  const encoder = new TextEncoder();
  const added = Object.entries(origin).map(([name, value]) =>
    create(HeaderSchema, { name: `tailrace-${name}`, value: encoder.encode(String(value)) }),
  );
  const append = (headers: Header[]) =>
    to.append(toBinary(RecordsSchema, create(RecordsSchema, { records: [{ ...record, headers }] })));
  try {
    await append([...record.headers, ...added]);
  } catch (error) {
    if (!(error instanceof TailraceError) || error.reason !== "limit") throw error;
    if (isQuotaLimit(error.facts.limit?.name)) throw error;
    // The extra headers exceed a limit.
    await append(record.headers);
  }
}
