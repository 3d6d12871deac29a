/**
 * Asks the cluster to resume the streams whose only copy was repaired in this node's folder, until all have resumed.
 * @module
 */
import { isBug } from "../../base/assert.ts";
import { every } from "../../base/every.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { keepRepaired, repairedIn } from "../../log/repaired-marker.ts";
import type { Proposals } from "../../peer/leader-rpcs.ts";
import { itself } from "../../routing/peers.ts";
import { startedMaxMs } from "../common/admin-context.ts";
import type { Routing } from "./route.ts";

/** Each round lists the copies of all nodes, so the pause grows with the number of streams. */
const pausePerStreamMs = 0.25;
const idsPerRequestMax = 10_000;

/** @returns A function that says why the streams have to wait, and what to do. */
export function resumeRepairedStreams(
  { options, node, streams, resumeHints }: Routing,
  cluster: Proposals,
): () => string | undefined {
  const { dataFolder, logger, fault, disposal } = options;
  let obstacle: string | undefined;
  const report = (why: string | undefined) => {
    if (why && why !== obstacle && !options.isStopping()) logger.warn(`Repaired streams can't resume yet. ${why}`);
    obstacle = why;
  };
  const round = async () => {
    const ids = await repairedIn(options.host.disk, dataFolder);
    if (ids.length === 0) {
      timer.cancel();
      return report(undefined);
    }
    const parts = [];
    for (let at = 0; at < ids.length; at += idsPerRequestMax)
      parts.push(await cluster.resumeRepaired({ node, ids: ids.slice(at, at + idsPerRequestMax) }, itself));
    const waitingIds = parts.flatMap((part) => part.waitingIds);
    const missing = [...new Set(parts.flatMap((part) => part.missing))];
    await keepRepaired(options.host.disk, dataFolder, waitingIds);
    const hint = `Start ${missing.join(", ")}, which may have the lost records. To do without, see "tailrace cluster recover"`;
    resumeHints.clear();
    const streamHint = `The stream was repaired. ${hint}`;
    for (const id of missing.length > 0 ? waitingIds : []) resumeHints.set(id, streamHint);
    report(missing.length > 0 ? hint : undefined);
  };
  // The first pause lets gossip find the observers.
  const pauseMs = () => startedMaxMs + pausePerStreamMs * streams.count;
  const timer = every(options.host.clock, pauseMs, () =>
    round().catch((error: unknown) => (isBug(error) ? fault.raise(error) : report(errorMessageOf(error)))),
  );
  disposal.defer("streams", () => timer.cancel());
  return () => obstacle && `its repaired streams can't resume yet. ${obstacle}`;
}
