/**
 * Lets the keep-alives of many writers wait in a few calls of KeepAliveMany. They have been routed one by one, and each
 * gets its own outcome, so retries and failover work as for any keep-alive.
 * - An open call can't grow. So a new call replaces the open ones that are no larger than itself, as in a binary counter.
 *   That leaves few calls, and a large one is not sent again for a few newcomers.
 * - The copies of a late keep-alive never share a call, so that one of them gets past a frozen node behind a proxy.
 * - The waits in a call end together, with the earliest one. A process with no other work can then exit.
 * @module
 */
import { Code, ConnectError, type ContextValues, createContextValues, type Transport } from "@connectrpc/connect";
import { type KeepAliveRequest, type KeepAliveResponse, StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { once } from "../common/client.ts";
import { marked, toRequestError } from "../common/errors.ts";
import { pause } from "../common/retry.ts";
import { isBun, isWorkerd } from "../common/sharing.ts";
import type { Token } from "../common/token.ts";
import { type Detour, detourKey, type RoutedCall } from "../transport/detour.ts";
import { failureOf, isRenewable } from "../transport/fetch-transport.ts";
import { errorOf, separateMs } from "./joined-appends.ts";

const requestMaxKeepAlives = 500;
/** How long a keep-alive waits for others. */
const gatherMs = 50;
/** Up to this many keep-alives of a group have calls of their own. */
const separateMax = 4;
/** Limit on the process's keep-alives that wait at a node in calls of their own, as they must at an older node. */
const heldMax = isBun ? 128 : Infinity;

interface Waiting {
  readonly call: RoutedCall;
  /** With undefined, the keep-alive is sent by itself. */
  readonly resolve: (response: KeepAliveResponse | undefined) => void;
  readonly reject: (error: unknown) => void;
  /** The call that it is in, or will be. */
  joined: Joined;
}

interface Joined {
  readonly unanswered: Set<Waiting>;
  readonly ended: AbortController;
  /** When the waits end. */
  endMs: number;
}

/** The keep-alives for one node that have the same token, wait, deadline and number of earlier tries. */
interface Group {
  count: number;
  gathering: Joined | undefined;
  readonly open: Set<Joined>;
}

interface Destination {
  readonly groups: Map<Token | undefined, Map<string, Group>>;
  hasAnswered: boolean;
  separateUntilMs: number;
}

const destinations = new WeakMap<Transport, Destination>();
/** How often each request has been sent. The copies that `race.ts` makes have the same request object. */
const tries = new WeakMap<object, number>();
let held = 0;

/** The context for calls of KeepAlive that may be joined with others. The requests of a Worker can't share a call. */
export function joinedKeepAlives(): ContextValues | undefined {
  return isWorkerd ? undefined : createContextValues().set(detourKey, join);
}

const join: Detour = async (call, finish) => {
  const { node, token, input, timeoutMs } = call;
  const destination: Destination = destinations.get(node) ?? {
    groups: new Map(),
    hasAnswered: false,
    separateUntilMs: 0,
  };
  destinations.set(node, destination);
  if (Date.now() < destination.separateUntilMs) return await sendSeparately(call, finish);
  tries.set(input, (tries.get(input) ?? 0) + 1);
  const key = `${waitMsOf(call)} ${timeoutMs} ${tries.get(input)}`;
  const groups = destination.groups.get(token) ?? new Map<string, Group>();
  const group = groups.get(key) ?? { count: 0, gathering: undefined, open: new Set() };
  destination.groups.set(token, groups.set(key, group));
  group.count++;
  try {
    const response = await gather(destination, group, call);
    return await (response ? finish(response) : sendSeparately(call, finish));
  } finally {
    if (--group.count === 0) groups.delete(key);
    if (groups.size === 0) destination.groups.delete(token);
  }
};

/** Beyond `heldMax`, a keep-alive waits in the client, so only the next one reports a stop. */
const sendSeparately: Detour = async (call, finish) => {
  const waitMs = waitMsOf(call);
  if (waitMs === 0) return await finish(undefined);
  if (held < heldMax) {
    held++;
    return await finish(undefined).finally(() => held--);
  }
  Object.assign(call.input, { waitMs: 0 });
  const waited = pause(waitMs, call.signal, true);
  const response = await finish(undefined);
  await waited;
  return response;
};

function gather(destination: Destination, group: Group, call: RoutedCall): Promise<KeepAliveResponse | undefined> {
  let joined = group.gathering;
  if (joined === undefined || joined.unanswered.size === requestMaxKeepAlives || joined.ended.signal.aborted) {
    const next: Joined = { unanswered: new Set(), ended: new AbortController(), endMs: 0 };
    joined = group.gathering = next;
    void pause(gatherMs, undefined, true).then(() => {
      if (group.gathering === next) group.gathering = undefined;
      if (group.count <= separateMax) for (const { resolve } of next.unanswered) resolve(undefined);
      else if (next.unanswered.size > 0) void send(destination, group, next, call);
    });
  }
  return waitIn(joined, call);
}

function waitIn(joined: Joined, call: RoutedCall): Promise<KeepAliveResponse | undefined> {
  const { signal } = call;
  let leave = () => {};
  return new Promise<KeepAliveResponse | undefined>((resolve, reject) => {
    const waiting: Waiting = { call, resolve, reject, joined };
    joined.unanswered.add(waiting);
    leave = () => {
      const { unanswered, ended } = waiting.joined;
      reject(failureOf(signal?.reason, signal ?? ended.signal));
      if (unanswered.delete(waiting) && unanswered.size === 0) ended.abort();
    };
    signal?.addEventListener("abort", leave);
    if (signal?.aborted) leave();
  }).finally(() => signal?.removeEventListener("abort", leave));
}

/** Moves the keep-alives of smaller calls into a new one, and ends those calls. */
function absorb(joined: Joined, open: ReadonlySet<Joined>, nowMs: number): void {
  const { unanswered } = joined;
  for (const other of [...open].sort((a, b) => a.unanswered.size - b.unanswered.size)) {
    const { size } = other.unanswered;
    if (size > unanswered.size || size + unanswered.size > requestMaxKeepAlives) return;
    // A call that is due must meet its own deadline.
    if (size === 0 || other.endMs < nowMs + gatherMs) continue;
    joined.endMs = Math.min(joined.endMs, other.endMs);
    for (const waiting of other.unanswered) unanswered.add(Object.assign(waiting, { joined }));
    other.unanswered.clear();
    other.ended.abort();
  }
}

async function send(destination: Destination, { open }: Group, joined: Joined, first: RoutedCall): Promise<void> {
  const { unanswered, ended } = joined;
  const nowMs = Math.round(performance.now());
  joined.endMs = nowMs + waitMsOf(first);
  absorb(joined, open, nowMs);
  open.add(joined);
  const all = [...unanswered];
  const waitMs = joined.endMs - nowMs;
  const timeoutMs = first.timeoutMs && first.timeoutMs - waitMsOf(first) + waitMs;
  try {
    const request = once({ keepAlives: all.map(({ call }) => ({ ...call.input, waitMs })) });
    const { keepAliveMany } = StreamService.method;
    const response = await first.node.stream(keepAliveMany, ended.signal, timeoutMs, undefined, request, first.context);
    for await (const { results } of response.message) {
      destination.hasAnswered = true;
      for (const result of results) {
        const waiting = all[result.keepAlive];
        if (waiting === undefined || !unanswered.delete(waiting)) continue;
        if (result.kept) waiting.resolve(result.kept);
        else fail(waiting, errorOf(result));
      }
    }
    if (unanswered.size > 0) {
      throw marked(new ConnectError("the keep-alive got no result", Code.Unavailable), { isNodeUp: true });
    }
  } catch (error) {
    if (ended.signal.aborted) return;
    const { code, isThrottled, isPassing, detail } = toRequestError(error);
    const isAboutNode =
      isThrottled || code === Code.Unauthenticated || (isPassing && (detail || destination.hasAnswered));
    if (!isAboutNode) destination.separateUntilMs = Date.now() + separateMs;
    for (const waiting of unanswered) {
      if (isAboutNode || isPassing) fail(waiting, error);
      else waiting.resolve(undefined);
    }
  } finally {
    open.delete(joined);
  }
}

/** Only a call of its own renews a token that has expired. That call doesn't wait, so it is soon over. */
function fail({ call, resolve, reject }: Waiting, error: unknown): void {
  if (isRenewable(error, call.token)) {
    Object.assign(call.input, { waitMs: 0 });
    resolve(undefined);
  } else reject(error);
}

function waitMsOf({ input }: RoutedCall): number {
  return (input as Partial<KeepAliveRequest>).waitMs ?? 0;
}
