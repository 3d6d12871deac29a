/**
 * HPACK's static and dynamic tables: the fields that a header block can refer to by index (RFC 7541, section 2.3).
 * @module
 */

/**
 * A field of a request or response. While a field is in a table, every reference to it returns the same object, so its
 * `role` is determined only once.
 */
export class HeaderField {
  readonly name: string;
  /** The value as it was sent. Surrounding whitespace is trimmed when the role is determined. */
  value: string;
  /**
   * HPACK's size of the untrimmed field. It counts toward the table size and the size limit of a request's headers.
   */
  readonly bytes: number;
  /** The meaning of the field; see `message-head.ts`. */
  role = 0;

  constructor(name: string, value: string) {
    this.name = name;
    this.value = value;
    this.bytes = name.length + value.length + 32;
  }
}

/** The static table, with the indexes 1 to 61 (RFC 7541, appendix A). */
export const staticFields: readonly HeaderField[] = `
:authority
:method: GET
:method: POST
:path: /
:path: /index.html
:scheme: http
:scheme: https
:status: 200
:status: 204
:status: 206
:status: 304
:status: 400
:status: 404
:status: 500
accept-charset
accept-encoding: gzip, deflate
accept-language
accept-ranges
accept
access-control-allow-origin
age
allow
authorization
cache-control
content-disposition
content-encoding
content-language
content-length
content-location
content-range
content-type
cookie
date
etag
expect
expires
from
host
if-match
if-modified-since
if-none-match
if-range
if-unmodified-since
last-modified
link
location
max-forwards
proxy-authenticate
proxy-authorization
range
referer
refresh
retry-after
server
set-cookie
strict-transport-security
transfer-encoding
user-agent
vary
via
www-authenticate
`
  .trim()
  .split("\n")
  .map((line) => {
    const [name = "", value = ""] = line.split(": ");
    return new HeaderField(name, value);
  });

/** The dynamic table: the newest fields that the other side has added, as many as fit. */
export class HeaderTable {
  /** From the oldest to the newest. */
  readonly #fields: HeaderField[] = [];
  #bytes = 0;
  #maxBytes: number;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Size of the dynamic table. */
  get bytes(): number {
    return this.#bytes;
  }

  /** A field of either table, by its 1-based index. */
  get(index: number): HeaderField | undefined {
    if (index <= staticFields.length) return staticFields[index - 1];
    return this.#fields[this.#fields.length - (index - staticFields.length)];
  }

  /** A field larger than the table empties it, as the RFC requires. */
  add(field: HeaderField): void {
    this.#evictFor(field.bytes);
    if (field.bytes > this.#maxBytes) return;
    this.#fields.push(field);
    this.#bytes += field.bytes;
  }

  resize(maxBytes: number): void {
    this.#maxBytes = maxBytes;
    this.#evictFor(0);
  }

  #evictFor(bytes: number): void {
    while (this.#bytes + bytes > this.#maxBytes) {
      const oldest = this.#fields.shift();
      if (oldest === undefined) return;
      this.#bytes -= oldest.bytes;
    }
  }
}
