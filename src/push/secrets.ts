/**
 * Signing secrets, in the form that Standard Webhooks specifies: `whsec_`, then the bytes in Base64.
 * @module
 */
import type { Random } from "../host/random.ts";
import { invalidField } from "../model/errors.ts";

const prefix = "whsec_";
const secretMinBytes = 24;
const secretMaxBytes = 64;
const newSecretBytes = 32;

export function newSecret(random: Random): Uint8Array {
  return random.bytes(newSecretBytes);
}

export function formatSecret(bytes: Uint8Array): string {
  return `${prefix}${Buffer.from(bytes).toString("base64")}`;
}

/** @throws {TailraceError} `invalid_field`, which doesn't quote the text. */
export function parseSecret(text: string): Uint8Array {
  if (!text.startsWith(prefix)) throw invalidSecret(`it doesn't start with ${prefix}`);
  const bytes = new Uint8Array(Buffer.from(text.slice(prefix.length), "base64"));
  // `Buffer` skips invalid characters, and accepts forms that the libraries of receivers reject.
  if (formatSecret(bytes) !== text) throw invalidSecret(`the text after ${prefix} is not standard Base64 with padding`);
  if (bytes.length < secretMinBytes || bytes.length > secretMaxBytes) {
    throw invalidSecret(`it has ${bytes.length} bytes, and must have ${secretMinBytes} to ${secretMaxBytes}`);
  }
  return bytes;
}

function invalidSecret(why: string): Error {
  const hint = `Leave it out to get a generated secret, or make one with: echo "${prefix}$(openssl rand -base64 32)"`;
  return invalidField("secret", why, hint);
}
