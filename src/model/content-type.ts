/**
 * The content type of a stream. Only JSON has consequences: such a stream accepts no other values.
 * @module
 */
import { findJsonSyntaxError, isJson } from "../base/json-syntax.ts";
import type { Steps } from "../base/steps.ts";
import { isUtf8 } from "../base/utf8.ts";
import { invalidField } from "./errors.ts";
import { eachRecordInSteps, valueBounds } from "./records.ts";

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
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Checks that each record's value is one JSON value in UTF-8.
 * @param payload Must have passed `checkRecords`.
 * @param field The request's field with the payload, for errors.
 * @throws {TailraceError} `invalid_field`
 */
export function* checkJsonValues(payload: Uint8Array, field: string): Steps<void> {
  let record = 0;
  yield* eachRecordInSteps(payload, (start, end) => {
    const value = valueBounds(payload, start, end);
    if (!isJson(payload, value.start, value.end)) {
      const fault = jsonFault(payload.subarray(value.start, value.end));
      const path = field.endsWith("records") ? `${field}[${record}]` : field;
      const why = `the stream accepts only JSON, and the value of record ${record} ${fault}`;
      const whyWithoutView = `the stream doesn't accept the value of record ${record}`;
      throw invalidField(path, why, "Send one JSON value in each record, in UTF-8").withFacts({ whyWithoutView });
    }
    record++;
  });
}

/** Completes "the value ...", for an invalid value. */
function jsonFault(value: Uint8Array): string {
  if (!isUtf8(value, 0, value.length)) return "is not UTF-8";
  const text = utf8.decode(value);
  if (text.startsWith("\uFEFF")) return "begins with a byte order mark";
  if (text.trim() === "") return "is empty";
  const error = findJsonSyntaxError(text);
  return error ? `lacks ${error.expected} at line ${error.line}, column ${error.column}` : "can't be parsed";
}
