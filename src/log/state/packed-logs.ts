/**
 * The rows of the table of logs (docs/internals/format.md, "The table of logs"). A row has the whole state of a log
 * whose batches are all in segments. It counts only while the journal neither lists its group nor calls it gone.
 * @module
 */
import { present } from "../../base/assert.ts";
import { PackedRows, type RowReader } from "../../base/packed-rows.ts";
import { writeVarint } from "../../base/varint.ts";
import { digestBytes } from "../format/format.ts";
import { type GroupState, noFloor } from "./group-state.ts";
import type { LogFacts, LogHints, LogPosition, SegmentSize } from "./types.ts";

/** The contents of a row. */
export interface PackedLog {
  readonly logNumber: number;
  readonly state: GroupState;
  /** From the base on. The last one ends at the flushed position. */
  readonly segments: readonly SegmentSize[];
  readonly hints: LogHints | undefined;
}

const varintMaxBytes = 8;

export class PackedLogs {
  readonly rows = new PackedRows();
  /** The notes and disk ids that rows refer to. A cluster has few of them, so none is ever removed. */
  readonly values: Uint8Array[] = [];
  readonly #numbers = new Map<string, number>();

  set(group: number, { logNumber, state, segments, hints }: PackedLog): void {
    const { vote, floor, base, end, flushed } = state;
    const { votedFor } = vote;
    const storedBytes = segments.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
    const numbers = [
      [this.numberOf(state.note), state.generation, base.index, base.offset, storedBytes],
      [end.index, end.offset, end.term, end.appendTimeMicros, Math.max(end.index - flushed.commitIndex, 0)],
      hints ? [hints.flags + 1, hints.dueS] : [0],
      [logNumber, floor.term, floor.index, vote.term],
      votedFor ? [this.numberOf(votedFor.diskId) + 1, votedFor.generation] : [0],
      segments.slice(0, -1).flatMap(({ sizeBytes }, at) => [sizeBytes, segments[at + 1]?.firstIndex ?? 0]),
    ].flat();
    const row = new Uint8Array(varintMaxBytes * numbers.length + digestBytes);
    const digestAt = numbers.reduce((at, value) => writeVarint(value, row, at), 0);
    row.set(end.digest, digestAt);
    this.rows.set(group, row.subarray(0, digestAt + digestBytes));
  }

  /** Decodes only the start of the row, because a pass asks for a million. */
  peek(group: number, corruption?: string): LogFacts | undefined {
    const row = this.rows.get(group);
    return row && new RowFacts(this, group, row, corruption);
  }

  get(group: number): PackedLog | undefined {
    const row = this.rows.get(group);
    if (row === undefined) return undefined;
    const facts = new RowFacts(this, group, row, undefined);
    const { note, generation, base, hints } = facts;
    const [logNumber, floorTerm, floorIndex, term] = [row.number(), row.number(), row.number(), row.number()];
    const voted = row.number();
    const vote = voted === 0 ? { term } : { term, votedFor: { diskId: this.at(voted - 1), generation: row.number() } };
    const floor = floorTerm === 0 && floorIndex === 0 ? noFloor : { term: floorTerm, index: floorIndex };
    const segments: SegmentSize[] = [];
    let [segment, position] = [base.index, facts.storedBytes];
    for (; row.at < row.end - digestBytes; segment = row.number()) {
      const sizeBytes = row.number();
      segments.push({ firstIndex: segment, sizeBytes });
      position -= sizeBytes;
    }
    segments.push({ firstIndex: segment, sizeBytes: position });
    const { index, offset, appendTimeMicros, term: endTerm } = facts.durableEnd;
    const end = { index, offset, appendTimeMicros, term: endTerm, digest: row.bytes.slice(row.at, row.end) };
    const flushed = { end, segment, position, commitIndex: facts.knownCommit };
    const state = { vote, generation, floor, base, hasFiles: true, flushed, end, note, openTruncation: undefined };
    return { logNumber, state, segments, hints };
  }

  /** Adds the value if it is new. */
  numberOf(value: Uint8Array): number {
    const key = Buffer.from(value.buffer, value.byteOffset, value.length).toString("latin1");
    const known = this.#numbers.get(key);
    if (known !== undefined) return known;
    this.#numbers.set(key, this.values.length);
    return this.values.push(new Uint8Array(value)) - 1;
  }

  at(number: number): Uint8Array {
    return present(this.values[number], "a row refers to a value that the table lacks");
  }
}

class RowFacts implements LogFacts {
  readonly group: number;
  readonly corruption: string | undefined;
  readonly note: Uint8Array;
  readonly generation: number;
  readonly base: LogFacts["base"];
  readonly storedBytes: number;
  readonly durableEnd: RowEnd;
  readonly knownCommit: number;
  readonly hints: LogHints | undefined;
  readonly mayHaveFiles = true;

  constructor(logs: PackedLogs, group: number, row: RowReader, corruption: string | undefined) {
    this.group = group;
    this.corruption = corruption;
    this.note = logs.at(row.number());
    this.generation = row.number();
    this.base = { index: row.number(), offset: row.number() };
    this.storedBytes = row.number();
    this.durableEnd = new RowEnd(logs, group, row);
    this.knownCommit = this.durableEnd.index - row.number();
    const flags = row.number();
    this.hints = flags === 0 ? undefined : { flags: flags - 1, dueS: row.number() };
  }

  segmentSizes(): SegmentSize[] {
    return [...this.durableEnd.whole().segments];
  }
}

class RowEnd implements LogPosition {
  readonly #logs: PackedLogs;
  readonly #group: number;
  readonly index: number;
  readonly offset: number;
  readonly term: number;
  readonly appendTimeMicros: number;

  constructor(logs: PackedLogs, group: number, row: RowReader) {
    this.#logs = logs;
    this.#group = group;
    this.index = row.number();
    this.offset = row.number();
    this.term = row.number();
    this.appendTimeMicros = row.number();
  }

  get digest(): Uint8Array {
    return this.whole().state.end.digest;
  }

  whole(): PackedLog {
    return present(this.#logs.get(this.#group), "the facts of a log were kept after its removal");
  }
}
