/**
 * The leases of a consumer group, as pure functions: each takes a group and a request, and returns the updated group.
 * - Among records with the same key, only the first unacknowledged one is leased.
 * - A record belongs to its last lease until it is leased again, even after that lease has expired. So a late
 *   acknowledgement still counts.
 * - An unchanged group is returned as the same object.
 * @module
 */
import type { ClockTime, OpenRecord, StoredConsumerGroup } from "../wire/consumer-group.ts";

/** Maximum number of open records in a group: the unacknowledged records below the group's next offset. */
export const groupOpenMax = 1_000;
/** How long a node may take to move records to the dead-letter stream. After that, they may be leased again. */
const deadLeaseMaxMs = 30_000;

/** Key hashes and sizes of consecutive records, starting at `startOffset`. */
export interface RecordFacts {
  readonly logStart: number;
  readonly startOffset: number;
  /** Key hashes, or 0 for a record without a key. Here and in `bytes`, item i describes offset `startOffset + i`. */
  readonly keys: readonly bigint[];
  readonly bytes: readonly number[];
}

export interface LeaseRequest {
  /** If true, records that were delivered too often are delivered again, as without a dead-letter stream. */
  readonly keepsDead?: boolean;
  readonly maxRecords: number;
  /** A larger first record is leased alone. */
  readonly maxBytes: number;
  readonly leaseMs: number;
}

export interface Leased {
  readonly group: StoredConsumerGroup;
  /** In offset order. */
  readonly records: readonly OpenRecord[];
  /**
   * Offsets in `records` that were delivered too often. These records are leased only so that they can be moved to the
   * dead-letter stream.
   */
  readonly dead: ReadonlySet<number>;
  /**
   * When the next open record outside this lease may be leased. Undefined if there are no such records, or if each
   * waits for an earlier record with the same key.
   */
  readonly dueMs: number | undefined;
}

/** Leases the open records that are due again, then new records. */
export function leaseRecords(group: StoredConsumerGroup, facts: RecordFacts, request: LeaseRequest): Leased {
  const nowMs = group.written.ms;
  const leaseId = group.lastLeaseId + 1;
  const open: OpenRecord[] = [];
  const records: OpenRecord[] = [];
  const dead = new Set<number>();
  /** Keys of open records. */
  const keys = new Set<bigint>();
  let bytes = 0;
  let dueMs: number | undefined;
  const fits = (record: OpenRecord) =>
    records.length < request.maxRecords && (records.length === 0 || bytes + record.bytes <= request.maxBytes);
  const lease = (record: OpenRecord): void => {
    const isDead = !request.keepsDead && group.deadLetterStream !== "" && record.deliveries >= group.deliveriesMax;
    const deliveries = record.deliveries + (isDead ? 0 : 1);
    const leaseMs = isDead ? Math.min(request.leaseMs, deadLeaseMaxMs) : request.leaseMs;
    const leased = { ...record, deliveries, leaseId, dueMs: nowMs + leaseMs };
    if (isDead) dead.add(record.offset);
    bytes += record.bytes;
    records.push(leased);
    open.push(leased);
  };

  for (const record of group.open) {
    const { key, offset } = record;
    const isFirst = key === 0n || !keys.has(key);
    const isFree = isFirst && record.dueMs <= nowMs;
    if (isFree && offset < facts.logStart) continue;
    if (key !== 0n) keys.add(key);
    if (isFree && fits(record)) {
      lease(record);
      continue;
    }
    open.push(record);
    if (isFirst) dueMs = Math.min(dueMs ?? record.dueMs, record.dueMs);
  }
  const deletedOpen = group.open.length - open.length;

  const firstOffset = Math.max(group.nextOffset, facts.logStart);
  let nextOffset = firstOffset;
  for (let at = nextOffset - facts.startOffset; at >= 0 && at < facts.keys.length; at++) {
    const key = facts.keys[at] ?? 0n;
    const record = { offset: nextOffset, key, bytes: facts.bytes[at] ?? 0, deliveries: 0, leaseId: 0, dueMs: nowMs };
    const waits = key !== 0n && keys.has(key);
    if (open.length >= groupOpenMax || !fits(record)) break;
    if (key !== 0n) keys.add(key);
    if (waits) open.push(record);
    else lease(record);
    nextOffset++;
  }

  const isChanged = records.length > 0 || deletedOpen > 0 || nextOffset !== group.nextOffset;
  if (!isChanged) return { group, records, dead, dueMs };
  const deleted = group.deleted + deletedOpen + firstOffset - group.nextOffset;
  const lastLeaseId = records.length > 0 ? leaseId : group.lastLeaseId;
  return { group: { ...group, open, nextOffset, deleted, lastLeaseId }, records, dead, dueMs };
}

