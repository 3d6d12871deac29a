/**
 * Checks the header fields of requests and responses as RFC 9113 requires (sections 8.2 and 8.3), except that
 * whitespace around values is accepted.
 * @module
 */
import type { HeaderField } from "./header-table.ts";

/** The meaning of a field. It is cached in the `HeaderField`, so most fields are checked only once per connection. */
const Role = {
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

/** The head of a request. */
export class RequestHead {
  readonly method: string;
  /** The path, including the query string. Empty only for CONNECT. */
  readonly path: string;
  readonly authority: string | undefined;
  /** The value of `content-length`, if present. */
  readonly contentLength: number | undefined;
  readonly #fields: readonly HeaderField[];

  constructor(
    fields: readonly HeaderField[],
    method: string,
    path: string,
    authority: string | undefined,
    contentLength: number | undefined,
  ) {
    this.#fields = fields;
    this.method = method;
    this.path = path;
    this.authority = authority;
    this.contentLength = contentLength;
  }

  /** The fields in order, without pseudo-headers. */
  get fields(): readonly HeaderField[] {
    return this.#fields.filter(({ name }) => !name.startsWith(":"));
  }

  /** The size of all names and values. */
  get bytes(): number {
    let bytes = 0;
    for (const { name, value } of this.#fields) bytes += name.length + value.length;
    return bytes;
  }

  /** The value of a field, by its name in lower case. Several values are joined. */
  header(name: string): string | undefined {
    let found: string | undefined;
    for (const field of this.#fields) {
      if (field.name !== name) continue;
      found = found === undefined ? field.value : found + (name === "cookie" ? "; " : ", ") + field.value;
    }
    return found;
  }
}

/** Returns undefined if the request is malformed. */
export function requestHead(fields: readonly HeaderField[]): RequestHead | undefined {
  let method: string | undefined;
  let scheme: string | undefined;
  let authority: string | undefined;
  let path: string | undefined;
  let contentLength: string | undefined;
  let isPseudoAllowed = true;
  for (const field of fields) {
    const role = roleOf(field);
    if (role < Role.method) isPseudoAllowed = false;
    else if (!isPseudoAllowed) return undefined;
    switch (role) {
      case Role.regular:
        break;
      case Role.method:
        if (method !== undefined) return undefined;
        method = field.value;
        break;
      case Role.scheme:
        if (scheme !== undefined) return undefined;
        scheme = field.value;
        break;
      case Role.authority:
        if (authority !== undefined) return undefined;
        authority = field.value;
        break;
      case Role.path:
        if (path !== undefined) return undefined;
        path = field.value;
        break;
      case Role.contentLength:
        if (contentLength !== undefined && contentLength !== field.value) return undefined;
        contentLength = field.value;
        break;
      default:
        return undefined;
    }
  }
  if (method === undefined) return undefined;
  if (method === "CONNECT") {
    if (authority === undefined || scheme !== undefined || path !== undefined) return undefined;
  } else if (scheme === undefined || path === undefined) return undefined;
  const length = contentLength === undefined ? undefined : Number(contentLength);
  return new RequestHead(fields, method, path ?? "", authority, length);
}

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

/** Whether these fields are valid as trailers. */
export function areTrailers(fields: readonly HeaderField[]): boolean {
  return fields.every((field) => roleOf(field) === Role.regular);
}

/** Returns a field's `Role`, and caches it in the field. */
export function roleOf(field: HeaderField): number {
  if (field.role === Role.unchecked) {
    if (!field.name.startsWith(":")) field.value = withoutBlanks(field.value);
    field.role = findRole(field.name, field.value);
  }
  return field.role;
}

/**
 * Trims spaces and tabs around a value, as HTTP/1.1 does. RFC 9113 forbids them, but curl doesn't trim them. For
 * example, `authorization: Bearer $TOKEN` ends in a space if the variable is empty. A stream error wouldn't tell the
 * curl user what is wrong.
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
