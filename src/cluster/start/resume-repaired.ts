/**
 * Asks the cluster to resume the streams whose only copy was repaired in this node's folder, until all have resumed.
 * @module
 */
import { isBug } from "../../base/assert.ts";
import { every } from "../../base/every.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { systemClock } from "../../host/clock.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { keepRepaired, repairedIn } from "../../log/repaired-marker.ts";
import type { Proposals } from "../../peer/leader-rpcs.ts";
import { itself } from "../../routing/peers.ts";
import { startedMaxMs } from "../admin-context.ts";
import type { Routing } from "./route.ts";

/** Each round lists the copies of all nodes, so the pause grows with the number of streams. */
const pausePerStreamMs = 0.25;

export function resumeRepairedStreams({ options, node, streams }: Routing, cluster: Proposals): void {
  const { dataFolder, logger, fault, disposal } = options;
  let reported: string | undefined;
  const report = (why: string) => {
    if (why !== reported && !options.isStopping()) logger.warn(`Repaired streams can't resume yet. ${why}`);
    reported = why;
  };
  const round = async () => {
    const ids = await repairedIn(nodeDisk(), dataFolder);
    if (ids.length === 0) return timer.cancel();
    const { waitingIds, missing } = await cluster.resumeRepaired({ node, ids }, itself);
    await keepRepaired(nodeDisk(), dataFolder, waitingIds);
    if (missing.length > 0)
      report(
        `Start ${missing.join(", ")}, which may have the lost records. To do without, see "tailrace cluster recover"`,
      );
  };
  // The first pause lets gossip find the observers.
  const pauseMs = () => startedMaxMs + pausePerStreamMs * streams.count;
  const timer = every(systemClock, pauseMs, () =>
    round().catch((error: unknown) => (isBug(error) ? fault.raise(error) : report(errorMessageOf(error)))),
  );
  disposal.defer("streams", () => timer.cancel());
}
