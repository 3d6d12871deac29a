/**
 * Verifies JWTs from an issuer outside the cluster.
 * - The key must be in the key set of the token's issuer, and the algorithm must be on the allow-list and fit that key. A token's
 *   header can only choose among these: keys and URLs in the header (`jwk`, `jku`, `x5u`) are never read.
 * - Verifying a signature takes 0.1 to 5 ms, so verified tokens are cached until they expire or the keys change.
 * @module
 */
import { hash } from "node:crypto";
import type { LookupFunction } from "node:net";
import { decodeJwt, decodeProtectedHeader, errors, type JWTPayload, jwtVerify } from "jose";
import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { Clock } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { streamNameMaxBytes } from "../model/stream-name.ts";
import { KeySet, type KeySetStatus, unavailable } from "./key-set.ts";
import { fileSource, parseKeySetUrl, urlSource } from "./key-set-source.ts";
import { parseScope, type Scope, scopeClaim } from "./scope.ts";
import { type Subject, subjectBytes } from "./subject.ts";
import { TokenError } from "./token-error.ts";
import type { NamedClaims } from "./user-rules.ts";
import { type JwtAlgorithm, jwtAlgorithms, type VerificationKeys } from "./verification-keys.ts";

/** Matches the HTTP servers of Node.js, which accept 16 KiB of headers in total. */
export const tokenMaxLength = 16 << 10;
/** Size of the cache of verified tokens. Eviction keeps at least the most recently used half. */
const cacheMaxBytes = 8 << 20;
const subjectMaxLength = 1_024;
const rolesMax = 256;
/** The clock tolerance is capped because it extends the lifetime of every token. */
const clockToleranceMaxMs = 600_000;
/** Maximum number of keys to try when a token has no key id, or when several keys share its key id. */
const triedKeysMax = 4;
const noClaims: NamedClaims = new Map();
const fewerClaims = "Configure the issuer to put fewer roles or claims into its tokens";

/** A key set, and the issuers that it signs for. */
export interface IssuerKeys {
  /** The key set (JWKS). A URL must be https, or http on this machine. */
  readonly keySet: { readonly file: string } | { readonly url: string };
  /** Accepted values of the claim `iss`. Each key of the set can sign for all of them, so they must be one party. */
  readonly issuers: readonly string[];
}

export interface JwtSettings extends IssuerKeys {
  /** Further issuers, with key sets of their own. */
  readonly otherIssuers?: readonly IssuerKeys[];
  /** The issuers whose subjects get the smaller limits of users, such as `userCallsMax`. */
  readonly userIssuers?: readonly string[];
  /** Accepted audiences; a token needs one of them. */
  readonly audiences: readonly string[];
  /** Names of the claims that may hold the audience. Only the first one that a token has counts. Defaults to `aud`. */
  readonly audienceClaims?: readonly string[];
  /**
   * Name of the claim that holds the subject's roles, as a list or a space-separated string. Dots select nested fields,
   * as in `realm_access.roles`, unless a top-level claim has that exact name. If this setting is absent, tokens carry
   * no roles.
   */
  readonly rolesClaim?: string;
  /** Accepted signature algorithms. Defaults to all of `jwtAlgorithms`. */
  readonly algorithms?: readonly JwtAlgorithm[];
  /** How far the issuer's clock may be off. Defaults to one minute, and may be at most ten minutes. */
  readonly clockToleranceMs?: number;
}

export interface JwtDependencies {
  readonly clock: Clock;
  /** Resolves the key server's name. Use `lookupToConnect`, which doesn't block the threads that write files. */
  readonly lookup: LookupFunction;
}

export interface VerifiedToken {
  /** The subject's name has the form `jwt:ISSUER:SUB`. */
  readonly subject: Subject;
  /** The wall-clock time from which the token is rejected. It includes the clock tolerance. */
  readonly expiresAtMicros: number;
  /** The token's `exp` claim, without the clock tolerance. */
  readonly statedExpiryMicros: number;
}

/** A verified token, and the version of its issuer's key set that verified it. */
interface Cached {
  readonly verified: VerifiedToken;
  readonly keySet: KeySet;
  readonly keys: VerificationKeys;
  /** The claims that the subject was given. */
  readonly named: NamedClaims;
}

