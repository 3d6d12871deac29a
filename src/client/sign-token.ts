/**
 * Signs JWTs for the users of a backend, on Web Crypto and without a call to the cluster.
 * @module
 */
import { fieldsOf, listOf, textsOf } from "../access/json-fields.ts";
import { isClusterOperation, type Operation } from "../access/operations.ts";
import { checkNotNull, parseScope, scopeClaim } from "../access/scope.ts";
import { bareJson } from "../base/credential-text.ts";
import { decodeText } from "../base/text-file.ts";
import { invalidField, TailraceError } from "../model/errors.ts";
import { fromBase64 } from "./push-signature.ts";

export interface SignTokenOptions {
  /** The private key from `tailrace keys create`: the text or bytes of its file, or the parsed JSON. */
  readonly key: string | object | undefined;
  /** The user's id, not encoded. Rules call the user `jwt:ISSUER:SUBJECT`. */
  readonly subject: string;
  /** Narrows what the policy allows the subject. An empty list allows nothing. */
  readonly scope?: readonly TokenScope[] | undefined;
  /** Further claims, such as `org_id` for a rule with `{claim.org_id}`. */
  readonly claims?: Readonly<Record<string, unknown>> | undefined;
  /** For nodes with `--jwt-roles-claim roles`. */
  readonly roles?: readonly string[] | undefined;
  /** Default: 15 minutes. */
  readonly lifetimeMs?: number | undefined;
  /** Default: the issuer that the key was created for, or else `backend`. */
  readonly issuer?: string | undefined;
  /** Default: `tailrace`. */
  readonly audience?: string | undefined;
}

/** One entry of a scope. Names and patterns may have `{sub}` and `{claim.NAME}`. */
export interface TokenScope {
  readonly allow: readonly Operation[];
  /** Exact names. A `*` is rejected, so that an id from a request can't turn a name into a pattern. */
  readonly streams?: readonly string[] | undefined;
  /** Patterns, such as `users/{sub}/*`. */
  readonly patterns?: readonly string[] | undefined;
}

const optionNames = ["key", "subject", "scope", "claims", "roles", "lifetimeMs", "issuer", "audience"];
const reservedClaims = ["iss", "sub", "aud", "exp", "iat", "nbf", "roles", scopeClaim];
const defaultLifetimeMs = 900_000;
/** Nodes reject longer tokens. */
const tokenMaxLength = 16_384;
const es256 = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

/**
 * Returns a JWT. Call it only in a backend: anyone who has the key can act as any user.
 * @example await signToken({ key, subject: "alice", scope: [{ allow: ["view"], streams: ["users/{sub}/chat"] }] })
 * @throws {TypeError} An option is invalid. The message never quotes the key.
 */
export async function signToken(options: SignTokenOptions): Promise<string> {
  try {
    return await sign(options);
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    throw new TypeError(`Cannot sign the token: invalid ${error.facts.field}: ${error.why}. ${error.todo}`);
  }
}

async function sign(options: SignTokenOptions): Promise<string> {
  if (typeof options !== "object") throw invalidField("options", "they are not an object", "Pass { key, subject }");
  // A misspelled `scope` would otherwise yield a token without one.
  fieldsOf(options, "options", optionNames);
  const { key, kid, iss } = await importKey(options.key);
  const claims = claimsOf(options, iss);
  const scope = options.scope === undefined ? undefined : scopeOf(options.scope, claims);
  const header = { alg: "ES256", typ: "JWT", kid, ...(scope && { crit: [scopeClaim], [scopeClaim]: true }) };
  const encoder = new TextEncoder();
  const parts = [header, { ...claims, [scopeClaim]: scope }];
  const signed = parts.map((part) => base64url(encoder.encode(JSON.stringify(part)))).join(".");
  const token = `${signed}.${base64url(new Uint8Array(await crypto.subtle.sign(es256, key, encoder.encode(signed))))}`;
  if (token.length <= tokenMaxLength) return token;
  const why = `the token would be longer than the limit token_max_length of ${tokenMaxLength}`;
  throw invalidField("options", why, "Give fewer claims, roles or streams");
}

