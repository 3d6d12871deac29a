/**
 * Replaces the voters of logs. A voter is identified by its disk id, so a folder with a new disk id needs new voters.
 * @module
 */
import { present } from "../base/assert.ts";
import { concurrently } from "../base/concurrently.ts";
import { stateless } from "../log/state/log-state.ts";
import type { DataFolder, GroupLog } from "../log/state/types.ts";
import { unshownStep } from "../model/begin-step.ts";
import { resumeLog } from "../replica/sole-voter.ts";
import { isOnlyVoter, isOwnLog, votersIn } from "../wire/own-log.ts";
import { VotersSeen } from "./check/voters.ts";
import { visitFrom } from "./visit-log.ts";

/** Number of logs that are changed concurrently, so that one journal sync covers many of them. */
const atOnce = 500;

/**
 * Makes the folder's disk the only voter of the selected logs, by starting a new term and appending a voters batch in
 * each. Returns the number of logs that were changed.
 * @param former Selects the logs whose only voter is one of these disks.
 * @param alone If true, `former` is ignored: all logs are selected, unless this disk is already their only voter.
 */
export async function takeOver(
  folder: DataFolder,
  former: readonly Uint8Array[],
  alone: boolean,
  step = unshownStep,
): Promise<number> {
  const self = { diskId: folder.diskId, generation: 0 };
  const groups = [...folder.groups()].filter((group) => {
    const log = present(folder.peek(group), "the group exists");
    return alone ? !isOnlyVoter(log.note, [self.diskId]) : isOwnLog(log, former);
  });
  // Each former disk has lost a journal. No replica of the old cluster reaches a new one.
  const losses = alone ? 0 : former.length;
  const countDone = step("changing the voters of streams", groups.length);
  await concurrently(groups, atOnce, async (group) => {
    const log = present(folder.log(group), "the group exists");
    await resumeLog(log, self, { losses });
    log.detach();
    countDone();
  });
  return groups.length;
}

/** Appends the only voter of a truncated log's note again, unless the remaining batches name it. */
export async function repeatSoleVoter(log: GroupLog): Promise<void> {
  const voter = present(votersIn(log.note)[0], "the log has one voter");
  const seen = new VotersSeen();
  // Keeps the objects of a packed log.
  log.attach({ ...stateless });
  // Each segment begins with a checkpoint, which names the voters.
  await visitFrom(log, log.segmentSizes().at(-1)?.firstIndex ?? log.base.index, seen);
  const kept = { note: seen.noteOf(log.group), generation: voter.generation };
  // rule kept-voter-has-same-generation: a stream that moved away and back names this disk with an earlier one
  if (!isOwnLog(kept, [voter.diskId])) await resumeLog(log, voter);
  log.detach();
}
