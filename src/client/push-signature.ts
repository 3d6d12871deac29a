/**
 * Verifies a request as Standard Webhooks specifies, with WebCrypto alone.
 * @module
 */

import { bareValue } from "../base/credential-text.ts";
import { readBody } from "./common/request-body.ts";

/** A signing secret, or several of which any one may match. Undefined stands for a variable that is not set. */
export type PushSecrets = string | undefined | readonly (string | undefined)[];

export interface SignatureOptions {
  /** The subscription's signing secret, `whsec_…`. Give a list for several subscriptions. */
  readonly secret: PushSecrets;
  /** How far the request's time may be from this machine's clock. Default: 5 minutes. */
  readonly toleranceMs?: number | undefined;
  /** A larger body is rejected before it is read completely. Default: 32 MiB, which is more than a node sends. */
  readonly bodyMaxBytes?: number | undefined;
}

/** A request was rejected, because it is not an authentic and recent push. */
export class PushError extends Error {
  override readonly name = "PushError";
  /** The status to answer with: 401 for a wrong signature or time, 413 for a large body, 400 for another kind of body. */
  readonly status: 400 | 401 | 413;

  constructor(status: 400 | 401 | 413, why: string) {
    super(`Cannot accept the push: ${why}`);
    this.status = status;
  }
}

const secretMinBytes = 24;
const hmac = { name: "HMAC", hash: "SHA-256" };

/** Reads the body, and resolves with it if the request is authentic. */
export async function verifiedBody(request: Request, options: SignatureOptions): Promise<Uint8Array> {
  const { toleranceMs = 5 * 60_000, bodyMaxBytes = 32 << 20 } = options;
  const secrets = secretsOf(options.secret);
  if (typeof request?.headers?.get !== "function") {
    throw new TypeError("Cannot verify the push: the request is not a Request of the Fetch API");
  }
  if (request.bodyUsed || request.body?.locked) {
    throw new TypeError("Cannot verify the push: its body was already read. Verify first, or read request.clone()");
  }
  const id = headerOf(request, "webhook-id");
  const timestamp = headerOf(request, "webhook-timestamp");
  const signatures = headerOf(request, "webhook-signature").split(" ");
  if (!/^\d+$/.test(timestamp) || !(Math.abs(Date.now() - Number(timestamp) * 1_000) <= toleranceMs)) {
    throw new PushError(401, `webhook-timestamp is not within toleranceMs (${toleranceMs}) of now. Check the clocks`);
  }
  const head = new TextEncoder().encode(`${id}.${timestamp}.`);
  const signed = await readBody(request, (bytes) => bytes <= bodyMaxBytes, head);
  if (signed === undefined) throw new PushError(413, `its body is over bodyMaxBytes (${bodyMaxBytes})`);
  for (const secret of secrets) {
    // `subtle.verify` would hash the body once for each signature, and the sender chooses how many there are.
    const key = await crypto.subtle.importKey("raw", secret, hmac, false, ["sign"]);
    const digest = new Uint8Array(await crypto.subtle.sign(hmac, key, signed));
    const expected = `v1,${btoa(String.fromCharCode(...digest))}`;
    if (signatures.some((signature) => equalInConstantTime(signature, expected))) return signed.subarray(head.length);
  }
  throw new PushError(401, "no signature matches. Check the secret, and that nothing changes the body on its way");
}

function secretsOf(given: PushSecrets): Uint8Array<ArrayBuffer>[] {
  const texts = [given].flat().filter(Boolean);
  if (texts.length === 0) {
    throw new TypeError("Cannot verify the push: the secret is not set. Pass the one that tailrace push set printed");
  }
  return texts.map((text) => {
    const [, base64 = ""] =
      /^whsec_((?:[A-Za-z\d+/]{4})*(?:[A-Za-z\d+/]{2}==|[A-Za-z\d+/]{3}=)?)$/.exec(bareValue(`${text}`)) ?? [];
    const bytes = fromBase64(base64);
    if (bytes.length >= secretMinBytes) return bytes;
    throw new TypeError(
      `Cannot verify the push: a secret must be whsec_, then ${secretMinBytes} or more bytes in Base64`,
    );
  });
}

function headerOf(request: Request, name: string): string {
  const value = request.headers.get(name);
  if (!value) throw new PushError(401, `it has no ${name} header`);
  return value;
}

function equalInConstantTime(given: string, expected: string): boolean {
  let difference = given.length ^ expected.length;
  for (let at = 0; at < expected.length; at++) difference |= given.charCodeAt(at) ^ expected.charCodeAt(at);
  return difference === 0;
}

export function fromBase64(base64: string): Uint8Array<ArrayBuffer> {
  const characters = atob(base64);
  const bytes = new Uint8Array(characters.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = characters.charCodeAt(at);
  return bytes;
}
