/**
 * Keeps a blocked key from filling its group. The records that wait behind the key's first record are replaced with a
 * backlog: an offset and a count. The group passes over the key's later records, and reads them again once the key has
 * no open record.
 * - A key with a backlog has no open record at or above the backlog's offset.
 * - Timed records are in no backlog (`delays.ts`).
 * - A trim can make a backlog's count too high, but never too low. The rescan corrects it.
 * @module
 */
import type { Backlog, OpenRecord, StoredConsumerGroup } from "../wire/consumer-group.ts";

/** Maximum number of open records in a group, and of its backlogs. */
export const groupOpenMax = 1_000;
/** If a full group has opened no record for this long, its keys count as blocked although no record has failed. */
const stallMs = 1_000;
/** Maximum number of records that are open for a key after a rescan. */
const reopenMax = 100;
/** Limit on the keys whose timed records are skipped at once, because each key costs the write of a page. */
const parkedKeysMax = 8;

/** Key hashes, sizes and due times of consecutive records, starting at `startOffset`. */
export interface RecordFacts {
  readonly logStart: number;
  readonly startOffset: number;
  /** Key hashes, or 0 for a record without a key. Here and in `bytes`, item i describes offset `startOffset + i`. */
  readonly keys: readonly bigint[];
  readonly bytes: readonly number[];
  /** In milliseconds since 1970, or 0 for a record without one. Undefined if an older node has read the records. */
  readonly dues?: readonly number[] | undefined;
  /** Offsets that the group passes over. Their keys must be 0, so that no backlog has them. */
  readonly excluded?: ReadonlySet<number>;
}

/** The record at `offset`, before its first delivery. Undefined if `facts` don't describe it. */
export function newRecord(facts: RecordFacts, offset: number, nowMs: number): OpenRecord | undefined {
  const key = facts.keys[offset - facts.startOffset];
  if (key === undefined) return undefined;
  return openRecord({ offset, key, bytes: facts.bytes[offset - facts.startOffset] ?? 0 }, nowMs);
}

export function openRecord(
  { offset, key, bytes }: Pick<OpenRecord, "offset" | "key" | "bytes">,
  nowMs: number,
): OpenRecord {
  return { offset, key, bytes, deliveries: 0, unreleased: 0, isDead: false, leaseId: 0, dueMs: nowMs };
}

/**
 * The record of each key that is delivered next. A key is busy while any of its open records was delivered, even if a
 * record with a lower offset has become due since.
 */
export function firstOfKeys(open: readonly OpenRecord[]): Map<bigint, OpenRecord> {
  const firsts = new Map<bigint, OpenRecord>();
  for (const record of open) {
    if (record.key !== 0n && (record.deliveries > 0 || !firsts.has(record.key))) firsts.set(record.key, record);
  }
  return firsts;
}

export interface Skipped {
  readonly group: StoredConsumerGroup;
  /** The timed records that the group has lost. The caller must put them into its pages. */
  readonly parked: readonly OpenRecord[];
}

/** Makes room in a full group: moves the waiting records of blocked keys to backlogs. Otherwise returns `group`. */
export function skipBlocked(group: StoredConsumerGroup, openMax: number): Skipped {
  const parked: OpenRecord[] = [];
  if (group.open.length < openMax) return { group, parked };
  // An undelivered record is due from the time when it was opened.
  const isStalled = group.open.every(({ deliveries, dueMs }) => deliveries > 0 || dueMs + stallMs <= group.written.ms);
  const backlogs = new Map(group.backlogs.map((backlog) => [backlog.key, backlog]));
  const firsts = firstOfKeys(group.open);
  const isBlocked = (record: OpenRecord) => {
    const first = firsts.get(record.key) ?? record;
    const isBackingOff = first.unreleased === 0 && first.dueMs > group.written.ms;
    return first !== record && (isStalled || isBackingOff || hasFailed(first));
  };
  const timedKeys = new Set(group.open.filter((record) => record.isTimed && isBlocked(record)).map(({ key }) => key));
  // These keys keep all their records, or a timed one could overtake a skipped one.
  const postponed = new Set([...timedKeys].slice(parkedKeysMax));
  const open = group.open.filter((record) => {
    const { key, offset } = record;
    if (!isBlocked(record) || postponed.has(key)) return true;
    if (record.isTimed) {
      parked.push(record);
      return false;
    }
    const known = backlogs.get(key);
    if (known === undefined && backlogs.size >= groupOpenMax) return true;
    backlogs.set(key, { key, offset: Math.min(known?.offset ?? offset, offset), count: (known?.count ?? 0) + 1 });
    return false;
  });
  if (open.length === group.open.length) return { group, parked };
  return { group: { ...group, open, backlogs: [...backlogs.values()] }, parked };
}

