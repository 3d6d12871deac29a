/**
 * Gives changes the stamps and ids that `repeats.ts` asks for. A node hands out both in a rejection, so they need no
 * other permission than the change itself.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { noStamp, stampHeader, stampTriesMax, unknownStreamId } from "../../model/stamp.ts";
import { marksOf, toRequestError } from "../common/errors.ts";
import { guardsOf, may, Way } from "./repeats.ts";

const stampsMax = 100;
/** By cluster and service. All clients of a process share them, so a client for each request needs no further try. */
let stamps = new RecentValues<string>(stampsMax);

/**
 * Adds stamps to the calls that need them, and marks the failures after which a call must not be repeated.
 * @param cluster Any text that tells the cluster from others. A wrong stamp only costs a try.
 */
export function guarded(transport: Transport, cluster: string): Transport {
  return {
    stream: (...call) => transport.stream(...call),
    async unary(method, signal, timeoutMs, given, input, context) {
      const call = { method: method.name, input, header: given };
      const key = guardsOf(call).includes("stamp") && `${cluster} ${method.parent.name}`;
      let stamp = key && (stamps.get(key) ?? noStamp);
      let followsLostTry: boolean | undefined;
      for (let tries = 1; ; tries++) {
        if (stamp) {
          call.header = new Headers(given);
          call.header.set(stampHeader, stamp);
        }
        try {
          return await transport.unary(method, signal, timeoutMs, call.header, call.input, context);
        } catch (error) {
          const failure = toRequestError(error, signal);
          const { detail, reason } = failure;
          followsLostTry ||= marksOf(failure).followsLostTry;
          const { streamId } = call.input as { streamId?: bigint };
          if (key && reason === "STALE_STAMP" && tries < stampTriesMax) {
            stamp = detail?.stamp ?? noStamp;
            stamps.set(key, stamp);
          } else if (key && reason === "STREAM_REPLACED" && method.name === "Append" && !streamId && detail?.streamId) {
            call.input = { ...input, streamId: detail.streamId };
          } else {
            const isFinal = failure.kind !== "unreachable" && !may(Way.repeat, call);
            Object.assign(marksOf(failure), { isFinal, streamId, followsLostTry });
            throw error;
          }
        }
      }
    },
  };
}

/**
 * Changes the stream that has a name now, and no later one.
 * @param send Sends the change with this `streamId`, and may repeat it. The first call only learns the id.
 */
export function byId<T>(send: (streamId: bigint) => Promise<T>): Promise<T> {
  return send(BigInt(unknownStreamId)).catch((error) => {
    const { reason, detail } = toRequestError(error);
    if (reason !== "STREAM_REPLACED" || !detail?.streamId) throw error;
    return send(detail.streamId);
  });
}

/** For programs that must behave the same however often they run in one process. */
export function forgetStamps(): void {
  stamps = new RecentValues(stampsMax);
}
