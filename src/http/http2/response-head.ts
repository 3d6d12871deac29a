/**
 * A response's header fields, checked as RFC 9113 requires (sections 8.2 and 8.3).
 * @module
 */
import { Role, roleOf } from "./field-role.ts";
import type { HeaderField } from "./header-table.ts";

/** The head of a response. */
export interface ResponseHead {
  readonly status: number;
  /** The value of `content-length`, if present. */
  readonly contentLength: number | undefined;
  /** All fields except `:status`. */
  readonly fields: readonly HeaderField[];
}

/** Returns undefined if the response is malformed. */
export function responseHead([first, ...fields]: readonly HeaderField[]): ResponseHead | undefined {
  if (first === undefined || roleOf(first) !== Role.status) return undefined;
  let contentLength: string | undefined;
  for (const field of fields) {
    const role = roleOf(field);
    if (role === Role.regular) continue;
    if (role !== Role.contentLength) return undefined;
    if (contentLength !== undefined && contentLength !== field.value) return undefined;
    contentLength = field.value;
  }
  const length = contentLength === undefined ? undefined : Number(contentLength);
  return { status: Number(first.value), contentLength: length, fields };
}