/** The number of records in the group's backlogs. They are below its next offset, and not acknowledged. */
export function skippedOf({ backlogs }: StoredConsumerGroup): number {
  return backlogs.reduce((sum, { count }) => sum + count, 0);
}

/** Whether a delivery of the record was released, or has expired and was repeated. */
export function hasFailed({ deliveries, unreleased }: OpenRecord): boolean {
  return deliveries > 1 || deliveries > unreleased;
}

/**
 * Opens the records in `facts` that are next in a backlog, and applies trims to the backlogs.
 * @param queuedOffset The first timed record that waits in the pages for a key. The key's rescan stops there.
 */
export function rescan(
  group: StoredConsumerGroup,
  facts: RecordFacts,
  openMax: number,
  queuedOffset: (key: bigint) => number,
): StoredConsumerGroup {
  if (group.backlogs.length === 0) return group;
  const { nextOffset } = group;
  const open = [...group.open];
  const openOfKey = new Map<bigint, number>();
  for (const { key } of open) openOfKey.set(key, (openOfKey.get(key) ?? 0) + 1);
  const share = reopenShare(openMax, group.backlogs.length);
  const timedOffset = group.pages?.timedOffset ?? nextOffset;
  const backlogs: Backlog[] = [];
  let { deleted } = group;
  let isChanged = false;
  for (const backlog of group.backlogs) {
    let { key, offset, count } = backlog;
    offset = Math.min(Math.max(offset, facts.logStart), nextOffset);
    const fullAt = Math.min(open.length + share - (openOfKey.get(key) ?? 0), openMax);
    const endOffset = Math.min(nextOffset, queuedOffset(key));
    for (; offset < endOffset && count > 0 && open.length < fullAt; offset++) {
      const found = facts.keys[offset - facts.startOffset];
      if (found === undefined) break;
      const isTimed = offset >= timedOffset && facts.dues?.[offset - facts.startOffset] !== 0;
      const record = found === key && !isTimed ? newRecord(facts, offset, group.written.ms) : undefined;
      if (record === undefined) continue;
      open.push(record);
      count--;
    }
    const left = Math.min(count, nextOffset - offset);
    deleted += count - left;
    if (left > 0) backlogs.push({ key, offset, count: left });
    isChanged ||= offset !== backlog.offset || left !== backlog.count;
  }
  return isChanged ? { ...group, open: open.sort((a, b) => a.offset - b.offset), backlogs, deleted } : group;
}

/** How many skipped records each of these keys may open. Half of the group's room stays free for other keys. */
export function reopenShare(openMax: number, keys: number): number {
  return Math.max(Math.min(Math.floor(openMax / 2 / keys), reopenMax), 1);
}

/** The offset from which `rescan` needs facts. Undefined while each key with a backlog has an open record. */
export function rescanOffset({ open, backlogs }: StoredConsumerGroup): number | undefined {
  if (backlogs.length === 0 || open.length >= groupOpenMax) return undefined;
  const busy = new Set(open.map(({ key }) => key));
  const offsets = backlogs.filter(({ key }) => !busy.has(key)).map(({ offset }) => offset);
  return offsets.length === 0 ? undefined : Math.min(...offsets);
}
