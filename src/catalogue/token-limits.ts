/**
 * The limits on the access tokens in the catalogue.
 * @module
 */
import { Access } from "../access/access.ts";
import { parsePolicy } from "../access/policy.ts";
import { isFromJwt, storedSubject } from "../access/subject.ts";
import { limitExceeded, TailraceError } from "../model/errors.ts";
import { holderOf } from "../model/holder.ts";
import { shareOf, shareUsed } from "../model/limit-share.ts";
import type { Limits } from "../model/limits.ts";
import { type StoredPolicy, type StoredToken, tokenBytes } from "../wire/catalogue.ts";

/**
 * Limits on access tokens, keyed by the names that errors quote. All tokens must fit into one checkpoint of the
 * catalogue, together with 10,000 streams with long names and the largest policy.
 */
export const tokenLimits = {
  /**
   * Stored size of one token. Tokens must be small, because nodes send a token's restrictions with each request that
   * they forward. The creator's roles don't count, because an identity provider may list hundreds of them.
   */
  token_max_bytes: 4 << 10,
  /** Stream names and patterns in one token. Every operation is checked against each of them. */
  token_streams_max: 100,
  /** Total size of all tokens. */
  tokens_max_bytes: 384 << 10,
  /** Total size of the tokens that JWTs created. Anyone may be able to sign up for more JWTs, and so for more shares. */
  tokens_of_users_max_bytes: 288 << 10,
  /** Unexpired tokens per creator. */
  tokens_of_creator_max: 1000,
} as const;

/** The part of `tokens_of_users_max_bytes` that users get. The rest is one whole share, for their backend. */
const usersMaxBytes = 192 << 10;
/** A user may hold this part of what is still free for users, and at least one token. */
const userShare = 1 / 16;

export const creatingToken = "Cannot create an access token";
const fewerStreams = "List fewer streams, for example by using a pattern such as orders/*";

/** @param stored Includes the tokens that are being created. @throws {TailraceError} `limit`. */
export function checkTokenLimits(token: StoredToken, stored: readonly StoredToken[], limits: Limits): void {
  const { scope: _, ...unscoped } = token.creator;
  const ownBytes = tokenBytes({ ...token, creator: { ...unscoped, roles: [], signers: [], claims: {} } });
  check("token_max_bytes", ownBytes, fewerStreams);
  // Expired tokens don't count, because this creation removes them.
  const others = stored.filter(({ expiresMicros }) => expiresMicros > token.createdMicros);
  const own = others.filter(({ creator }) => holderOf(creator) === holderOf(token.creator));
  const todo = "Revoke tokens that are no longer needed, or give new tokens a shorter lifetime";
  check("tokens_of_creator_max", own.length + 1, todo);
  const allBytes = bytesOf([...others, token]);
  check("tokens_max_bytes", allBytes, todo);
  const all = { name: "tokens_max_bytes", value: tokenLimits.tokens_max_bytes };
  const creatorBytes = bytesOf([...own, token]);
  if (creatorBytes > shareOf(all.value, limits)) {
    throw shareUsed(creatingToken, all, limits, "Revoke tokens that are no longer needed");
  }
}

/**
 * Keeps room for operators, for the backend and for other users in a cluster that serves an application's users. Throws
 * like `checkTokenLimits`.
 */
export function checkUsersTokens(
  token: StoredToken,
  stored: readonly StoredToken[],
  policy: StoredPolicy | undefined,
): void {
  if (!isFromJwt(token.creator)) return;
  const all = [...stored.filter(({ expiresMicros }) => expiresMicros > token.createdMicros), token];
  const todo = "Sign JWTs with a scope instead, or create the token with a certificate";
  check("tokens_of_users_max_bytes", bytesOf(all.filter(({ creator }) => isFromJwt(creator))), todo);
  const isOfUser = policy && userTestOf(policy);
  if (!isOfUser?.(token)) return;
  const usersBytes = bytesOf(all.filter(isOfUser));
  if (usersBytes > usersMaxBytes) {
    throw limitExceeded(
      creatingToken,
      { name: "tokens_of_users_max_bytes", value: usersMaxBytes, actual: usersBytes },
      todo,
    );
  }
  const own = all.filter(({ creator }) => creator.name === token.creator.name);
  const value = Math.floor((usersMaxBytes - usersBytes) * userShare);
  const limit = { name: "tokens_of_user_max_bytes", value, actual: bytesOf(own) };
  if (own.length > 1 && limit.actual > value)
    throw limitExceeded(creatingToken, limit, "Revoke tokens that are no longer needed");
}

/** Cached, because each creation tests all tokens. */
const userTests = new WeakMap<StoredPolicy, (token: StoredToken) => boolean>();

function userTestOf(policy: StoredPolicy): (token: StoredToken) => boolean {
  const known = userTests.get(policy);
  if (known !== undefined) return known;
  const access = new Access(parsePolicy(policy.text));
  const results = new WeakMap<StoredToken, boolean>();
  const isOfUser = (token: StoredToken) => {
    const result = results.get(token) ?? access.standingOf(storedSubject(token.creator)) === "user";
    results.set(token, result);
    return result;
  };
  userTests.set(policy, isOfUser);
  return isOfUser;
}

function bytesOf(tokens: readonly StoredToken[]): number {
  return tokens.reduce((sum, token) => sum + sizeOf(token), 0);
}

/** @throws {TailraceError} `limit`: the token lists too many streams. */
export function checkTokenStreams(streams: readonly string[]): void {
  check("token_streams_max", streams.length, fewerStreams);
}

/** Caches token sizes, because each creation needs the sizes of all tokens. */
const sizes = new WeakMap<StoredToken, number>();

function sizeOf(token: StoredToken): number {
  const size = sizes.get(token) ?? tokenBytes(token);
  sizes.set(token, size);
  return size;
}

function check(name: keyof typeof tokenLimits, actual: number, todo: string): void {
  const value = tokenLimits[name];
  if (actual > value) throw limitExceeded(creatingToken, { name, value, actual }, todo);
}

/** The error for an unknown token, and also for an existing token that the caller may not see. */
export function noSuchToken(id: string): TailraceError {
  const why = `there is no access token ${JSON.stringify(id.slice(0, 80))}`;
  const todo = "List the tokens with tailrace tokens ls. Revoked and expired tokens are not listed";
  return new TailraceError("invalid_field", { what: "Invalid id", why, todo }, { field: "id" });
}
