/**
 * Combines the ends of this node's streams with those of every other member. All replicas report, not only leaders, so
 * no change of leader can lose a report.
 * @module
 */

import type { Routing } from "../cluster/start/route.ts";
import { mayBeUp } from "../model/member.ts";
import { watchPeerEnds } from "../peer/watch-ends.ts";
import type { WatchEnds } from "../push/types.ts";
import { localEnds, type StreamEnd } from "../stream/stream-ends.ts";
import type { NodeContext } from "./context.ts";
import type { GuardedStreams } from "./policy.ts";
import type { Storage } from "./storage.ts";

export function watchEndsOf({ host, fault }: NodeContext, guarded: GuardedStreams, { folder }: Storage): WatchEnds {
  const { streams, routing } = guarded;
  return (watched, listener) => {
    const stopping = new AbortController();
    const report = (ends: readonly StreamEnd[]) => {
      try {
        if (!stopping.signal.aborted) listener(ends);
      } catch (error) {
        // Otherwise a bug in the listener would pass for a failed call, and be retried for ever.
        fault.raise(error);
      }
    };
    const watchHere = async () => {
      for await (const ends of localEnds({ folder, streams }, watched, host.clock, stopping.signal)) report(ends);
    };
    watchHere().catch(fault.raise);
    const stopOthers = routing && watchOthers(routing, watched, report);
    return () => {
      stopping.abort();
      stopOthers?.();
    };
  };
}

function watchOthers(
  { options: { host }, membership, clusterId, connect }: Routing,
  ...[watched, listener]: Parameters<WatchEnds>
) {
  const watches = new Map<string, { readonly peerAddress: string; readonly stop: () => void }>();
  const followMembers = () => {
    const others = membership.members().filter((member) => !member.isSelf && mayBeUp(member));
    for (const [node, watch] of watches) {
      if (others.some(({ id, peerAddress }) => id === node && peerAddress === watch.peerAddress)) continue;
      watch.stop();
      watches.delete(node);
    }
    for (const { id, peerAddress } of others) {
      if (watches.has(id)) continue;
      const connection = connect(`http://${peerAddress}`, { node: id });
      const stop = watchPeerEnds({ connection, clusterId, ...watched, listener, clock: host.clock });
      watches.set(id, { peerAddress, stop });
    }
  };
  const stopFollowing = membership.onChange(followMembers);
  followMembers();
  return () => {
    stopFollowing();
    for (const { stop } of watches.values()) stop();
    watches.clear();
  };
}
