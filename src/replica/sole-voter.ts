/**
 * Forces a replica to be the only voter of its log, without an election. Use it only if a majority is permanently lost:
 * the other replicas must never rejoin.
 * @module
 */
import { stateless } from "../log/state/log-state.ts";
import type { GroupLog, Proposal } from "../log/state/types.ts";
import type { StoredReplica } from "../wire/checkpoint.ts";
import { ControlProposal } from "./control-proposal.ts";
import { RejectedError } from "./replica-errors.ts";

/** A recovery skips this many terms: more elections than the lost replicas can have held without the surviving one. */
export const recoveryTermGap = 1_000_000;

/**
 * Begins a term above every term that this replica knows, and makes the replica the only voter. Both control batches
 * are written in one journal frame. Recoveries, repairs and restores all end with this step.
 * @param options.losses How often the stream has lost replicas or a journal, with terms that this log may not know.
 */
export async function resumeLog(log: GroupLog, self: StoredReplica, { knownTerm = 0, losses = 0 } = {}): Promise<void> {
  // The group is closed, so its state machine can be replaced.
  log.attach({ ...stateless, admit: admitControlOnly });
  // rule recovery-skips-terms: an observer may have lost batches of the next term, and its fetch would stop the leader
  const skipped = losses * recoveryTermGap;
  const term = Math.max(log.vote.term, log.durableEnd.term, knownTerm) + skipped + 1;
  const batches = [ControlProposal.leaderChange(term, self), ControlProposal.voters(term, [self])];
  await Promise.all(batches.map((batch) => log.append(batch)));
}

/** Rejects all but control batches: any other appends still queued in the log belong to the group that was closed. */
function admitControlOnly(proposal: Proposal): Error | undefined {
  return proposal instanceof ControlProposal ? undefined : new RejectedError("the group was closed");
}
