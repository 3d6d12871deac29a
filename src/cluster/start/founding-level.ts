/**
 * A new cluster records its level before any founder is ready, so it can lose a node from then on. The level can't be in
 * the first batch of `_meta`, because founders of all versions must derive the same bytes for that batch.
 * @module
 */
import { sleep, waitAtMost } from "../../base/sleep.ts";
import { systemClock } from "../../host/clock.ts";
import type { NodeId } from "../../raft/types.ts";
import { askWhetherReads } from "../../server/peer/health.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { currentLevel } from "../../wire/features.ts";
import { leaderOf } from "../group-status.ts";
import type { Replicating } from "./replicate.ts";

/** After this long the node starts without the level, as a node of an upgraded cluster does. */
const recordMaxMs = 10_000;
const checkIntervalMs = 20;

/** Does nothing unless this process has just founded the cluster, with no older node. */
export async function recordFoundingLevel(replicating: Replicating, streams: LocalStreams): Promise<void> {
  const { options, node, founders, membership, others, driver } = replicating;
  if (founders.length === 0) return;
  // A handshake still counts if its sender has died since. But not all founders have exchanged one.
  const supports = async (founder: NodeId) =>
    founder === node ||
    (membership.supportsLevel(founder, currentLevel) ??
      (await others.ask(founder, (transport) => askWhetherReads(transport, founder, currentLevel))));
  const endMs = systemClock.monotonicMs() + recordMaxMs;
  let failure: unknown;
  while (!streams.features.includes(currentLevel)) {
    const answers = await Promise.all(founders.map(supports));
    if (answers.includes(false)) return;
    const remainingMs = endMs - systemClock.monotonicMs();
    if (remainingMs <= 0) {
      const hint = 'Run "tailrace cluster finalize" when all nodes are up';
      options.logger.warn({ err: failure }, `Cannot record that the new cluster has no older node. ${hint}`);
      return;
    }
    const meta = driver.core.group(metaGroup);
    if (meta && leaderOf(meta) === node && !answers.includes(undefined)) {
      try {
        await waitAtMost(systemClock, streams.useFeature(currentLevel), remainingMs);
      } catch (error) {
        failure = error;
      }
    }
    await sleep(systemClock, checkIntervalMs);
    options.fault.throwIfRaised();
  }
}
