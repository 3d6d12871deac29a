/**
 * A subscription's URL, and the head of a request to it. Errors quote no part of the URL, which may be a secret.
 * @module
 */
import { HintedError } from "../../base/hinted-error.ts";
import { version } from "../../base/version.ts";
import { isHeaderName, isHeaderValue } from "./headers.ts";

export interface EndpointUrl {
  readonly url: URL;
  /** A name, or an IP address without brackets. The URL parser has normalized spellings such as `0x7f.1`. */
  readonly host: string;
  readonly port: number;
  readonly isTls: boolean;
}

/** The node never sends this request. The message continues a sentence. */
export class ForbiddenRequestError extends HintedError {
  override readonly name = "ForbiddenRequestError";
}

const urlMaxCharacters = 8 << 10;
const urlHint = "Give a URL such as https://example.com/hook";

/** @throws {ForbiddenRequestError} */
export function readEndpoint(text: string): EndpointUrl {
  if (text.length > urlMaxCharacters) {
    throw new ForbiddenRequestError(
      `the URL is longer than the limit of ${urlMaxCharacters} characters`,
      "Use a shorter URL",
    );
  }
  if (!/^\s*https?:\/\//i.test(text))
    throw new ForbiddenRequestError("the URL must begin with https:// or http://", urlHint);
  if (!URL.canParse(text)) throw new ForbiddenRequestError("the URL has an invalid host or port", urlHint);
  const url = new URL(text);
  if (url.port === "0")
    throw new ForbiddenRequestError("the URL has port 0", "Give the port on which the endpoint listens");
  const isTls = url.protocol === "https:";
  return { url, host: hostOf(url), port: Number(url.port || (isTls ? 443 : 80)), isTls };
}

export function hostOf({ hostname }: URL): string {
  return hostname.startsWith("[") ? hostname.slice(1, -1) : hostname;
}

/**
 * The request line and the headers. A user and password in the URL become an `authorization` header, unless `headers`
 * has one.
 * @throws {ForbiddenRequestError}
 */
export function requestHead(
  { url }: EndpointUrl,
  headers: Readonly<Record<string, string>>,
  bodyBytes: number,
): string {
  let head = `POST ${url.pathname}${url.search} HTTP/1.1\r\nhost: ${url.host}\r\ncontent-length: ${bodyBytes}\r\n`;
  const names = new Set<string>();
  for (const [name, value] of Object.entries(headers)) {
    if (!isHeaderName(name) || !isHeaderValue(value)) {
      throw new ForbiddenRequestError("a header is invalid", "Set the subscription's headers again");
    }
    names.add(name.toLowerCase());
    head += `${name}: ${value}\r\n`;
  }
  // Common firewall rules reject requests without a user agent.
  if (!names.has("user-agent")) head += `user-agent: tailrace/${version}\r\n`;
  if ((url.username !== "" || url.password !== "") && !names.has("authorization")) {
    head += `authorization: Basic ${btoa(percentDecoded(`${url.username}:${url.password}`))}\r\n`;
  }
  return `${head}\r\n`;
}

/** Returns one character for each byte. Unlike `decodeURIComponent`, it accepts a lone `%`. */
function percentDecoded(text: string): string {
  return text.replace(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
}
