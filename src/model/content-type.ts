/**
 * The content type of a stream. Only JSON has consequences: such a stream accepts no other values.
 * @module
 */
import { findJsonSyntaxError } from "../base/json-syntax.ts";
import { invalidField } from "./errors.ts";
import { eachRecord, recordValue } from "./records.ts";

export const anyBytesType = "application/octet-stream";
export const jsonType = "application/json";

/** The type without its parameters, in lower case. A stream without a content type holds any bytes. */
export function mediaTypeOf(contentType: string): string {
  if (contentType === jsonType) return jsonType;
  const end = contentType.indexOf(";");
  return (end < 0 ? contentType : contentType.slice(0, end)).trim().toLowerCase() || anyBytesType;
}

export function isJsonType(contentType: string): boolean {
  if (contentType === jsonType) return true;
  return contentType !== "" && /^(?:application\/json|[^;]+\+json) *(?:;|$)/i.test(contentType);
}

/** Keeps a byte order mark, which is not JSON. */
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * Checks that each record's value is one JSON value in UTF-8.
 * @param payload Must have passed `checkRecords`.
 * @param field The request's field with the payload, for errors.
 * @throws {TailraceError} `invalid_field`
 */
export function checkJsonValues(payload: Uint8Array, field: string): void {
  let record = 0;
  eachRecord(payload, (start, end) => {
    const fault = jsonFault(recordValue(payload, start, end));
    if (fault !== undefined) {
      const path = field.endsWith("records") ? `${field}[${record}]` : field;
      const why = `the stream accepts only JSON, and the value of record ${record} ${fault}`;
      const whyWithoutView = `the stream doesn't accept the value of record ${record}`;
      throw invalidField(path, why, "Send one JSON value in each record, in UTF-8").withFacts({ whyWithoutView });
    }
    record++;
  });
}

/** Completes "the value ...". Undefined if the value is valid. */
function jsonFault(value: Uint8Array): string | undefined {
  let text: string | undefined;
  try {
    text = utf8.decode(value);
    JSON.parse(text);
    return undefined;
  } catch {
    if (text === undefined) return "is not UTF-8";
    if (text.startsWith("\uFEFF")) return "begins with a byte order mark";
    if (text.trim() === "") return "is empty";
    const error = findJsonSyntaxError(text);
    return error ? `lacks ${error.expected} at line ${error.line}, column ${error.column}` : "can't be parsed";
  }
}
