import type { HardState, Proposal, Vote } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import { encodeLeaderChange, encodeVoters, type StoredReplica } from "../wire/checkpoint.ts";

/** A Raft control batch. It belongs to one term, and is appended only while this replica leads that term. */
export class ControlProposal implements Proposal {
  readonly kind: BatchKind;
  readonly payload: Uint8Array;
  readonly recordCount = 0;
  /** These batches must be accepted even on a full disk, because trims and deletions depend on them. */
  readonly freesSpace = true;
  readonly term: number;
  readonly begins?: Required<Vote>;
  readonly note?: Required<HardState>["note"];

  private constructor(term: number, kind: BatchKind, payload: Uint8Array, more: Pick<Proposal, "begins" | "note">) {
    this.term = term;
    this.kind = kind;
    this.payload = payload;
    if (more.begins) this.begins = more.begins;
    if (more.note) this.note = more.note;
  }

  /** Begins a term with `self` as its leader. The leader's vote for itself is written in the same journal frame. */
  static leaderChange(term: number, self: StoredReplica): ControlProposal {
    const begins = { term, votedFor: self };
    return new ControlProposal(term, BatchKind.leaderChange, encodeLeaderChange(self), { begins });
  }

  static voters(term: number, voters: readonly StoredReplica[]): ControlProposal {
    const note = encodeVoters(voters);
    return new ControlProposal(term, BatchKind.voters, note, { note });
  }
}
