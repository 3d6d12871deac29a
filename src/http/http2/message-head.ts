/**
 * A request's header fields, checked as RFC 9113 requires (sections 8.2 and 8.3).
 * @module
 */
import { Role, roleOf } from "./field-role.ts";
import type { HeaderField } from "./header-table.ts";

/** The head of a request. */
export class RequestHead {
  readonly method: string;
  /** The path, including the query string. Empty only for CONNECT. */
  readonly path: string;
  readonly scheme: string;
  readonly authority: string | undefined;
  /** The value of `content-length`, if present. */
  readonly contentLength: number | undefined;
  readonly #fields: readonly HeaderField[];
  readonly #pseudoCount: number;

  constructor(
    fields: readonly HeaderField[],
    pseudoCount: number,
    method: string,
    path: string,
    scheme: string,
    authority: string | undefined,
    contentLength: number | undefined,
  ) {
    this.#fields = fields;
    this.#pseudoCount = pseudoCount;
    this.method = method;
    this.path = path;
    this.scheme = scheme;
    this.authority = authority;
    this.contentLength = contentLength;
  }

  /** The fields in order, without pseudo-headers. */
  get fields(): readonly HeaderField[] {
    return this.#fields.slice(this.#pseudoCount);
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
  let pseudoCount = 0;
  let isPseudoAllowed = true;
  for (const field of fields) {
    const role = roleOf(field);
    if (role < Role.method) isPseudoAllowed = false;
    else if (isPseudoAllowed) pseudoCount++;
    else return undefined;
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
  const isConnect = method === "CONNECT";
  if (isConnect ? authority === undefined : scheme === undefined || path === undefined) return undefined;
  if (isConnect && (scheme !== undefined || path !== undefined)) return undefined;
  const length = contentLength === undefined ? undefined : Number(contentLength);
  return new RequestHead(fields, pseudoCount, method, path ?? "", scheme ?? "", authority, length);
}
