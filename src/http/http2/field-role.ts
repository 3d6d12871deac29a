/**
 * The meaning of header fields, checked as RFC 9113 requires (sections 8.2 and 8.3), except that whitespace around
 * values is accepted.
 * @module
 */
import type { HeaderField } from "./header-table.ts";

/** The meaning of a field. It is stored in the `HeaderField`, so most fields are checked once for each connection. */
export const Role = {
  unchecked: 0,
  malformed: 1,
  regular: 2,
  contentLength: 3,
  method: 4,
  scheme: 5,
  authority: 6,
  path: 7,
  status: 8,
} as const;

/** Whether these fields are valid as trailers. */
export function areTrailers(fields: readonly HeaderField[]): boolean {
  return fields.every((field) => roleOf(field) === Role.regular);
}

/** The meaning of a field. Determined only once for each field in a table. */
export function roleOf(field: HeaderField): number {
  if (field.role === Role.unchecked) {
    if (!field.name.startsWith(":")) field.value = withoutBlanks(field.value);
    field.role = findRole(field.name, field.value);
  }
  return field.role;
}

/**
 * Trims spaces and tabs around a value, as HTTP/1.1 does. RFC 9113 forbids them, but curl sends values unchanged, such
 * as `authorization: Bearer ` followed by an empty variable. A stream error wouldn't tell the curl user what is wrong.
 */
function withoutBlanks(value: string): string {
  let start = 0;
  let end = value.length;
  while (start < end && isBlank(value[start])) start++;
  while (start < end && isBlank(value[end - 1])) end--;
  return value.slice(start, end);
}

function isBlank(character: string | undefined): boolean {
  return character === " " || character === "\t";
}

function findRole(name: string, value: string): number {
  switch (name) {
    case ":method":
      return /^[!#$%&'*+\-.^_`|~\w]+$/.test(value) ? Role.method : Role.malformed;
    case ":scheme":
      return /^[a-z][a-z\d+\-.]*$/i.test(value) ? Role.scheme : Role.malformed;
    case ":authority":
      return /^[!-?A-~]*$/.test(value) ? Role.authority : Role.malformed;
    case ":path":
      return /^(?:\/[!-~\x80-\xff]*|\*)$/.test(value) ? Role.path : Role.malformed;
    case ":status":
      return /^[1-9]\d\d$/.test(value) ? Role.status : Role.malformed;
    case "content-length":
      return /^\d{1,15}$/.test(value) ? Role.contentLength : Role.malformed;
    case "te":
      return value === "trailers" ? Role.regular : Role.malformed;
    // These headers are specific to HTTP/1.1 connections.
    case "connection":
    case "proxy-connection":
    case "keep-alive":
    case "transfer-encoding":
    case "upgrade":
      return Role.malformed;
    default:
      return /^[!#$%&'*+\-.^_`|~\da-z]+$/.test(name) && !/[\0\r\n]/.test(value) ? Role.regular : Role.malformed;
  }
}
