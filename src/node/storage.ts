/**
 * The stage that locks the data folder, and recovers it after an unclean stop.
 * @module
 */
import { systemHash } from "../host/hash.ts";
import { openDataFolder } from "../log/data-folder.ts";
import { PurgeSchedule } from "../log/purge-schedule.ts";
import type { DataFolder } from "../log/state/types.ts";
import { Distribution, secondsBuckets } from "../metrics/scraped-metrics.ts";
import { metaGroup } from "../stream/meta-log.ts";
import { checkJournalFits, lackOfInodes, lackOfMemory } from "./capacity.ts";
import type { NodeContext } from "./context.ts";
import { logCorruption, logDiscarded, logQuarantined } from "./log-texts.ts";

export interface Storage {
  readonly folder: DataFolder;
  readonly purges: PurgeSchedule;
  /** How long the disk takes to sync. */
  readonly syncSeconds: Distribution;
}

/** @throws {StartError | DataFolderError | DiskError | NoSpaceError | RangeError} */
export async function openStorage(context: NodeContext): Promise<Storage> {
  const { host, options, logger, status, disposal } = context;
  await checkCapacity(context);
  const syncSeconds = new Distribution(secondsBuckets);
  const folder = await openDataFolder({
    path: context.dataFolder,
    ...(options.nodeId === undefined ? {} : { nodeId: options.nodeId }),
    disk: host.timedDisk((ms) => syncSeconds.add(ms / 1000)),
    clock: { ...host.clock, nowMicros: context.time.correctedMicros },
    hash: systemHash,
    random: host.random,
    idsFrom: metaGroup,
    settings: context.log,
    progress: (done, all) => status.progress(`${done} of ${all} streams recovered`),
    onCorruption: (id, damage) => logCorruption(logger, status.streams, id, { damage, folder: context.dataFolder }),
    onDiscarded: (id, range) => logDiscarded(logger, status.streams, id, range),
    onQuarantined: (id, kept) => logQuarantined(logger, status.streams, id, kept),
  });
  disposal.defer("storage", () => folder.close());
  // This ends the waits of the start.
  void folder.failed.then(context.fault.raise);
  const purges = await PurgeSchedule.open({ folder, path: context.dataFolder, disk: host.disk, clock: host.clock });
  status.reach({ kind: "storage", folder });
  context.tracer?.start(folder.nodeId);
  return { folder, purges, syncSeconds };
}

/** Rejects a `streams_max` that the journal can't hold, and warns of too little memory and too few inodes. */
async function checkCapacity({ host, options, logger, limits, budgets, log, dataFolder }: NodeContext): Promise<void> {
  const disk = host.disk;
  await disk.makeFolder(dataFolder, { isPrivate: true });
  const space = await disk.space(dataFolder);
  const wanted = { streamsMax: limits.streamsMax, isInCluster: options.cluster !== undefined, log };
  checkJournalFits(wanted, space);
  for (const lack of [lackOfMemory(budgets, wanted, host.memoryLimitBytes()), lackOfInodes(wanted, space)]) {
    if (lack !== undefined) logger.warn(`${lack.why}. ${lack.todo}`);
  }
}

/** The time of the newest batch in any log, or 0. */
export function lastAppendMicros(folder: DataFolder): number {
  let micros = 0;
  for (const id of folder.groups()) micros = Math.max(micros, folder.peek(id)?.durableEnd.appendTimeMicros ?? 0);
  return micros;
}
