import { parse } from "hono/utils/cookie";
import type { Channel } from "../call/channel.ts";

/** Browsers accept the prefix `__Host-` only for cookies that have Secure and Path=/, and no Domain. */
export const cookieName = "__Host-tailrace";

/** The token in the session cookie, if the request comes from a page of the node's own origin. */
export function sessionToken(request: Pick<Channel, "header">): string | undefined {
  return isOwnPage(request.header("sec-fetch-site")) ? tokenInCookie(request) : undefined;
}

/** Whether a request's session cookie is ignored, because the request doesn't come from the node's own origin. */
export function hasIgnoredSession(request: Pick<Channel, "header">): boolean {
  return !isOwnPage(request.header("sec-fetch-site")) && tokenInCookie(request) !== undefined;
}

function tokenInCookie(request: Pick<Channel, "header">): string | undefined {
  const cookie = request.header("cookie");
  return cookie?.includes(cookieName) ? parse(cookie, cookieName)[cookieName] : undefined;
}

/**
 * @param site The header `Sec-Fetch-Site`. Its value is `none` if the user opened the address directly, for example by
 *   typing it.
 */
export function isOwnPage(site: string | undefined): boolean {
  return site === "same-origin" || site === "none";
}
