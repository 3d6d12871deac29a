/**
 * A new cluster records its level before any founder is ready, so it can lose a node from then on. The level can't be in
 * the first batch of `_meta`, because founders of all versions must derive the same bytes for that batch.
 * @module
 */
import { sleep, waitAtMost } from "../../base/sleep.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { leaderOf } from "../common/group-status.ts";
import type { Replicating } from "./replicate.ts";

/** After this long the node starts, and goes on trying in the background. */
const startMaxWaitMs = 10_000;
const checkIntervalMs = 20;
const retryAfterMs = 1_000;

/** Each founder runs this at each start, so the level is recorded whichever of them fails, and whenever. */
export async function recordFoundingLevel(replicating: Replicating, streams: LocalStreams): Promise<void> {
  const { options, foundingLevels, driver } = replicating;
  if (foundingLevels.length === 0) return;
  const recording = recordAsLeader(replicating, streams).catch(options.fault.raise);
  // A restarted node serves without a leader.
  if (driver.core.group(metaGroup)?.commitIsCurrent !== true) return;
  await options.fault.race(waitAtMost(options.host.clock, recording, startMaxWaitMs));
}

async function recordAsLeader(
  { options, node, membership, driver, foundingLevels }: Replicating,
  streams: LocalStreams,
): Promise<void> {
  let isStopped = false;
  options.disposal.defer("streams", () => {
    isStopped = true;
  });
  while (!isStopped) {
    const level = foundingLevels.find((one) => !streams.catalogue.uses(one));
    if (level === undefined) return;
    // An older node has joined meanwhile, or a founder was downgraded.
    if (membership.members().some(({ id }) => membership.supportsLevel(id, level) === false)) return;
    const meta = driver.core.group(metaGroup);
    try {
      if (meta && leaderOf(meta) === node) await streams.meta.append({ kind: "featureUsed", feature: level });
      else await sleep(options.host.clock, checkIntervalMs);
    } catch (error) {
      options.logger.debug({ err: error }, "Cannot record yet that the new cluster has no older node");
      if (!isStopped) await sleep(options.host.clock, retryAfterMs);
    }
  }
}
