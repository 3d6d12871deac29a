/**
 * A node's log messages about its data folder and about fatal errors.
 * @module
 */
import type { Logger } from "pino";
import type { Host } from "../host/host.ts";
import { isOutOfMemory, outOfMemoryMessage } from "../host/out-of-memory.ts";
import type { DataFolder } from "../log/state/types.ts";
import { diskAdvice, freeSpaceReserve } from "../model/disk-advice.ts";
import { DataFolderError, DiskError, type NoSpaceError } from "../model/disk-errors.ts";
import { repairStep } from "../model/repair-advice.ts";
import { metaGroup } from "../model/stream-name.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { StartError } from "./start-checks.ts";

/** Logs the result of opening the data folder: a summary line, and one line for each corrupt log. */
export function logStart(folder: DataFolder, streams: LocalStreams, logger: Logger): void {
  const { report } = folder;
  const seconds = (report.durationMs / 1000).toFixed(3);
  switch (report.kind) {
    case "created":
      logger.info("Created the data folder");
      break;
    case "clean":
      logger.info(report, `Opened the data folder after a clean stop: ${report.groups} streams, in ${seconds} s`);
      break;
    case "recovered":
      logger.info(
        report,
        `Recovered the data folder after an unclean stop, in ${seconds} s: kept ${report.unflushedBatches} batches in the journal and ` +
          `${report.keptBytes} bytes in segments, removed ${report.truncatedBytes} bytes and ${report.droppedBatches} batches of ` +
          `interrupted writes`,
      );
      break;
  }
  if (!report.isEndChecked) {
    logger.warn(
      "Cannot check that the journal still has its newest appends: journal/synced is missing or invalid. " +
        "That is normal if an older version wrote this data folder. Otherwise check the disk, and verify your latest receipts",
    );
  }
  for (const group of folder.corruptGroups()) {
    const damage = folder.peek(group)?.corruption;
    if (damage !== undefined) logCorruption(logger, streams, group, { damage, folder: folder.path });
  }
}

export function warnOfFileSystem(host: Host, dataFolder: string, logger: Logger): void {
  const costly = host.costlyFileSystem(dataFolder);
  if (costly === undefined) return;
  logger.warn({ dataFolder, fileSystem: costly.name }, `The data folder is on ${costly.name}: ${costly.cost}`);
}

export function warnOfUsage(logger: Logger, usedBytes: number, maxBytes: number): void {
  const percent = Math.round((100 * usedBytes) / maxBytes);
  logger.warn(
    { usedBytes, maxBytes },
    `The streams hold ${usedBytes} bytes, ${percent} % of the limit stored_max_bytes. At ${maxBytes} bytes ` +
      "appends are rejected. Trim or delete streams, shorten their retention, or raise the limit",
  );
}

export function logQuarantined(
  logger: Logger,
  streams: LocalStreams | undefined,
  id: number,
  folder: string | undefined,
): void {
  const outcome =
    folder === undefined
      ? "was deleted, because the disk is too full to keep it"
      : `is now in ${folder} in the data folder. It may have records that no replica has. Delete it when you no longer need it`;
  logger.warn({ streamId: id, folder }, `${describeStream(streams, id)}: the earlier copy on this node ${outcome}`);
}

export function logDiscarded(
  logger: Logger,
  streams: LocalStreams | undefined,
  id: number,
  range: { readonly startOffset: number; readonly endOffset: number },
): void {
  logger.warn(
    { streamId: id, ...range },
    `${describeStream(streams, id)}: this node discarded its records at offsets ${range.startOffset} to ${range.endOffset - 1}, ` +
      "because the new leader doesn't have them. They were never acknowledged, unless another node has lost data",
  );
}

export function logCorruption(
  logger: Logger,
  streams: LocalStreams | undefined,
  id: number,
  { damage, folder }: { damage: string; folder: string },
): void {
  const stream = describeStream(streams, id);
  logger.error(
    { streamId: id, damage },
    `${stream} is corrupt and accepts no appends: ${damage}. If this persists while all nodes run, ${repairStep({ folder })}`,
  );
}

/** @param streamId Undefined for the journal. */
export function logUnreadable(logger: Logger, streams: LocalStreams, streamId: number | undefined, err: unknown): void {
  const what = streamId === undefined ? "The journal" : describeStream(streams, streamId);
  logger.error({ err, streamId }, `${what} can't be read. Check the disk, and replace it if it is failing`);
}

export function logFullDisk(why: NoSpaceError, logger: Logger): void {
  const which = why.code === freeSpaceReserve ? "Appends" : "Some appends";
  logger.error(`${which} are rejected: ${why.message}. ${diskAdvice(why.code).todo}`);
}

/** Returns the reason that `/readyz` reports. */
export function logDiskFailure(error: Error, logger: Logger): string {
  const { why, todo } = diskAdvice(error instanceof DiskError ? error.code : "unknown");
  logger.fatal({ err: error }, `The node is stopping: ${why}. ${error.message}. ${todo}`);
  return "the node's disk failed";
}

/** Logs a fatal error, and returns the reason that `/readyz` reports. */
export function logFault(error: Error, logger: Logger): string {
  if (error instanceof DataFolderError || error instanceof StartError) {
    logger.fatal(`${error.message}. ${error.todo}`);
    return error.message;
  }
  if (isOutOfMemory(error)) {
    logger.fatal({ err: error }, outOfMemoryMessage);
    return "the node is out of memory";
  }
  logger.fatal({ err: error }, "The node is stopping after an internal error. Please report it");
  return "the node had an internal error";
}

/** @param streams Undefined until the catalogue is open. */
function describeStream(streams: LocalStreams | undefined, id: number): string {
  if (id === metaGroup) return "The catalogue";
  const name = streams?.catalogue.stream(id)?.creation.name;
  return name === undefined ? `The stream with id ${id}` : `Stream ${JSON.stringify(name)} (id ${id})`;
}
