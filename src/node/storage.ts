/**
 * The stage that locks the data folder, and recovers it after an unclean stop.
 * @module
 */
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { systemRandom } from "../host/random.ts";
import { openDataFolder } from "../log/data-folder.ts";
import type { DataFolder } from "../log/state/types.ts";
import { Distribution, secondsBuckets } from "../server/service/metrics/scraped-metrics.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { NodeContext } from "./context.ts";
import { logCorruption, logDiscarded } from "./log-texts.ts";

export interface Storage {
  readonly folder: DataFolder;
  /** How long the disk takes to sync. */
  readonly syncSeconds: Distribution;
}

/** @throws {DataFolderError | DiskError | NoSpaceError | RangeError} */
export async function openStorage(context: NodeContext): Promise<Storage> {
  const { options, logger, status, limits, disposal } = context;
  const syncSeconds = new Distribution(secondsBuckets);
  const folder = await openDataFolder({
    path: context.dataFolder,
    ...(options.nodeId === undefined ? {} : { nodeId: options.nodeId }),
    disk: nodeDisk((ms) => syncSeconds.add(ms / 1000)),
    clock: { ...systemClock, nowMicros: context.time.correctedMicros },
    hash: systemHash,
    random: systemRandom,
    idsFrom: metaGroup,
    settings: { ...options.log, appendQueueMaxBytes: limits.appendQueueMaxBytes },
    progress: (done, all) => status.progress(`${done} of ${all} streams recovered`),
    onCorruption: (id, why) => logCorruption(logger, status.streams, id, why),
    onDiscarded: (id, range) => logDiscarded(logger, status.streams, id, range),
  });
  disposal.defer("storage", () => folder.close());
  status.reach({ kind: "storage", folder });
  context.tracer?.start(folder.nodeId);
  return { folder, syncSeconds };
}
