/**
 * Asks the node regularly who the caller is. That one call also tells whether the node is reachable.
 * @module
 */
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { bareValue } from "../../base/credential-text.ts";
import type { RequestError } from "../../client/common/errors.ts";
import type { GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { api, bearerToken, nodeUrl } from "../core/api.ts";
import { caller, isOnline, isSuspended } from "../core/caller.ts";
import { isRejection, lastFailure, poll, type Query, type RequestOptions, refresh } from "../core/query.ts";
import { Store } from "../core/store.ts";

const checkEveryMs = 5_000;
const checkMaxMs = 8_000;
/** A cookie's expiry is rounded down to a second, and the browser's clock may be behind the node's. */
const expiryToleranceMs = 5_000;

/** The result of the latest check. It differs from `caller` only while the view is suspended. */
export const checkedCaller = new Store<GetCallerResponse | undefined>(undefined);

/** The failure of the latest check. */
export const sessionError = new Store<RequestError | undefined>(undefined);

/**
 * Why the session cookie is gone, if the user didn't sign out on this page. The node can't tell: it sees an anonymous
 * caller, or the browser's certificate.
 */
export const sessionEnd = new Store<"expired" | "removed" | undefined>(undefined);

/** Tells the other tabs that the cookie has changed. */
const tabs = new BroadcastChannel("tailrace-session");

let checks = new AbortController();
let checkedSinceMs = 0;

export function watchSession(): void {
  startChecks();
  // The first sign of trouble brings the next check forward.
  lastFailure.subscribe((failure) => {
    const isSign = failure?.kind === "lost" || isRejection(failure);
    if (isSign && sessionError.value === undefined && Date.now() - checkedSinceMs > checkEveryMs) startChecks();
  });
  tabs.addEventListener("message", () => {
    // A rejected token would hide the new cookie.
    if (isRejection(sessionError.value)) bearerToken.set(undefined);
    startChecks();
  });
  // The console of another port shares the cookie, but not the channel.
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden && (isSuspended.value || isRejection(sessionError.value))) startChecks();
  });
  addEventListener("offline", refresh);
  addEventListener("online", refresh);
}

export function hasToken({ subject }: GetCallerResponse): boolean {
  return subject.startsWith("token:") || subject.startsWith("jwt:");
}

/** Turns a token into a session cookie, which scripts can't read. */
export async function signIn(pasted: string, call: RequestOptions): Promise<void> {
  const token = tokenIn(pasted);
  const headers = { authorization: `Bearer ${token}` };
  const data = await api.access.getCaller({}, { ...call, headers });
  const isStored = await changeCookie({ method: "POST", headers, signal: call.signal });
  checks.abort();
  bearerToken.set(undefined);
  const byCookie = isStored ? await api.access.getCaller({}, call).catch(() => undefined) : undefined;
  if (byCookie?.subject !== data.subject) {
    bearerToken.set(token);
    // An earlier cookie must not take over when this token is forgotten.
    await changeCookie({ method: "DELETE", signal: call.signal });
  }
  report({ data, error: undefined });
  startChecks();
}

/** Forgets the token. The caller is then anonymous, or the subject of the browser's certificate. */
export async function signOut({ signal }: RequestOptions): Promise<void> {
  const hasCookie = bearerToken.value === undefined;
  bearerToken.set(undefined);
  if (hasCookie && !(await changeCookie({ method: "DELETE", signal }))) {
    throw new Error("Cannot sign out: the node did not remove the session cookie. Try again.");
  }
  for (const store of [caller, checkedCaller, sessionError, sessionEnd]) store.set(undefined);
  isSuspended.set(false);
  startChecks();
}

/** Accepts a token as it is copied from a terminal, a header or a JSON file. */
function tokenIn(pasted: string): string {
  const token = bareValue(pasted)
    .replace(/["'`‘’“”]/g, " ")
    .replace(/^\s*(authorization\s*:\s*)?(bearer\s)?/i, "")
    .replace(/\s/g, "");
  if (/^[\w.~+/-]+=*$/.test(token)) return token;
  throw new Error('This is not a token. An access token begins with "tailrace_", and a JWT with "eyJ".');
}

async function changeCookie(request: RequestInit): Promise<boolean> {
  const response = await fetch(`${nodeUrl}/v1/session`, request).catch(() => undefined);
  if (response?.ok) tabs.postMessage(request.method);
  return response?.ok === true;
}

function startChecks(): void {
  checks.abort();
  checks = new AbortController();
  checkedSinceMs = Date.now();
  const options = { signal: checks.signal, everyMs: checkEveryMs, timeoutMs: checkMaxMs };
  void poll((call) => api.access.getCaller({}, call), report, options);
}

function report({ data, error }: Query<GetCallerResponse>): void {
  const wasOnline = isOnline.value;
  isOnline.set(error?.kind !== "lost");
  sessionError.set(error);
  if (isRejection(error)) {
    // Each further check would be a failed login. The cookie stays: it may belong to another node on this host.
    checks.abort();
    changeCaller(undefined);
  } else if (error === undefined) changeCaller(data);
  if (isOnline.value && !wasOnline) refresh();
}

/** @param next Undefined if the node rejects the credential. */
function changeCaller(next: GetCallerResponse | undefined): void {
  const [before, wasSuspended] = [caller.value, isSuspended.value];
  const hadToken = before !== undefined && hasToken(before);
  if (next !== undefined && hasToken(next)) sessionEnd.set(undefined);
  else if (next !== undefined && hadToken) sessionEnd.set(hasExpired(before) ? "expired" : "removed");
  checkedCaller.set(next);
  // A sign-out in another tab keeps nothing.
  const hasLapsed = hadToken && (next === undefined || sessionEnd.value === "expired");
  isSuspended.set(hasLapsed && (wasSuspended || document.querySelector("dialog[open]") !== null));
  if (isSuspended.value) return;
  // An open view and its drafts outlast a restart of the node, which checks every call anyway.
  caller.set(next?.permissionsIncomplete && next.subject === before?.subject ? before : next);
  if (wasSuspended) refresh();
}

function hasExpired({ expires }: GetCallerResponse): boolean {
  return expires !== undefined && timestampMs(expires) <= Date.now() + expiryToleranceMs;
}