async function importKey(given: SignTokenOptions["key"]) {
  const invalid = (why: string) =>
    invalidField("key", why, 'Pass the contents of the private key\'s file from "tailrace keys create"');
  const text = given instanceof Uint8Array || given instanceof ArrayBuffer ? decodeText(new Uint8Array(given)) : given;
  const { kty, crv, x, y, d, keys, kid, iss = "backend" } = Object(typeof text === "string" ? parseKey(text) : text);
  if (keys !== undefined) throw invalid("it is a set of public keys");
  if (kty === undefined) throw invalid(whyNoKey(String(text ?? "").trim()));
  if (d === undefined && kty !== "oct") throw invalid("it is a public key");
  try {
    return { key: await crypto.subtle.importKey("jwk", { kty, crv, x, y, d }, es256, false, ["sign"]), kid, iss };
  } catch {
    throw invalid("it is not a valid key for ES256");
  }
}

function whyNoKey(text: string): string {
  if (/^["']*$/.test(text)) return "it is missing or empty";
  if (text.includes("-----BEGIN")) return "it is in PEM format, not JSON (JWK)";
  if (/^\w[\w+/\s-]{42,}=*$/.test(text)) return "it looks like base64, not JSON (JWK)";
  if (/^[^{]*[./\\][^{]*$/.test(text)) return "it looks like the path of a file";
  return "it is not a key in JSON (JWK)";
}

function parseKey(text: string): unknown {
  const json = bareJson(text);
  try {
    return JSON.parse(json.includes("{") ? json : decodeText(fromBase64(json)));
  } catch {
    // The parser's message would quote the key.
    return undefined;
  }
}

function claimsOf(options: SignTokenOptions, issuerOfKey: string): Record<string, unknown> {
  const { subject, roles, lifetimeMs = defaultLifetimeMs } = options;
  const claims = options.claims ?? {};
  const { issuer = issuerOfKey, audience = "tailrace" } = options;
  for (const [field, name] of Object.entries({ subject, issuer, audience })) checkName(name, field);
  if (roles !== undefined) textsOf(roles, "roles", checkName);
  const reserved = reservedClaims.find((name) => Object.hasOwn(claims, name));
  if (reserved !== undefined) {
    const hint = "Use the options subject, scope, roles, lifetimeMs, issuer and audience";
    throw invalidField("claims", `"${reserved}" is reserved`, hint);
  }
  if (!Number.isFinite(lifetimeMs) || lifetimeMs < 1_000) {
    throw invalidField("lifetimeMs", `it is ${lifetimeMs}`, "Give a number of milliseconds, at least 1000");
  }
  const iat = Math.floor(Date.now() / 1_000);
  return { ...claims, iss: issuer, sub: subject, aud: audience, iat, exp: iat + Math.ceil(lifetimeMs / 1_000), roles };
}

function checkName(name: unknown, field: string): void {
  if (typeof name === "string" && name.length <= 1_024 && /^[^\p{Cc}\p{Cs}\p{Zl}\p{Zp}]+$/u.test(name)) return;
  const why = (name ?? "") === "" ? "it is missing or empty" : "nodes would reject it";
  throw invalidField(field, why, "Give a string of 1 to 1024 characters, without control characters");
}

/** The value of the scope's claim, checked as a node checks it. */
function scopeOf(scope: readonly TokenScope[], claims: Record<string, unknown>): object[] {
  checkNotNull(scope, "scope");
  const entries = listOf(scope, "scope").map((entry, at) => {
    const field = `scope[${at}]`;
    const { allow, streams = [], patterns = [] } = fieldsOf(entry, field, ["allow", "streams", "patterns"]);
    const names = textsOf(streams, `${field}.streams`, checkNoWildcard);
    return { allow, streams: [...names, ...listOf(patterns, `${field}.patterns`)] };
  });
  const claimOf = (name: string) => {
    const value = claims[name] ?? name.split(".").reduce<unknown>((parent, part) => Object(parent)[part], claims);
    return typeof value === "string" ? value : undefined;
  };
  for (const [at, { operations, streams }] of parseScope(entries, "scope", claimOf).entries()) {
    if (streams.length > 0 || operations.every(isClusterOperation)) continue;
    if (scope[at]?.streams ?? scope[at]?.patterns) continue;
    throw invalidField(`scope[${at}]`, "it names no stream", 'Add "streams" or "patterns"');
  }
  return entries;
}

function checkNoWildcard(name: string, field: string): void {
  if (!name.includes("*")) return;
  const hint = 'If you mean all streams with this prefix, put it into "patterns" instead of "streams"';
  throw invalidField(field, `${JSON.stringify(name)} is not the name of one stream`, hint);
}

function base64url(bytes: Uint8Array): string {
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
