/**
 * Sessions for web pages of the node's own origin. EventSource and links can't send headers, so a page can have its
 * token stored in a cookie, which the browser sends with each request. Scripts can't read the cookie, and other sites
 * can't use it.
 * @module
 */
import type { Context } from "hono";
import { deleteCookie, setCookie } from "hono/cookie";
import { parse } from "hono/utils/cookie";
import { bearerToken } from "../../../access/bearer-token.ts";
import { invalidField, TailraceError } from "../../../base/errors.ts";
import type { ApiEnv } from "../../api/app.ts";
import { noStore } from "../../front/caching.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { grantsEndMicros } from "../../../access/caller.ts";
import type { Credentials } from "./callers.ts";

/** Browsers accept the prefix `__Host-` only for cookies that have Secure and Path=/, and no Domain. */
const cookieName = "__Host-tailrace";
/** Browsers silently drop a larger cookie. The limit includes the name. */
const cookieMaxBytes = 4096;
/** Browsers keep no cookie for longer than 400 days. */
const cookieMaxAgeMs = 399 * 86_400_000;
const attributes = { path: "/", secure: true, httpOnly: true, sameSite: "Strict" } as const;

/** Begins a session with the bearer token of the request. The session ends when the token expires. */
export async function beginSession(c: Context<ApiEnv>, { clock }: ApiContext, call: Call): Promise<Response> {
  const site = c.req.header("sec-fetch-site");
  const isFromBrowser = site !== undefined || c.req.header("origin") !== undefined;
  if (isFromBrowser && !isOwnPage(site)) {
    throw new TailraceError("denied", {
      what: "Cannot begin a session",
      why: "its cookie would be valid only for pages of the node's own origin, and this request is from another origin",
      todo: "Send the token in the authorization header of each request instead",
    });
  }
  const header = c.req.header("authorization");
  const token = header === undefined ? undefined : bearerToken(header);
  const { caller } = call;
  if (token === undefined || caller === undefined) {
    const todo = "Send the header authorization: Bearer TOKEN, to a node that accepts tokens";
    throw invalidField("authorization", "a session requires a token", todo);
  }
  const maxBytes = cookieMaxBytes - cookieName.length;
  if (token.length > maxBytes) {
    const why = `the token has ${token.length} bytes, but browsers keep only ${maxBytes} in a cookie`;
    throw invalidField("authorization", why, "Use a token with fewer claims");
  }
  const expiresMs = Math.min(grantsEndMicros(caller, clock), clock.nowMicros() + cookieMaxAgeMs * 1_000) / 1_000;
  setCookie(c, cookieName, token, { ...attributes, expires: new Date(expiresMs) });
  return c.body(null, 204, { "cache-control": noStore });
}

/** Deletes the session cookie. */
export async function endSession(c: Context<ApiEnv>): Promise<Response> {
  deleteCookie(c, cookieName, attributes);
  return c.body(null, 204, { "cache-control": noStore });
}

/** The token in the session cookie, if the request comes from a page of the node's own origin. */
export function sessionToken(request: Credentials): string | undefined {
  return isOwnPage(request.header("sec-fetch-site")) ? tokenInCookie(request) : undefined;
}

/** Whether a request's session cookie is ignored, because the request doesn't come from the node's own origin. */
export function hasIgnoredSession(request: Credentials): boolean {
  return !isOwnPage(request.header("sec-fetch-site")) && tokenInCookie(request) !== undefined;
}

function tokenInCookie(request: Credentials): string | undefined {
  const cookie = request.header("cookie");
  return cookie?.includes(cookieName) ? parse(cookie, cookieName)[cookieName] : undefined;
}

/**
 * @param site The header `Sec-Fetch-Site`. Its value is `none` if the user opened the address directly, for example by
 *   typing it.
 */
function isOwnPage(site: string | undefined): boolean {
  return site === "same-origin" || site === "none";
}
