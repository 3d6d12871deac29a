/**
 * The rules for the headers that a subscription adds to its requests. Errors quote no value, because values are secrets.
 * @module
 */
import { invalidField } from "../../model/errors.ts";

const headersMax = 32;
const headersMaxBytes = 8 << 10;

/** The headers that describe the sender, the connection or the body, or that a proxy consumes. */
const reserved = new Set([
  ...["host", "content-type", "content-length", "content-encoding", "transfer-encoding", "trailer", "te", "expect"],
  ...["connection", "keep-alive", "upgrade", "http2-settings", "user-agent"],
  ...["proxy-connection", "proxy-authorization", "proxy-authenticate"],
]);

/** @throws {TailraceError} `invalid_field` */
export function checkHeaders(headers: readonly { readonly name: string; readonly value: string }[]): void {
  if (headers.length > headersMax) {
    throw invalid(`there are ${headers.length} headers, and the limit is ${headersMax}`, "Send fewer headers");
  }
  const bytes = headers.reduce((sum, { name, value }) => sum + name.length + value.length, 0);
  if (bytes > headersMaxBytes) {
    throw invalid(`they have ${bytes} bytes, and the limit is ${headersMaxBytes}`, "Send shorter headers");
  }
  const seen = new Set<string>();
  for (const [index, { name, value }] of headers.entries()) {
    // An invalid name isn't quoted: it may be a whole header, with its value.
    if (!isHeaderName(name)) {
      throw invalid(`header ${index + 1} has an invalid name`, "Use letters, digits and hyphens, such as X-Api-Key");
    }
    const lower = name.toLowerCase();
    if (reserved.has(lower) || /^(webhook|tailrace)-/.test(lower)) {
      throw invalid(`the header "${name}" is reserved for the node`, "Remove it");
    }
    if (seen.has(lower)) throw invalid(`the header "${name}" is given twice`, "Join its values with a comma");
    seen.add(lower);
    if (!isHeaderValue(value)) {
      throw invalid(`the value of "${name}" is not printable ASCII`, "Remove line breaks, and encode other characters");
    }
  }
}

export function isHeaderName(text: string): boolean {
  return /^[\w!#$%&'*+.^`|~-]+$/.test(text);
}

export function isHeaderValue(text: string): boolean {
  return /^[ -~]*$/.test(text);
}

function invalid(why: string, todo: string): Error {
  return invalidField("headers", why, todo);
}
