/**
 * Repairs a corrupt log with batches from the other voters and the observers. If the voters' batches don't match the log's digest chain, the
 * only remedy is to rebuild the replica.
 * @module
 */

import { AssertionError } from "../base/assert.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { GroupLog } from "../log/state/types.ts";
import { DiskError } from "../model/disk-errors.ts";
import { type NodeId, nodeOf } from "../raft/types.ts";
import type { ReplicaGroup } from "./replica-group.ts";

/** Maximum bytes requested from another replica at a time. A longer corrupt range can't be repaired in place. */
const rangeMaxBytes = 8 << 20;

/** Delay after a failed attempt. It doubles after each pass over all voters. */
const retryMinMs = 100;
const retryMaxMs = 10_000;

/** How badly a repair is going. A failure is reported only if it is more severe than all earlier ones. */
const Severity = { none: 0, late: 1, hopeless: 2 } as const;

/**
 * Repairs a log from `index` on until its chain is valid. Keeps asking the voters round robin, because all of them may be
 * unavailable for a while.
 * @returns False if the other voters have trimmed the corrupt range. A trim or a replacement of the local log will then
 * drop it too.
 */
export async function repairFromOthers(replica: ReplicaGroup, index: number): Promise<boolean> {
  const { driver, group, log } = replica;
  const { net, node: self, observers } = driver.options;
  let from: number | undefined = index;
  let retryMs = retryMinMs;
  /** Voters whose batches didn't match the log in this pass. */
  const mismatched = new Set<NodeId>();
  let haveCaughtUp = false;
  let reported: number = Severity.none;
  for (let attempt = 1; from !== undefined && replica.isOpen; attempt++) {
    const bad: number = from;
    const voters = (replica.state?.log.voters ?? []).map(nodeOf);
    const others = [...new Set([...voters, ...(observers?.() ?? [])])].filter((node) => node !== self);
    const isMajority = (nodes: number) => nodes > voters.length / 2;
    const node = others[attempt % Math.max(others.length, 1)];
    let why = "no other running node has a copy";
    try {
      if (node !== undefined) {
        const { batches, baseIndex } = await net.range(node, group, bad, rangeMaxBytes);
        // An observer's copy may be from before a recovery. Only batches that fit the chain of digests are taken from it.
        const isVoter = voters.includes(node);
        if (isVoter && baseIndex > bad && replica.changing === 0) {
          log.ignoreCorruption();
          return false;
        }
        if (isVoter && batches.length > 0) mismatched.add(node);
        await log.repair(bad, batches);
        from = (await log.selfCheck())?.index;
        mismatched.clear();
        haveCaughtUp = false;
        retryMs = retryMinMs;
        continue;
      }
    } catch (error) {
      // Other nodes may send anything, so only a failed assertion counts as a local bug.
      if (error instanceof AssertionError || error instanceof DiskError) throw error;
      why = `${node}: ${errorMessageOf(error)}`;
    }
    if (attempt % Math.max(others.length, 1) === 0) {
      // Voters that were still catching up may have sent too few batches. So the repair counts as hopeless only if
      // their batches still don't match after they have caught up.
      const isHopeless = haveCaughtUp && isMajority(mismatched.size);
      const isLate = retryMs === retryMaxMs;
      const severity = isHopeless ? Severity.hopeless : isLate ? Severity.late : Severity.none;
      if (severity > reported) {
        reported = severity;
        const offset = await offsetOf(log, bad).catch(() => log.base.offset);
        replica.driver.repairFailed(replica, { offset, why, isHopeless });
      }
      haveCaughtUp = isMajority(await countComplete(replica, mismatched));
      mismatched.clear();
      retryMs = Math.min(2 * retryMs, retryMaxMs);
    }
    await driver.sleep(retryMs);
  }
  return true;
}

/** Number of nodes that have committed everything in a log. */
async function countComplete({ driver, log }: ReplicaGroup, nodes: Iterable<NodeId>): Promise<number> {
  const { net } = driver.options;
  const last = log.durableEnd.index - 1;
  const hasLast = async (node: NodeId) => (await net.range(node, log.group, last, 1)).batches.length > 0;
  const results = await Promise.all([...nodes].map((node) => hasLast(node).catch(() => false)));
  return results.filter((isComplete) => isComplete).length;
}

/** Base offset of the corrupt batch at `index`, derived from the batch before it. */
async function offsetOf(log: GroupLog, index: number): Promise<number> {
  if (index <= log.base.index) return log.base.offset;
  const [before] = await log.read({ from: { index: index - 1 }, belowIndex: index, maxBytes: 1 });
  return before === undefined ? log.base.offset : before.baseOffset + before.recordCount;
}
