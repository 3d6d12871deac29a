/**
 * Reports where this node's logs end, so that other nodes can compare theirs (`placement/comparison.ts`).
 * @module
 */
import type { ChangeCursor } from "../model/change-cursor.ts";
import type { LogEnd } from "../raft/types.ts";
import type { ReplicaFacts } from "./idle-replicas.ts";
import type { RaftDriver } from "./raft-driver.ts";

export interface GroupEnd extends LogEnd {
  readonly group: number;
}

export interface EndsRequest {
  /** If this is a cursor of the responding process, logs that haven't changed since then are left out. */
  readonly since: ChangeCursor | undefined;
  readonly fromGroup: number;
}

export interface EndsPage {
  /** The node and its disk, as `NODE/DISK`. */
  readonly disk: string;
  /** When the page was made. */
  readonly cursor: ChangeCursor;
  readonly ends: readonly GroupEnd[];
  /** Where the next page begins. Undefined on the last page. */
  readonly nextGroup: number | undefined;
}

/** A page of this many logs has about 35 KB. */
const endsPerPageMax = 5_000;

/** Wakes nothing. */
export function reportEnds(driver: RaftDriver, { since, fromGroup }: EndsRequest, maxCount = endsPerPageMax): EndsPage {
  const { startedMicros, options } = driver;
  const after = since?.startedMicros === startedMicros ? since.change : 0;
  const changed: ReplicaFacts[] = [];
  for (const group of after === 0 ? options.folder.groups(fromGroup) : driver.idle.changedSince(after, fromGroup)) {
    const replica = driver.resident(group) ? undefined : driver.peek(group);
    if (replica && changed.push(replica) > maxCount) break;
  }
  for (const replica of driver.residents()) {
    if (replica.group >= fromGroup && (replica.lastChange >= after || !replica.isDormant)) changed.push(replica);
  }
  changed.sort((a, b) => a.group - b.group);
  return {
    disk: `${options.node}/${options.disk}`,
    cursor: { startedMicros, change: driver.dormancy.nextChange() },
    ends: changed.slice(0, maxCount).map(({ group, last }) => ({ group, term: last.term, end: last.end })),
    nextGroup: changed[maxCount]?.group,
  };
}
