/**
 * The format of the access tokens that the cluster issues: `tailrace_ID_SECRETCHECKSUM`, all hexadecimal.
 * - Secret scanners find them by `tailrace_[0-9a-f]{16}_[0-9a-f]{48}`.
 * - The checksum covers everything before it. It allows a mistyped token to be rejected without a lookup, but adds no
 *   security.
 * @module
 */
import { hash, timingSafeEqual } from "node:crypto";
import { crc32 } from "node:zlib";
import { hex } from "../base/units.ts";
import type { Random } from "../host/random.ts";
import { TokenError } from "./token-error.ts";

/** Distinguishes access tokens from JWTs, which start with a JSON object in base64url. */
const prefix = "tailrace_";
const idBytes = 8;
const secretBytes = 20;
const form = /^(tailrace_([0-9a-f]{16})_([0-9a-f]{40}))([0-9a-f]{8})$/;

export interface NewAccessToken {
  readonly id: string;
  /** The whole token. It is shown to the user only once. */
  readonly text: string;
  readonly secretHash: Uint8Array;
}

export interface AccessToken {
  readonly id: string;
  readonly secret: string;
}

export function createAccessToken(random: Random): NewAccessToken {
  const id = hex(random.bytes(idBytes));
  const secret = hex(random.bytes(secretBytes));
  const checked = `${prefix}${id}_${secret}`;
  return { id, text: checked + checksumOf(checked), secretHash: hashOf(secret) };
}

export function isAccessToken(token: string): boolean {
  return token.startsWith(prefix);
}

/**
 * Extracts the id from a token, even a partial one, that was pasted where an id belongs. Other text is returned
 * unchanged.
 */
export function accessTokenId(text: string): string {
  return /^(?:[a-z]*_)?([0-9a-f]{16})(?:_|$)/.exec(text)?.[1] ?? text;
}

/** @throws {TokenError} if the token is incomplete or mistyped. */
export function parseAccessToken(token: string): AccessToken {
  const [, checked = "", id = "", secret = "", checksum] = form.exec(token) ?? [];
  if (checksum === undefined || checksum !== checksumOf(checked)) {
    throw new TokenError("malformed", "the access token is incomplete or mistyped", "Copy the whole token again");
  }
  return { id, secret };
}

/** Whether a token's secret matches a hash. The comparison takes constant time. */
export function hasSecret({ secret }: AccessToken, secretHash: Uint8Array): boolean {
  const presented = hashOf(secret);
  return presented.length === secretHash.length && timingSafeEqual(presented, secretHash);
}

function hashOf(secret: string): Uint8Array {
  return hash("sha256", secret, "buffer");
}

function checksumOf(text: string): string {
  return crc32(text).toString(16).padStart(8, "0");
}