export class JwtVerifier {
  readonly #algorithms: readonly string[];
  readonly #audiences: readonly string[];
  readonly #audienceClaims: readonly string[];
  readonly #clockToleranceS: number;
  readonly #rolesClaim: string | undefined;
  readonly #userPrefixes: readonly string[];
  readonly #clock: Clock;
  readonly #keySets: readonly { readonly keySet: KeySet; readonly issuers: readonly string[] }[];
  /** Keyed by hash, so that no token stays in memory. */
  readonly #cache = new RecentValues<Cached>(cacheMaxBytes, undefined, ({ verified }) =>
    subjectBytes(verified.subject),
  );
  /** Caches `#keySetOf`, because open calls are checked again and again. */
  readonly #bySubject = new WeakMap<Subject, KeySet>();
  readonly #listeners = new Set<() => void>();

  /**
   * Starts reading the key sets. The caller must call `close`.
   * @throws {RangeError} if a setting is invalid. An unreadable key set doesn't throw: see `keySetStatuses`.
   */
  constructor(settings: JwtSettings, { clock, lookup }: JwtDependencies) {
    checkSettings(settings);
    const { algorithms = jwtAlgorithms, clockToleranceMs = clockToleranceMicros / 1000 } = settings;
    // Check all URLs before the first read starts.
    const sources = issuerKeysOf(settings).map(({ keySet, issuers }) => {
      const source = "url" in keySet ? urlSource(parseKeySetUrl(keySet.url), lookup) : fileSource(keySet.file);
      return { source, issuers: [...issuers] };
    });
    this.#algorithms = [...algorithms];
    this.#clockToleranceS = clockToleranceMs / 1000;
    this.#audiences = [...settings.audiences];
    this.#audienceClaims = [...(settings.audienceClaims ?? ["aud"])];
    this.#rolesClaim = settings.rolesClaim;
    this.#userPrefixes = (settings.userIssuers ?? []).map((issuer) => `jwt:${issuer}:`);
    this.#clock = clock;
    const changed = () => {
      for (const listener of this.#listeners) listener();
    };
    this.#keySets = sources.map(({ source, issuers }) => ({
      keySet: new KeySet(source, algorithms, clock, changed),
      issuers,
    }));
  }

  /** For logs and metrics. They must not be shown to unauthenticated callers. */
  get keySetStatuses(): readonly (KeySetStatus & Pick<IssuerKeys, "issuers">)[] {
    return this.#keySets.map(({ keySet, issuers }) => ({ ...keySet.status, issuers }));
  }

  /** Waits for any read of an issuer's key set that is in progress, such as the initial one, then returns the status. */
  async nextKeySetStatus(issuer: string): Promise<KeySetStatus> {
    return await this.#keySetFor(issuer).nextStatus();
  }

  /** Calls `listener` after the keys of any issuer have changed, or have become too old. */
  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /**
   * @param named The claims to copy into the subject.
   * @throws {TokenError}
   */
  async verify(token: string, named = noClaims): Promise<VerifiedToken> {
    if (token.length > tokenMaxLength) {
      throw malformed(`is longer than the limit token_max_length of ${tokenMaxLength}`, fewerClaims);
    }
    const digest = hash("sha256", token, "base64url");
    const cached = this.#cached(digest);
    if (cached?.named === named) return cached.verified;
    if (cached !== undefined) {
      // The policy has changed, which is no reason to verify the signature again.
      const verified = this.#toVerified(decodeJwt(token), cached.verified.subject.signers ?? [], named);
      this.#cache.set(digest, { ...cached, verified, named });
      return verified;
    }
    const header = this.#readHeader(token);
    // The claim is not verified yet, but only a key of the issuer that it names can verify the token.
    const keySet = this.#keySetFor(claimedIssuer(token));
    const keys = await keySet.current();
    const verifyWith = async (version: VerificationKeys) => {
      const verified = await this.#check(token, header, version, named);
      const nowMicros = this.#clock.nowMicros();
      this.#cache.sweep((each) => each.verified.expiresAtMicros <= nowMicros);
      this.#cache.set(digest, { verified, keySet, keys: version, named });
      return verified;
    };
    try {
      return await verifyWith(keys);
    } catch (error) {
      if (!isKeyError(error)) throw error;
      const newer = await keySet.newerThan(keys);
      if (newer !== undefined) return await verifyWith(newer);
      // The key set can't be read now, and the issuer may have a new key. So ask the caller to try again later.
      if (error.reason === "unknown_key" && keySet.status.failure !== undefined) throw unavailable();
      throw error;
    }
  }

  isOfUserIssuer({ name }: Subject): boolean {
    return this.#userPrefixes.some((prefix) => name.startsWith(prefix));
  }

  /** Whether `verify` would accept the token without a wait. */
  isCached(token: string): boolean {
    return this.#cached(hash("sha256", token, "base64url")) !== undefined;
  }

  #cached(digest: string): Cached | undefined {
    const cached = this.#cache.get(digest);
    const isCurrent = cached !== undefined && cached.keys === cached.keySet.usable;
    return isCurrent && cached.verified.expiresAtMicros > this.#clock.nowMicros() ? cached : undefined;
  }

  /** Whether the key that signed a subject's token is in its issuer's key set. `unknown` without a current set. */
  trustIn(subject: Subject): "trusted" | "withdrawn" | "unknown" {
    const keySet = this.#keySetOf(subject);
    if (keySet === undefined) return "withdrawn";
    const keys = keySet.usable?.keys;
    if (keys?.some(({ fingerprint }) => subject.signers?.includes(fingerprint))) return "trusted";
    return keys === undefined || keySet.status.failure !== undefined ? "unknown" : "withdrawn";
  }

  /** Reads the key set of a subject's issuer again, as for a token with an unknown key. Never rejects. */
  async reloadKeysOf(subject: Subject): Promise<void> {
    const keySet = this.#keySetOf(subject);
    await keySet
      ?.current()
      .then((keys) => keySet.newerThan(keys))
      .catch(() => {});
  }

  /** Stops refreshing the key sets. */
  close(): void {
    for (const { keySet } of this.#keySets) keySet.close();
  }

  /** @throws {TokenError} */
  #keySetFor(issuer: string): KeySet {
    const found = this.#keySets.find(({ issuers }) => issuers.includes(issuer));
    if (found !== undefined) return found.keySet;
    throw new TokenError(
      "wrong_issuer",
      'the token is from an issuer that this node does not accept (claim "iss")',
      "Get a token from an issuer that the node lists in --jwt-issuers or --jwt-issuer-keys. A slash at the end counts",
    );
  }

  #keySetOf(subject: Subject): KeySet | undefined {
    const known = this.#bySubject.get(subject);
    if (known !== undefined) return known;
    const isIssuer = (issuer: string) => subject.name.startsWith(`jwt:${issuer}:`);
    const keySet = this.#keySets.find(({ issuers }) => issuers.some(isIssuer))?.keySet;
    if (keySet !== undefined) this.#bySubject.set(subject, keySet);
    return keySet;
  }

  /**
   * Reads `alg` and `kid`. They select among the algorithms and keys that the node accepts.
   */
  #readHeader(token: string): TokenHeader {
    if (!/^[\w-]+\.[\w-]+\.[\w-]*$/.test(token))
      throw malformed("is not a signed JWT, which has three parts separated by dots");
    let header: ReturnType<typeof decodeProtectedHeader>;
    try {
      header = decodeProtectedHeader(token);
    } catch {
      throw malformed("has a header that can't be decoded");
    }
    const { alg, kid } = header;
    if (alg === undefined || !this.#algorithms.includes(alg)) {
      throw malformed("is not signed with an algorithm that this node accepts");
    }
    if (kid !== undefined && typeof kid !== "string") throw malformed('has a key id ("kid") that is not a string');
    return { algorithm: alg, keyId: kid };
  }

  async #check(
    token: string,
    header: TokenHeader,
    { keys }: VerificationKeys,
    named: NamedClaims,
  ): Promise<VerifiedToken> {
    const { algorithm, keyId } = header;
    const candidates = keys
      .filter(({ id }) => keyId === undefined || keyId === id)
      .flatMap(({ byAlgorithm, fingerprint }) => {
        const key = byAlgorithm.get(algorithm);
        return key === undefined ? [] : [{ key, fingerprint }];
      })
      .slice(0, triedKeysMax);
    let failure = new TokenError(
      "unknown_key",
      "the node's key set has no key that matches the token's key id and algorithm",
      "Get a new token from the issuer",
    );
    for (const { key, fingerprint } of candidates) {
      try {
        const { payload, protectedHeader } = await jwtVerify(token, key, {
          algorithms: [algorithm],
          crit: { [scopeClaim]: true },
          requiredClaims: ["exp", "sub"],
          clockTolerance: this.#clockToleranceS,
          currentDate: new Date(this.#clock.nowMicros() / 1000),
        });
        this.#checkAudience(payload);
        if (scopeClaim in protectedHeader && !(scopeClaim in payload)) {
          throw malformed(`announces a scope in its header, but has no claim "${scopeClaim}"`);
        }
        return this.#toVerified(payload, [fingerprint], named);
      } catch (error) {
        if (!(error instanceof errors.JWSSignatureVerificationFailed)) throw toTokenError(error);
        failure = new TokenError(
          "bad_signature",
          "the token's signature is invalid",
          "Get a new token from the issuer",
        );
      }
    }
    throw failure;
  }

  #checkAudience(payload: JWTPayload): void {
    const claim = this.#audienceClaims.find((name) => (readClaim(payload, name) ?? null) !== null);
    if (claim === undefined) {
      const hint =
        "Make the issuer add an audience, for example with a JWT template. " +
        "If the issuer names the audience in another claim, start the node with --jwt-audience-claim";
      throw malformed(`has no claim "${this.#audienceClaims.join('" or "')}"`, hint);
    }
    const named = [readClaim(payload, claim)].flat();
    if (this.#audiences.some((audience) => named.includes(audience))) return;
    const why = `the token is for another audience (claim "${claim}")`;
    throw new TokenError("wrong_audience", why, "Ask the issuer for a token for this cluster");
  }

  #toVerified(payload: JWTPayload, signers: readonly string[], named: NamedClaims): VerifiedToken {
    const { iss = "", sub, exp = 0 } = payload;
    if (!isName(sub) || sub.length > subjectMaxLength) {
      throw malformed(`has a claim "sub" that is not a string of 1 to ${subjectMaxLength} printable characters`);
    }
    const roles = this.#rolesClaim === undefined ? [] : readRoles(payload, this.#rolesClaim);
    // Round up to agree with `jwtVerify`, which compares whole seconds.
    const expiresAtMicros = toMicros(Math.ceil(exp + this.#clockToleranceS));
    let subject: Subject = { name: `jwt:${iss}:${sub}`, roles, isAdministrator: false, signers };
    const claims = [...(named.get(iss) ?? [])].flatMap((claim) => {
      const value = readVariable(payload, claim);
      return value === undefined ? [] : [[claim, value] as const];
    });
    if (claims.length > 0) subject = { ...subject, claims: Object.fromEntries(claims) };
    if (scopeClaim in payload) subject = { ...subject, scope: readScope(payload) };
    return { subject, expiresAtMicros, statedExpiryMicros: toMicros(exp) };
  }
}

/** All key sets of the settings, with their issuers. */
export function issuerKeysOf({ keySet, issuers, otherIssuers = [] }: JwtSettings): readonly IssuerKeys[] {
  return [{ keySet, issuers }, ...otherIssuers];
}

/** Whether the claim `exp` of a token, or of a header that ends with one, is in the past. Verifies nothing. */
export function claimsToHaveExpired(token: string, clock: Clock): boolean {
  if (token.length > tokenMaxLength) return false;
  try {
    const { exp = Number.POSITIVE_INFINITY } = decodeJwt(token);
    return exp * 1e6 <= clock.nowMicros();
  } catch {
    return false;
  }
}

function claimedIssuer(token: string): string {
  let iss: unknown;
  try {
    ({ iss } = decodeJwt(token));
  } catch (error) {
    throw toTokenError(error);
  }
  if (iss === undefined) throw malformed('has no claim "iss"');
  return typeof iss === "string" ? iss : "";
}

/** The result is clamped to a safe integer, because an issuer may put any number in a claim. */
function toMicros(seconds: number): number {
  return Math.min(Math.floor(seconds * 1e6), Number.MAX_SAFE_INTEGER);
}

interface TokenHeader {
  readonly algorithm: string;
  readonly keyId: string | undefined;
}

/** Whether the issuer may have signed with a key that is newer than the set. */
function isKeyError(error: unknown): error is TokenError {
  return error instanceof TokenError && (error.reason === "unknown_key" || error.reason === "bad_signature");
}

function checkSettings(settings: JwtSettings): void {
  const { audiences, audienceClaims, algorithms, clockToleranceMs = 0 } = settings;
  const issuersOfSets = issuerKeysOf(settings).map(({ issuers }) => [...new Set(issuers)]);
  const issuers = issuersOfSets.flat();
  if (issuersOfSets.some(({ length }) => length === 0) || !issuers.every(isName)) {
    throw new RangeError("Name at least one issuer of tokens");
  }
  const twice = issuers.find((issuer, at) => issuers.indexOf(issuer) < at);
  if (twice !== undefined) throw new RangeError(`The issuer "${twice}" has two key sets: name it only once`);
  const keyless = settings.userIssuers?.find((issuer) => !issuers.includes(issuer));
  if (keyless !== undefined) {
    throw new RangeError(`The issuer of users "${keyless}" has no key set: name one of ${issuers.join(", ")}`);
  }
  if (audienceClaims?.length === 0 || audienceClaims?.every(isName) === false) {
    throw new RangeError("Name at least one claim that holds the audience");
  }
  if (audiences.length === 0 || !audiences.every(isName)) throw new RangeError("Name at least one audience of tokens");
  for (const issuer of issuers) {
    // Subject names have the form `jwt:ISSUER:SUB`, so an issuer "a" could forge the subjects of an issuer "a:b".
    const longer = issuers.find((other) => other.startsWith(`${issuer}:`));
    if (longer !== undefined) {
      throw new RangeError(
        `The issuer "${issuer}" could forge the subjects of the issuer "${longer}": list only one of them`,
      );
    }
  }
  const unknown = algorithms?.find((algorithm) => !jwtAlgorithms.includes(algorithm));
  if (unknown !== undefined || algorithms?.length === 0) {
    throw new RangeError(`Accept at least one algorithm, and only these: ${jwtAlgorithms.join(", ")}`);
  }
  if (!(clockToleranceMs >= 0 && clockToleranceMs <= clockToleranceMaxMs)) {
    throw new RangeError(`clockToleranceMs must be from 0 to ${clockToleranceMaxMs}`);
  }
}

function readRoles(payload: JWTPayload, claim: string): readonly string[] {
  const value = readClaim(payload, claim);
  if (value === undefined || value === null) return [];
  const roles = typeof value === "string" ? value.split(" ").filter((role) => role !== "") : value;
  if (!Array.isArray(roles) || !roles.every(isName)) {
    throw malformed(`has a claim "${claim}" that is neither a string nor a list of strings`);
  }
  if (roles.length > rolesMax)
    throw malformed(`has more roles in its claim "${claim}" than the limit roles_max of ${rolesMax}`, fewerClaims);
  return roles;
}

function readScope(payload: JWTPayload): Scope {
  try {
    return parseScope(payload[scopeClaim], scopeClaim, (claim) => readVariable(payload, claim));
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    throw malformed(`has an invalid claim "${error.facts.field}": ${error.why}`, error.todo);
  }
}

/** A value that is too long for a stream name is shortened, but stays too long. */
function readVariable(payload: JWTPayload, claim: string): string | undefined {
  const value = readClaim(payload, claim);
  return typeof value === "string" ? value.slice(0, streamNameMaxBytes + 1) : undefined;
}

function readClaim(payload: JWTPayload, claim: string): unknown {
  if (Object.hasOwn(payload, claim)) return payload[claim];
  let value: unknown = payload;
  for (const name of claim.split(".")) {
    if (typeof value !== "object" || value === null || !Object.hasOwn(value, name)) return undefined;
    value = Reflect.get(value, name);
  }
  return value;
}

/** Names go into logs, headers and policies, so control characters and unpaired surrogates are rejected. */
function isName(value: unknown): value is string {
  return typeof value === "string" && /^[^\p{Cc}\p{Cs}\p{Zl}\p{Zp}]+$/u.test(value);
}

/** @param error The error of `jwtVerify`. It contains the token's payload, so it is not attached as a `cause`. */
function toTokenError(error: unknown): unknown {
  if (error instanceof errors.JWTExpired) {
    return new TokenError("expired", "the token has expired", "Get a new token from the issuer");
  }
  if (error instanceof errors.JWTClaimValidationFailed) return claimError(error);
  return error instanceof errors.JOSEError ? malformed("has a form that this node can't read") : error;
}

function claimError({ claim, reason }: errors.JWTClaimValidationFailed): TokenError {
  if (reason === "missing") return malformed(`has no claim "${claim}"`);
  if (reason !== "check_failed") return malformed(`has a claim "${claim}" of the wrong type`);
  if (claim !== "nbf") return malformed(`has an invalid claim "${claim}"`);
  return new TokenError(
    "not_yet_valid",
    'the token is not valid yet (claim "nbf")',
    "Wait. If the token was just issued, check the clocks of the issuer and the node",
  );
}

/** @param why The rest of a sentence that begins with "the token". */
function malformed(why: string, hint = "Get a new token from the issuer"): TokenError {
  return new TokenError("malformed", `the token ${why}`, hint);
}
