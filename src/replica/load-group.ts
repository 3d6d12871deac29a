/**
 * Reads the log state that the Raft core needs before the group can vote or fetch.
 * @module
 */

import { assert, present } from "../base/assert.ts";
import { none } from "../base/lists.ts";
import { digestBytes } from "../log/format/format.ts";
import type { GroupLog } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import type { FirstVotes, OpenedGroup } from "../raft/group.ts";
import type { TermStart, VoterSet } from "../raft/log-view.ts";
import type { ReplicaId } from "../raft/types.ts";
import { decodeVoters } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { decodeStoredCheckpoint } from "./checkpoints.ts";
import { beforeOf, hexOf, nameOf, votersIn } from "./core-batch.ts";

/** Visiting fewer segments costs no more than finding out whether they can be skipped. */
const skippedSegmentsMin = 8;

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
  const { startIndex, terms } = (await laterStart(log, commit)) ?? { startIndex: base.index, terms: [] };
  const sets: VoterSet[] = [];
  const trims: { index: number; baseIndex: number }[] = [];
  // Each wake would otherwise read all old snapshots. None of them begins a term.
  for await (const control of log.controlBatches(startIndex, BatchKind.snapshot)) {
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

/**
 * Snapshots can give a log thousands of small segments. Returns the newest committed checkpoint of such a log, and the
 * terms before it. Undefined if an earlier trim or eviction may still have files to remove.
 */
async function laterStart(
  log: GroupLog,
  commit: number,
): Promise<{ startIndex: number; terms: TermStart[] } | undefined> {
  const segments = log.segmentSizes().filter(({ firstIndex }) => firstIndex < commit);
  if (segments.length <= skippedSegmentsMin) return undefined;
  const checkpointOf = async (at: number) => {
    const { firstIndex: index } = present(segments.at(at), "the log has several segments");
    return (await log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 }))[0];
  };
  const [second, newest] = [await checkpointOf(1), await checkpointOf(-1)];
  if (second === undefined || newest === undefined) return undefined;
  const { snapshot, archive, logStart } = decodeStoredCheckpoint(newest);
  if (snapshot === undefined || archive !== undefined || logStart >= second.baseOffset) return undefined;
  const terms = (await log.termStarts()).filter(({ index }) => index < newest.index);
  return terms.at(-1)?.term === newest.term ? { startIndex: newest.index, terms } : undefined;
}

/** The state of a log that has just been created. Reads nothing. */
export function createdGroup(
  log: GroupLog,
  { self, voters }: { readonly self: ReplicaId; readonly voters: readonly ReplicaId[] },
  firstVotes: FirstVotes | undefined,
): LoadedGroup {
  const { group, durableEnd, vote, floor } = log;
  assert(durableEnd.index === 1, "a new log has only batch 0");
  const voterSets = [{ index: 0, voters }];
  const opened = {
    group,
    self,
    hardState: { term: vote.term, votedFor: vote.votedFor ? votedFor(vote.votedFor, voterSets) : null },
    floor,
    firstVotes,
    log: { base: firstBase, terms: firstTerms, end: 1, digests: [durableEnd.digest.slice()], commit: 1, voterSets },
  };
  return { opened, trims: none };
}

const firstBase = { index: 0, before: { term: 0, digest: new Uint8Array(digestBytes) } };
const firstTerms = [{ term: 0, index: 0 }];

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
