/**
 * Begins and ends the sessions of `browser-session.ts`.
 * @module
 */

import { serialize } from "hono/utils/cookie";
import { bearerToken } from "../../../access/bearer-token.ts";
import { grantsEndMicros } from "../../../access/caller.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { cookieName, isOwnPage } from "../../service/auth/browser-session.ts";
import { noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { WebRequest } from "../web-request.ts";

/** Browsers silently drop a larger cookie. The limit includes the name. */
const cookieMaxBytes = 4096;

/** Browsers keep no cookie for longer than 400 days. */
const cookieMaxAgeMs = 399 * 86_400_000;

const attributes = { path: "/", secure: true, httpOnly: true, sameSite: "Strict" } as const;

/** Begins a session with the bearer token of the request. The session ends when the token expires. */
export async function beginSession(web: WebRequest, { clock }: FrontContext, call: HttpCall): Promise<Response> {
  const site = web.header("sec-fetch-site");
  const isFromBrowser = site !== undefined || web.header("origin") !== undefined;
  if (isFromBrowser && !isOwnPage(site)) {
    throw new TailraceError("denied", {
      what: "Cannot begin a session",
      why: "its cookie would be valid only for pages of the node's own origin, and this request is from another origin",
      todo: "Send the token in the authorization header of each request instead",
    });
  }
  const header = web.header("authorization");
  const token = header === undefined ? undefined : bearerToken(header);
  const { caller } = call;
  if (token === undefined || caller === undefined) {
    const hint = "Send the header authorization: Bearer TOKEN, to a node that accepts tokens";
    throw invalidField("authorization", "a session requires a token", hint);
  }
  const maxBytes = cookieMaxBytes - cookieName.length;
  if (token.length > maxBytes) {
    const why = `the token has ${token.length} bytes, but browsers keep only ${maxBytes} in a cookie`;
    throw invalidField("authorization", why, "Use a token with fewer claims");
  }
  const expiresMs = Math.min(grantsEndMicros(caller, clock), clock.nowMicros() + cookieMaxAgeMs * 1_000) / 1_000;
  return withCookie(serialize(cookieName, token, { ...attributes, expires: new Date(expiresMs) }));
}

/** Deletes the session cookie. */
export async function endSession(): Promise<Response> {
  return withCookie(serialize(cookieName, "", { ...attributes, maxAge: 0 }));
}

function withCookie(cookie: string): Response {
  return new Response(null, { status: 204, headers: { "cache-control": noStore, "set-cookie": cookie } });
}
