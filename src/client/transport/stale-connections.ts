/**
 * Gets a call past the dead connections in the pool of `fetch`. While a process is frozen, as on AWS Lambda, a NAT or
 * proxy may drop its connections silently, and `fetch` has no option to ask for a new one. So if the first call after a
 * freeze gets no response, copies of it are sent. Each takes another connection, until one is alive or new.
 * @module
 */
import type { DescMethodUnary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { pause } from "../common/retry.ts";
import { countFreezes } from "./thaw.ts";

/** Interval between copies. A millisecond is added for each `uploadBytesPerMs` of the request. */
const copyAfterMs = 500;
const uploadBytesPerMs = 1_000;
/** Limit for the copies of one call. */
const copiesMax = 8;
const addressesMax = 100;

/** For each address, the count of freezes when its last answered call began. All clients of a process share it, as they share the pool. */
const freezesAtResponse = new RecentValues<number>(addressesMax);

interface UnaryCall {
  readonly address: string;
  readonly method: DescMethodUnary;
  readonly input: object;
  readonly bytes: number;
  readonly signal: AbortSignal;
}

/** Resolves with the first response. @param send Sends the call, and reads the whole response. */
export async function pastStaleConnections<T>(call: UnaryCall, send: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const { address, signal } = call;
  const freezes = countFreezes();
  const isStale = (freezesAtResponse.get(address) ?? freezes) < freezes;
  const response = await (isStale && isRepeatable(call) ? sendCopies(call, send) : send(signal));
  freezesAtResponse.set(address, Math.max(freezes, freezesAtResponse.get(address) ?? 0));
  return response;
}

/** Whether the call is answered at once, and has the same effect however often it is sent. */
function isRepeatable({ method, input }: UnaryCall): boolean {
  const { producer, waitMs } = input as { producer?: object; waitMs?: number };
  if (method.name === "Append") return producer !== undefined;
  return /^(Read|Get|List|CommitCursor|Acknowledge|(Create|Close|Trim)Stream)/.test(method.name) && !waitMs;
}

async function sendCopies<T>(call: UnaryCall, send: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const ended = new AbortController();
  const end = () => ended.abort();
  call.signal.throwIfAborted();
  call.signal.addEventListener("abort", end);
  const sent = [send(ended.signal)];
  try {
    for (;;) {
      if (sent.length > copiesMax) return await Promise.race(sent);
      const due = pause(copyAfterMs + call.bytes / uploadBytesPerMs, ended.signal);
      const response = await Promise.race([...sent, due]);
      if (response !== undefined) return response;
      ended.signal.throwIfAborted();
      sent.push(send(ended.signal));
    }
  } catch (error) {
    if (sent.length === 1 || call.method.name !== "Append") throw error;
    // The error of one copy doesn't show that no other copy was stored.
    throw new ConnectError(`the outcome is unknown: ${ConnectError.from(error).rawMessage}`, Code.Unavailable);
  } finally {
    end();
  }
}
