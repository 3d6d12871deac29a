/**
 * The keys of a key set (JWKS, RFC 7517) that can check signatures.
 * @module
 */
import { type CryptoKey, calculateJwkThumbprint, importJWK, type JWK } from "jose";

/**
 * An asymmetric signature algorithm. HMAC is excluded: otherwise an attacker could sign a token with the text of a
 * public key as the secret, and the token would be accepted.
 */
export type JwtAlgorithm = keyof typeof keyTypes;

/** The type of key that each algorithm needs. */
const keyTypes = {
  RS256: { kty: "RSA" },
  RS384: { kty: "RSA" },
  RS512: { kty: "RSA" },
  PS256: { kty: "RSA" },
  PS384: { kty: "RSA" },
  PS512: { kty: "RSA" },
  ES256: { kty: "EC", crv: "P-256" },
  ES384: { kty: "EC", crv: "P-384" },
  ES512: { kty: "EC", crv: "P-521" },
  EdDSA: { kty: "OKP", crv: "Ed25519" },
  Ed25519: { kty: "OKP", crv: "Ed25519" },
} as const;

export const jwtAlgorithms = Object.keys(keyTypes) as readonly JwtAlgorithm[];

export const keySetMaxKeys = 100;
/** Shorter RSA keys can be broken (RFC 7518). */
const rsaMinBits = 2048;

export interface VerificationKey {
  /** The `kid` of the key. */
  readonly id: string | undefined;
  /** Identifies the key itself, because an issuer may reuse a `kid`. See `TokenCreator.signers` in storage.proto. */
  readonly fingerprint: string;
  /**
   * The imported key, once for each algorithm that is permitted by the key's type, its `alg` field and the allow-list.
   */
  readonly byAlgorithm: ReadonlyMap<string, CryptoKey>;
}

export interface VerificationKeys {
  readonly keys: readonly VerificationKey[];
  /** Unusable keys of the set, each with the reason. */
  readonly ignored: readonly string[];
  /** Whether any of the ignored keys is a private key. */
  readonly hasPrivateKeys: boolean;
}

/**
 * Imports the keys of a set. Unusable keys are ignored, as RFC 7517 requires: a set may also contain encryption keys.
 * @throws {Error} if the text is not a key set, or has more than `keySetMaxKeys` keys.
 */
export async function parseKeySet(text: string, allowed: readonly JwtAlgorithm[]): Promise<VerificationKeys> {
  const members = membersOf(text);
  if (members.length > keySetMaxKeys) {
    throw new Error(`it has ${members.length} keys, more than the limit key_set_max_keys of ${keySetMaxKeys}`);
  }
  const keys: VerificationKey[] = [];
  const ignored: string[] = [];
  for (const [index, member] of members.entries()) {
    const key = await importKey(member, allowed);
    if (typeof key === "string") ignored.push(`key ${index + 1} of ${members.length}: ${key}`);
    else keys.push(key);
  }
  return { keys, ignored, hasPrivateKeys: members.some(isPrivate) };
}

function membersOf(text: string): readonly unknown[] {
  let set: unknown;
  try {
    // Some libraries write absent fields as null.
    set = JSON.parse(text, (_, value) => value ?? undefined);
  } catch {
    throw new Error("it is not JSON");
  }
  if (typeof set !== "object" || set === null || !("keys" in set) || !Array.isArray(set.keys)) {
    throw new Error('it is not a key set: expected a JSON object with a list "keys"');
  }
  return set.keys;
}

function isPrivate(member: unknown): boolean {
  return typeof member === "object" && member !== null && ("d" in member || "priv" in member);
}

/** Returns the key, or the reason for ignoring it. */
async function importKey(member: unknown, allowed: readonly JwtAlgorithm[]): Promise<VerificationKey | string> {
  if (typeof member !== "object" || member === null) return "it is not an object";
  const jwk: JWK = member;
  if (jwk.kid !== undefined && typeof jwk.kid !== "string") return 'its "kid" is not a string';
  if (isPrivate(jwk)) return "it is a private key, so anyone who reads the set can sign tokens. Replace it";
  if (jwk.use !== undefined && jwk.use !== "sig") return "it is not for signatures";
  if (jwk.key_ops !== undefined && !(Array.isArray(jwk.key_ops) && jwk.key_ops.includes("verify"))) {
    return "it is not for checking signatures";
  }
  const algorithms = allowed.filter((algorithm) => fits(jwk, algorithm));
  if (algorithms.length === 0) return "no allowed algorithm fits its type";
  const byAlgorithm = new Map<string, CryptoKey>();
  for (const algorithm of algorithms) {
    const key = await importJWK({ ...jwk, alg: algorithm }, algorithm).catch(() => undefined);
    if (key === undefined || key instanceof Uint8Array) return "it is malformed";
    if (bitsOf(key) < rsaMinBits) return `it is an RSA key of less than ${rsaMinBits} bits`;
    byAlgorithm.set(algorithm, key);
  }
  const thumbprint = await calculateJwkThumbprint(jwk).catch(() => undefined);
  if (thumbprint === undefined) return "it is malformed";
  return { id: jwk.kid, fingerprint: thumbprint.slice(0, 22), byAlgorithm };
}

function fits(jwk: JWK, algorithm: JwtAlgorithm): boolean {
  const type: { readonly kty: string; readonly crv?: string } = keyTypes[algorithm];
  return (
    jwk.kty === type.kty &&
    (type.crv === undefined || jwk.crv === type.crv) &&
    (jwk.alg === undefined || jwk.alg === algorithm)
  );
}

/** The length of an RSA key. Infinity for other types, whose length is fixed. */
function bitsOf({ algorithm }: CryptoKey): number {
  return "modulusLength" in algorithm && typeof algorithm.modulusLength === "number"
    ? algorithm.modulusLength
    : Number.POSITIVE_INFINITY;
}
