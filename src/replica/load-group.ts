/**
 * Reads the log state that the Raft core needs before the group can vote or fetch.
 * @module
 */

import { present } from "../base/assert.ts";
import type { GroupLog } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import type { OpenedGroup } from "../raft/group.ts";
import type { TermStart, VoterSet } from "../raft/log-view.ts";
import type { ReplicaId } from "../raft/types.ts";
import { decodeVoters } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { beforeOf, hexOf, nameOf, votersIn } from "./core-batch.ts";

export interface LoadedGroup {
  readonly opened: OpenedGroup;
  /** The log's trim batches, each with its new base index, below which the log may be dropped. */
  readonly trims: readonly { readonly index: number; readonly baseIndex: number }[];
}

/**
 * Reads a group's stored state. Everything in its log must be durable.
 * @param commit A commit index above the log's base.
 */
export async function loadGroup(log: GroupLog, self: ReplicaId, commit: number): Promise<LoadedGroup> {
  const { group, base, durableEnd, vote, floor } = log;
  const [first] = await log.read({ from: { index: base.index }, belowIndex: base.index + 1, maxBytes: 1 });
  const checkpoint = present(first, `group ${group} has no batch at its base`);
  const terms: TermStart[] = [];
  const sets: VoterSet[] = [];
  const trims: { index: number; baseIndex: number }[] = [];
  for await (const control of log.controlBatches(base.index)) {
    const { index, term } = control;
    if (term > (terms.at(-1)?.term ?? -1)) terms.push({ term, index });
    const voters = votersIn(control);
    if (voters) sets.push({ index, voters: withOwnName(voters, self) });
    if (control.kind === BatchKind.trim)
      trims.push({ index, baseIndex: controlKinds.trim.decode(control.payload).baseIndex });
  }
  const digests: Uint8Array[] = [];
  for await (const header of log.headers(commit - 1)) digests.push(header.digest.slice());
  const inForce = sets.findLastIndex(({ index }) => index < commit);
  const opened = {
    group,
    self,
    hardState: { term: vote.term, votedFor: vote.votedFor ? votedFor(vote.votedFor, sets) : null },
    floor,
    recordedCommit: log.knownCommit,
    log: {
      base: { index: base.index, before: beforeOf(checkpoint.payload) },
      terms,
      end: durableEnd.index,
      digests,
      commit,
      voterSets: sets.slice(Math.max(inForce, 0)),
    },
  };
  return { opened, trims };
}

/** The latest set of voters, from a log's `note`. Reads no batch. */
export function storedVoters(note: Uint8Array, self: ReplicaId): readonly ReplicaId[] {
  return withOwnName(decodeVoters(note).map(nameOf), self);
}

/** A standalone node writes its replica's name without the node id, and so identifies the voter by its disk id only. */
function withOwnName(voters: readonly ReplicaId[], self: ReplicaId): ReplicaId[] {
  return voters.map((voter) => (voter.startsWith("/") && self.endsWith(voter) ? self : voter));
}

/** The journal stores only the disk id and generation of the replica voted for. The voter sets supply its node id. */
function votedFor(
  vote: { readonly diskId: Uint8Array; readonly generation: number },
  sets: readonly VoterSet[],
): ReplicaId {
  const end = `/${hexOf(vote.diskId)}/${vote.generation}`;
  for (const { voters } of sets) for (const voter of voters) if (voter.endsWith(end)) return voter;
  return `?${end}`;
}
