/**
 * Asks the node regularly who the caller is. That one call also tells whether the node is reachable.
 * @module
 */
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";
import type { RequestError } from "../../client/errors.ts";
import type { GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { api, bearerToken, nodeUrl } from "../core/api.ts";
import { caller, isOnline } from "../core/caller.ts";
import { type Call, isVisible, lastFailure, poll, type Query, refresh } from "../core/query.ts";
import { Store } from "../core/store.ts";

const checkEveryMs = 5_000;
const checkMaxMs = 8_000;
/** A cookie's expiry is rounded down to a second, and the browser's clock may be behind the node's. */
const expiryToleranceMs = 5_000;

/** The failure of the latest check. */
export const sessionError = new Store<RequestError | undefined>(undefined);

/**
 * Why the session cookie is gone, if the user didn't sign out on this page. The node can't tell: it sees an anonymous
 * caller, or the browser's certificate.
 */
export const sessionEnd = new Store<"expired" | "removed" | undefined>(undefined);

let checks = new AbortController();
let checkedSinceMs = 0;

export function watchSession(): void {
  startChecks();
  // The first sign of trouble brings the next check forward.
  lastFailure.subscribe((failure) => {
    const isSign = failure?.kind === "lost" || isRejection(failure);
    if (isSign && sessionError.value === undefined && Date.now() - checkedSinceMs > checkEveryMs) startChecks();
  });
  // The user may have signed in on another tab.
  isVisible.subscribe((visible) => visible && isRejection(sessionError.value) && startChecks());
  addEventListener("offline", refresh);
  addEventListener("online", refresh);
}

/** Whether the node doesn't accept the credential, or blocks its subject. */
export function isRejection(error: RequestError | undefined): boolean {
  return error?.code === Code.Unauthenticated || error?.code === Code.PermissionDenied;
}

export function hasToken({ subject }: GetCallerResponse): boolean {
  return subject.startsWith("token:") || subject.startsWith("jwt:");
}

/** Turns a token into a session cookie, which scripts can't read. */
export async function signIn(pasted: string, call: Call): Promise<void> {
  const token = tokenIn(pasted);
  const headers = { authorization: `Bearer ${token}` };
  const { subject } = await api.access.getCaller({}, { ...call, headers });
  const isStored = await changeCookie({ method: "POST", headers, signal: call.signal });
  checks.abort();
  bearerToken.set(undefined);
  const byCookie = isStored ? await api.access.getCaller({}, call).catch(() => undefined) : undefined;
  if (byCookie?.subject !== subject) bearerToken.set(token);
  startOver();
}

/** Forgets the token. The caller is then anonymous, or the subject of the browser's certificate. */
export async function signOut({ signal }: Call): Promise<void> {
  if (!(await changeCookie({ method: "DELETE", signal }))) {
    throw new Error("Cannot sign out: the node did not remove the session cookie. Try again.");
  }
  bearerToken.set(undefined);
  startOver();
}

/** Accepts a token as it is copied from a terminal, a header or a JSON file. */
function tokenIn(pasted: string): string {
  const token = pasted
    .replace(/["'`‘’“”]/g, " ")
    .replace(/^\s*(authorization\s*:\s*)?(bearer\s)?/i, "")
    .replace(/\s/g, "");
  if (/^[\w.~+/-]+=*$/.test(token)) return token;
  throw new Error('This is not a token. An access token begins with "tailrace_", and a JWT with "eyJ".');
}

async function changeCookie(request: RequestInit): Promise<boolean> {
  const response = await fetch(`${nodeUrl}/v1/session`, request).catch(() => undefined);
  return response?.ok === true;
}

function startOver(): void {
  caller.set(undefined);
  sessionError.set(undefined);
  sessionEnd.set(undefined);
  startChecks();
}

function startChecks(): void {
  checks.abort();
  checks = new AbortController();
  checkedSinceMs = Date.now();
  const options = { signal: checks.signal, everyMs: checkEveryMs, timeoutMs: checkMaxMs };
  void poll((call) => api.access.getCaller({}, call), report, options);
}

function report({ data = caller.value, error }: Query<GetCallerResponse>): void {
  const [before, wasOnline] = [caller.value, isOnline.value];
  isOnline.set(error?.kind !== "lost");
  sessionError.set(error);
  if (isRejection(error)) {
    // Each further check would be a failed login. The cookie stays: it may belong to another node on this host.
    checks.abort();
    caller.set(undefined);
    return;
  }
  if (data === undefined || hasToken(data)) sessionEnd.set(undefined);
  else if (before !== undefined && hasToken(before)) sessionEnd.set(hasExpired(before) ? "expired" : "removed");
  caller.set(data);
  if (isOnline.value && !wasOnline) refresh();
}

function hasExpired({ expires }: GetCallerResponse): boolean {
  return expires !== undefined && timestampMs(expires) <= Date.now() + expiryToleranceMs;
}
