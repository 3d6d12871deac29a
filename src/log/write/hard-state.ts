import { assert } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import { noteMaxBytes, stateBody } from "../format/format.ts";
import { recordBytes } from "../format/frame-writer.ts";
import type { LogState } from "../state/log-state.ts";
import type { HardState, Vote } from "../state/types.ts";
import type { LogContext } from "./context.ts";
import { floorRecord, noteRecord, voteRecord, writeRecords } from "./log-records.ts";

/**
 * Saves the given parts of the hard state atomically, in one journal frame.
 * @throws {NoSpaceError} Nothing was saved.
 */
export async function saveHardState(state: LogState, context: LogContext, hardState: HardState): Promise<void> {
  const { vote, floor, note } = hardState;
  if (vote) checkVote(state, vote);
  if (note) assert(note.length <= noteMaxBytes, `the note of group ${state.group} is too long`);
  const records = [vote && voteRecord(vote), floor && floorRecord(floor), note && noteRecord(note)].filter(
    (record) => record !== undefined,
  );
  if (records.length === 0) return;
  await writeRecords({ state, context }, records, () => {
    if (vote) state.vote = vote;
    if (floor) state.floor = floor;
    if (note) setNote(state, context, note);
  });
}

/** Updates the group's note (its encoded voters) in memory, once the note is durable. */
export function setNote(state: LogState, context: LogContext, note: Uint8Array): void {
  context.snapshotGrew(recordBytes(stateBody.bytes + note.length) - recordBytes(stateBody.bytes + state.note.length));
  state.note = note;
}

/** Asserts that the term doesn't decrease, and that the vote in a term doesn't change. */
function checkVote({ group, vote: known }: LogState, vote: Vote): void {
  assert(vote.term >= known.term, `group ${group} votes in term ${vote.term}, below its current term ${known.term}`);
  // rule one-vote-on-disk: a second vote in the same term could elect a second leader
  const isOther = vote.term === known.term && known.votedFor !== undefined && !sameVote(known, vote);
  assert(!isOther, `group ${group} votes twice in term ${vote.term}`);
}

function sameVote({ votedFor: a }: Vote, { votedFor: b }: Vote): boolean {
  return a !== undefined && b !== undefined && a.generation === b.generation && sameBytes(a.diskId, b.diskId);
}
