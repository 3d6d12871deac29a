import { FrameKind, RecordKind } from "../../log/format/format.ts";
import type { PlacedFrame } from "../../offline/check/journal-frames.ts";

/** A frame (a checksummed block of journal records) as `inspect --frames` prints it. */
export interface FrameFacts {
  readonly number: number;
  readonly kind: string;
  readonly file: string;
  readonly position: number;
  readonly bytes: number;
  readonly incarnation: number;
  readonly freed: number;
  /** The number of journal records of each kind, as text. */
  readonly records: string;
}

const recordKindNames = namesOf(RecordKind);
const frameKindNames = namesOf(FrameKind);

/** Collects summaries of a journal's frames. */
export class JournalFacts {
  readonly frames: FrameFacts[] = [];
  /** The number of journal records of each kind, in all frames. */
  readonly records: Record<string, number> = {};

  visit({ frame, file, position, records }: PlacedFrame): void {
    const counts = new Map<string, number>();
    for (const { kind } of records) {
      const name = recordKindNames.get(kind) ?? String(kind);
      counts.set(name, (counts.get(name) ?? 0) + 1);
      this.records[name] = (this.records[name] ?? 0) + 1;
    }
    this.frames.push({
      number: frame.number,
      kind: frameKindNames.get(frame.kind) ?? String(frame.kind),
      file,
      position,
      bytes: frame.bytes.length,
      incarnation: frame.incarnation,
      freed: frame.freed,
      records: [...counts].map(([name, count]) => `${name} ${count}`).join(", "),
    });
  }
}

function namesOf(kinds: Record<string, number>): ReadonlyMap<number, string> {
  return new Map(Object.entries(kinds).map(([name, kind]) => [kind, name]));
}
