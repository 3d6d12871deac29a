/**
 * Removes deleted data from the files that streams share: the journal and `_consumers`. docs/reference/erasure.md
 * promises the times.
 * @module
 */
import { every } from "../base/every.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { ConsumerLog } from "../consumer/consumer-log.ts";
import { purgeIntervalMicros } from "../log/purge-schedule.ts";
import { consumersName } from "../model/stream-name.ts";
import { isLeadershipError } from "../replica/replica-errors.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { baseMicrosOf } from "../stream/retention.ts";
import type { NodeContext } from "./context.ts";
import type { Storage } from "./storage.ts";

const checkMaxIntervalMs = 10_000;
/** After a failure, the next check comes this many intervals later. */
const retryIntervals = 6;
const warningIntervalMs = 3_600_000;
/** A check of `_consumers` may visit every key. */
const consumersCheckMicros = 3_600e6;

export function startPurges(context: NodeContext, storage: Storage, streams: LocalStreams, log: ConsumerLog): void {
  const { folder, purges } = storage;
  repeat(context, "the journal", async () => {
    if (!purges.isDue) return;
    // Relocating a corrupt batch would stop the node.
    if (folder.journalCorruption !== undefined) throw new Error(`it is corrupt: ${folder.journalCorruption}`);
    if (await purges.purge()) context.logger.info("Purged deleted records from the journal");
  });

  let checkedMicros = 0;
  repeat(context, consumersName, async () => {
    const nowMicros = context.time.correctedMicros();
    const [stream] = streams.list({ prefix: consumersName, limit: 1 }).streams;
    const replica = stream?.log.replica;
    if (stream === undefined || replica?.status.leadership.kind !== "here") return;
    if (Math.abs(nowMicros - checkedMicros) < consumersCheckMicros) return;
    if (Math.abs(nowMicros - (await baseMicrosOf(replica))) >= purgeIntervalMicros) {
      if (folder.noSpace) throw folder.noSpace;
      await log.purge(stream, replica);
    }
    checkedMicros = nowMicros;
  });
}

function repeat({ host, options, logger, disposal }: NodeContext, place: string, check: () => Promise<void>): void {
  const intervalMs = Math.min(options.retentionIntervalMs ?? checkMaxIntervalMs, checkMaxIntervalMs);
  let pauseMs = intervalMs;
  let warnsFromMs = 0;
  const failed = (error: unknown) => {
    pauseMs = retryIntervals * intervalMs;
    if (isLeadershipError(error) || host.clock.monotonicMs() < warnsFromMs) return;
    warnsFromMs = host.clock.monotonicMs() + warningIntervalMs;
    const why = errorMessageOf(error);
    logger.warn(`Cannot purge deleted data from ${place}: ${why}. It stays until you fix that; the node keeps trying`);
  };
  const run = () => {
    pauseMs = intervalMs;
    return check().catch(failed);
  };
  const timer = every(host.clock, () => pauseMs, run);
  disposal.defer("background", () => {
    timer.cancel();
    warnsFromMs = Number.POSITIVE_INFINITY;
  });
}
