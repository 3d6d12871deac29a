/**
 * Connects push to the node's streams and cluster.
 * @module
 */
import { collectAfterGrowth } from "../host/garbage.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import type { Push } from "../push/push.ts";
import { isLeadershipError } from "../replica/replica-errors.ts";
import type { ClusterView } from "../routing/cluster-view.ts";
import type { NodeContext } from "./context.ts";
import type { GuardedStreams } from "./policy.ts";
import type { Storage } from "./storage.ts";
import { watchEndsOf } from "./stream-ends.ts";

/** Reads, searches by time and encodings leave several times their size as garbage. */
const garbageMaxBytes = 72 << 20;

export function startPush(
  push: Push,
  context: NodeContext,
  storage: Storage,
  guarded: GuardedStreams,
  view: ClusterView,
): void {
  const { streams, routing } = guarded;
  push.start({
    local: streams,
    streams: routing?.routed ?? streams,
    clusterId: Buffer.from(streams.catalogue.facts.clusterId).toString("hex"),
    nodeId: context.status.nodeId,
    access: context.push,
    watchEnds: watchEndsOf(context, guarded, storage),
    useFeature: (feature, action) => view.features.use([feature], action),
    checkKey: async (fingerprint, action) => await view.features.nodes.checkPushKey(fingerprint, action),
    pairsMax: context.options.thresholds?.pushPairsMax ?? defaultThresholds.pushPairsMax,
    collect: collectAfterGrowth(garbageMaxBytes),
    random: context.host.random.fraction,
    failed(error) {
      if (error instanceof TailraceError || isLeadershipError(error)) return;
      context.logger.error({ err: error }, "Cannot push records. The node tries again");
    },
  });
  context.disposal.defer("push", (limits) => push.drain(limits.pushMaxMs()));
  context.disposal.defer("auditLog", () => push.stop());
}
