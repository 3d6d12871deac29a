/**
 * Checks the table of logs, and adds its rows to the groups that the journal lists.
 * @module
 */
import { present } from "../../base/assert.ts";
import { type JournalReplay, type ReplayedGroup, replayedGroup } from "../../log/journal/journal-replay.ts";
import type { RingPlace } from "../../log/journal/ring-place.ts";
import { readTable, tableNumbers, tablePath } from "../../log/journal/table-file.ts";
import { PackedLogs } from "../../log/state/packed-logs.ts";
import type { Finding } from "./finding.ts";

export interface CheckedTable {
  /** The rows that count. */
  readonly packed: PackedLogs;
  readonly finding: Finding | undefined;
}

/**
 * Undefined if the folder has no table. After a loss, the valid blocks of the newest table are salvaged like old frames:
 * each row is a state that its log once had. The repair then changes the disk id, so no outdated vote counts.
 */
export async function checkTable(
  place: RingPlace,
  { table, groups, gone }: JournalReplay,
  { hasLostFrames }: { hasLostFrames: boolean },
): Promise<CheckedTable | undefined> {
  const numbers = await tableNumbers(place.disk, place.folder);
  // A lost frame may have named a newer table, and the node has then removed the old one.
  const isMissing = table === undefined ? hasLostFrames : !numbers.includes(table.number);
  const number = (isMissing ? numbers.at(-1) : undefined) ?? table?.number;
  if (number === undefined) return undefined;
  const packed = new PackedLogs();
  const isIntact = await readTable(place, { bytes: 0, crc: 0, ...table, number }, { into: packed });
  for (const group of [...gone, ...groups.keys()]) packed.rows.delete(group);
  if (table === undefined || (isIntact && !isMissing)) return { packed, finding: undefined };
  const why = isMissing ? "is missing" : "does not match its checksums";
  const what = `the table of logs ${why}: the votes of idle streams are unknown`;
  return { packed, finding: { kind: "damage", file: tablePath("journal", table.number), position: 0, what } };
}

/** The listed and the packed groups. Rows are decoded on demand, because a million states would take a gigabyte. */
export class AllGroups {
  readonly #listed: ReadonlyMap<number, ReplayedGroup>;
  readonly #packed: PackedLogs;

  constructor(listed: ReadonlyMap<number, ReplayedGroup>, packed: PackedLogs) {
    this.#listed = listed;
    this.#packed = packed;
  }

  get size(): number {
    return this.#listed.size + this.#packed.rows.size;
  }

  has(group: number): boolean {
    return this.#listed.has(group) || this.isPacked(group);
  }

  isPacked(group: number): boolean {
    return this.#packed.rows.has(group);
  }

  get(group: number): ReplayedGroup | undefined {
    const row = this.#packed.get(group);
    return row ? replayedGroup(row.logNumber, row.state, row.state.end) : this.#listed.get(group);
  }

  *keys(): Generator<number> {
    const { rows } = this.#packed;
    yield* this.#listed.keys();
    for (let group = rows.next(0); group !== undefined; group = rows.next(group + 1)) yield group;
  }

  *values(): Iterable<ReplayedGroup> {
    for (const group of this.keys()) yield present(this.get(group), "the group exists");
  }
}
