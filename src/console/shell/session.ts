/**
 * Asks the node regularly who the caller is. That one call also tells whether the node is reachable.
 * @module
 */
import { Code } from "@connectrpc/connect";
import type { RequestError } from "../../client/errors.ts";
import { api, bearerToken, nodeUrl } from "../core/api.ts";
import { caller, isOnline } from "../core/caller.ts";
import { type Call, lastFailure, poll, refresh } from "../core/query.ts";
import { Store } from "../core/store.ts";

const checkEveryMs = 5_000;
const checkMaxMs = 8_000;

/** The failure of the latest check. */
export const sessionError = new Store<RequestError | undefined>(undefined);

export function watchSession(): void {
  const options = { signal: new AbortController().signal, everyMs: checkEveryMs, timeoutMs: checkMaxMs };
  void poll(
    (call) => api.access.getCaller({}, call),
    ({ data, error }) => {
      const wasOnline = isOnline.value;
      isOnline.set(error?.kind !== "lost");
      sessionError.set(error);
      caller.set(data);
      if (isOnline.value && !wasOnline) refresh();
    },
    options,
  );
  // The first sign of trouble brings the next check forward.
  lastFailure.subscribe((failure) => {
    const isSign = failure?.kind === "lost" || failure?.code === Code.Unauthenticated;
    if (isSign && sessionError.value === undefined && Date.now() - hurriedAtMs > checkEveryMs) {
      hurriedAtMs = Date.now();
      refresh();
    }
  });
  addEventListener("offline", refresh);
  addEventListener("online", refresh);
}

let hurriedAtMs = 0;

/** Turns a token into a session cookie, which scripts can't read. */
export async function signIn(token: string, call: Call): Promise<void> {
  const headers = { authorization: `Bearer ${token}` };
  const signedIn = await api.access.getCaller({}, { ...call, headers });
  await fetch(`${nodeUrl}/v1/session`, { method: "POST", headers, signal: call.signal });
  const byCookie = await api.access.getCaller({}, call).catch(() => undefined);
  if (byCookie?.subject !== signedIn.subject) bearerToken.set(token);
}

export async function signOut({ signal }: Call): Promise<void> {
  bearerToken.set(undefined);
  await fetch(`${nodeUrl}/v1/session`, { method: "DELETE", signal });
}