/** The result of changing leased records. */
export interface LeaseUpdate {
  readonly group: StoredConsumerGroup;
  /** Requested offsets that this lease no longer holds. */
  readonly lost: readonly number[];
}

/** Removes processed records. Idempotent. */
export function acknowledgeRecords(
  group: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
): LeaseUpdate {
  const { own, others } = splitRecords(group, leaseId, offsets);
  const lost = offsets.filter((offset) => offset >= group.nextOffset || others.has(offset));
  if (own.size === 0) return { group, lost };
  return { group: { ...group, open: group.open.filter(({ offset }) => !own.has(offset)) }, lost };
}

/** Keeps records in this lease until `dueMs`, after which they may be leased again. */
export function postponeRecords(
  group: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
  dueMs: number,
): LeaseUpdate {
  return changeRecords(group, leaseId, offsets, (record) => ({ ...record, dueMs }));
}

/** Undoes the delivery of records that reached no worker. They may be leased at once. */
export function undoDelivery(group: StoredConsumerGroup, leaseId: number, offsets: readonly number[]): LeaseUpdate {
  const dueMs = group.written.ms;
  // Clearing the lease id makes a repeated request a no-op.
  return changeRecords(group, leaseId, offsets, (record) => {
    return { ...record, deliveries: record.deliveries - 1, leaseId: 0, dueMs };
  });
}

function changeRecords(
  group: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
  change: (record: OpenRecord) => OpenRecord,
): LeaseUpdate {
  const { own } = splitRecords(group, leaseId, offsets);
  const lost = offsets.filter((offset) => !own.has(offset));
  if (own.size === 0) return { group, lost };
  return {
    group: { ...group, open: group.open.map((record) => (own.has(record.offset) ? change(record) : record)) },
    lost,
  };
}

/** Splits the requested offsets into open records that this lease holds, and other open records. Ignores the rest. */
function splitRecords(
  { open }: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
): { readonly own: ReadonlySet<number>; readonly others: ReadonlySet<number> } {
  const requested = new Set(offsets);
  const own = new Set<number>();
  const others = new Set<number>();
  for (const record of open) {
    if (!requested.has(record.offset)) continue;
    if (record.deliveries > 0 && record.leaseId === leaseId) own.add(record.offset);
    else others.add(record.offset);
  }
  return { own, others };
}

/** Moves the group to an offset, and revokes all its leases. */
export function resetGroup(group: StoredConsumerGroup, nextOffset: number): StoredConsumerGroup {
  return { ...group, nextOffset, open: [] };
}

/**
 * Converts the group's times to this node's clock. If the group was written with a different clock, the time since then
 * is unknown, and is assumed to be zero. So leases last a little longer after a leader change, but never expire early.
 */
export function groupAt(group: StoredConsumerGroup, now: ClockTime): StoredConsumerGroup {
  const { written, open } = group;
  if (written.clockId === now.clockId) return { ...group, written: now };
  const shiftMs = now.ms - written.ms;
  return { ...group, written: now, open: open.map((record) => ({ ...record, dueMs: record.dueMs + shiftMs })) };
}
