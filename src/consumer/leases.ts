/**
 * The leases of a consumer group, as pure functions: each takes a group and a request, and returns the updated group.
 * - Among records with the same key, only the first unacknowledged one is leased.
 * - A record belongs to its last lease until it is leased again, even after that lease has expired. So a late
 *   acknowledgement still counts. With order by stream, any later lease ends that.
 * - A record that may have crashed its worker is leased alone.
 * - Only a lease changes the pages of delayed records (`delays.ts`).
 * - An unchanged group is returned as the same object.
 * @module
 */
import { errorTextOf } from "../base/error-text.ts";
import { type ClockTime, distinctErrors, type OpenRecord, type StoredConsumerGroup } from "../wire/consumer-group.ts";
import { firstOfKeys, groupOpenMax, newRecord, type RecordFacts, rescan, skipBlocked } from "./backlogs.ts";
import { type DelayOptions, Delays, inLeaseOrder } from "./delays.ts";

/** How long a node may take to move records to the dead-letter stream. After that, they may be leased again. */
const deadLeaseMaxMs = 30_000;
/** Limit on the distinct errors in a group, which is rewritten with each change. Further dead letters get none. */
const groupErrorsMaxBytes = 64 << 10;

export interface LeaseRequest {
  /** If true, records that were delivered too often are delivered again, as without a dead-letter stream. */
  readonly keepsDead?: boolean;
  /** If true, blocked keys may get backlogs, which older nodes can't read. */
  readonly maySkip?: boolean;
  readonly maxRecords: number;
  /** A larger first record is leased alone. */
  readonly maxBytes: number;
  readonly leaseMs: number;
  /** Lowers the limit on the group's open records. */
  readonly openMax?: number;
  /** Restricts the lease further. Gets the group as it is before the lease. */
  readonly select?: (group: StoredConsumerGroup) => Selection;
  /** Without it, due times are ignored. */
  readonly delay?: DelayOptions;
}

/**
 * Decides which of the available records a lease takes. It must isolate the records that may have crashed a worker
 * itself (see `needsOwnLease`): a lease that preferred them would break the selection's order.
 */
export interface Selection {
  /** If true, the lease takes all records from earlier leases, whose late outcomes would overtake it. */
  readonly isInOrder?: boolean;
  /** Gets the record as it is before its delivery. */
  fits(record: OpenRecord): boolean;
  /** The lease has taken a record that fits. */
  add(record: OpenRecord): void;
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
   * When the next open or delayed record outside this lease may be leased. Undefined if there are no such records, or
   * if each waits for an acknowledgement.
   */
  readonly dueMs: number | undefined;
  /** The only record may have crashed a worker. */
  readonly isAlone: boolean;
  /** Blocked keys fill the group, and `maySkip` would make room. */
  readonly needsSkip: boolean;
}

/** Leases the open records that are due again, then new records. Sets those aside whose due time has not come. */
export function leaseRecords(stored: StoredConsumerGroup, facts: RecordFacts, request: LeaseRequest): Leased {
  const { openMax = groupOpenMax } = request;
  const nowMs = stored.written.ms;
  const delays = request.delay && new Delays(request.delay, stored, facts, openMax);
  const queuedOffset = delays?.queuedOffset ?? (() => Number.POSITIVE_INFINITY);
  const needsRoom = newRecord(facts, stored.nextOffset, nowMs) !== undefined || delays?.hasDue;
  const roomy = needsRoom ? skipBlocked(stored, openMax) : { group: stored, parked: [] };
  if (request.maySkip) delays?.park(roomy.parked);
  const trimmed = dropTrimmed(request.maySkip ? roomy.group : stored, facts.logStart);
  const rescanned = rescan(delays?.reopen(trimmed) ?? trimmed, facts, openMax, queuedOffset);
  const group = delays?.openDue(rescanned) ?? rescanned;
  const selection = request.select?.(group);
  const deliveriesMax = deliveriesMaxOf(group, request.keepsDead);
  const leaseId = group.lastLeaseId + 1;
  const records: OpenRecord[] = [];
  const dead = new Set<number>();
  let bytes = 0;
  let dueMs: number | undefined;
  let isAlone = false;

  const firsts = firstOfKeys(group.open);
  const isNext = (record: OpenRecord) =>
    (firsts.get(record.key) ?? record) === record &&
    (record.deliveries > 0 || record.offset < queuedOffset(record.key));
  const candidates = inLeaseOrder(group.open.filter(isNext));
  const isSuspect = (record: OpenRecord) => record.dueMs <= nowMs && nextStep(record, deliveriesMax) === "alone";
  const suspect = selection === undefined ? candidates.find(isSuspect) : undefined;
  const hasRoomFor = (record: OpenRecord) =>
    suspect === undefined
      ? records.length < request.maxRecords && (records.length === 0 || bytes + record.bytes <= request.maxBytes)
      : record === suspect;
  const fits = (record: OpenRecord) => hasRoomFor(record) && (selection?.fits(record) ?? true);
  const lease = (record: OpenRecord): OpenRecord => {
    selection?.add(record);
    const step = nextStep(record, deliveriesMax);
    const isDead = step === "dead";
    isAlone ||= step === "alone";
    const { deliveries, unreleased } = record;
    const leased = isDead
      ? { ...record, leaseId, dueMs: nowMs + Math.min(request.leaseMs, deadLeaseMaxMs) }
      : {
          ...record,
          deliveries: deliveries + 1,
          unreleased: unreleased + 1,
          ...(record.error && { error: "" }),
          isDead,
          leaseId,
          dueMs: nowMs + request.leaseMs,
        };
    if (isDead) dead.add(record.offset);
    bytes += record.bytes;
    records.push(leased);
    return leased;
  };

  const offer = (record: OpenRecord): OpenRecord => {
    if (record.dueMs <= nowMs && fits(record)) return lease(record);
    dueMs = Math.min(dueMs ?? record.dueMs, record.dueMs);
    return record;
  };
  const offered = new Map(candidates.map((record) => [record, offer(record)]));
  const open = group.open.map((record) => offered.get(record) ?? record);

  const backlogs = new Map(group.backlogs.map((backlog) => [backlog.key, backlog]));
  let { nextOffset } = group;
  for (; ; nextOffset++) {
    const found = newRecord(facts, nextOffset, nowMs);
    if (found === undefined) break;
    if (facts.excluded?.has(nextOffset)) continue;
    const { key } = found;
    const backlog = backlogs.get(key);
    const admission = delays?.admit(found, backlog?.offset);
    if (admission === "set aside") continue;
    if (admission === "stop" || open.length >= openMax || !(fits(found) || delays?.isCompeting)) break;
    const record = admission === "timed" ? { ...found, isTimed: true } : found;
    if (backlog !== undefined && !record.isTimed) backlogs.set(key, { ...backlog, count: backlog.count + 1 });
    else open.push(isNext(record) ? offer(record) : record);
    if (key !== 0n && !firsts.has(key)) firsts.set(key, record);
  }

  // rule ordered-lease-ends-earlier-ones
  if (selection?.isInOrder && records.length > 0) revokeOthers(open, leaseId);
  const lastLeaseId = records.length > 0 ? leaseId : group.lastLeaseId;
  const isSame = records.length === 0 && nextOffset === group.nextOffset;
  const changed = isSame ? group : { ...group, open, backlogs: [...backlogs.values()], nextOffset, lastLeaseId };
  const finished = delays?.finish(changed, stored) ?? changed;
  const waitMs = delays?.waitMs(finished);
  return {
    group: finished,
    records: records.sort((a, b) => a.offset - b.offset),
    dead,
    dueMs: waitMs === undefined ? dueMs : Math.min(dueMs ?? Number.POSITIVE_INFINITY, nowMs + waitMs),
    isAlone,
    needsSkip: !request.maySkip && roomy.group !== stored,
  };
}

function revokeOthers(open: OpenRecord[], leaseId: number): void {
  for (const [at, record] of open.entries()) if (record.leaseId !== leaseId) open[at] = { ...record, leaseId: 0 };
}

/** Drops the records below the log start, except those that are leased or delayed, or wait for such a record. */
function dropTrimmed(group: StoredConsumerGroup, logStart: number): StoredConsumerGroup {
  const held = new Set<bigint>();
  const open = group.open.filter(({ key, offset, dueMs }) => {
    if (offset >= logStart) return true;
    if (dueMs <= group.written.ms) return held.has(key);
    if (key !== 0n) held.add(key);
    return true;
  });
  const nextOffset = Math.max(group.nextOffset, logStart);
  const dropped = group.open.length - open.length + nextOffset - group.nextOffset;
  return dropped === 0 ? group : { ...group, open, nextOffset, deleted: group.deleted + dropped };
}

/**
 * The next step for a due record. A lease may expire because another record crashed the worker, so only the expiry
 * of a lease that was `alone` makes a record dead. Isolation is slow, and most workers die for other reasons: it begins
 * after the second expiry in a row, or earlier for the last delivery.
 * @param deliveriesMax Undefined if records can't be moved to a dead-letter stream.
 */
function nextStep(
  { deliveries, unreleased: expiries, isDead }: OpenRecord,
  deliveriesMax: number | undefined,
): "deliver" | "alone" | "dead" {
  if (deliveriesMax !== undefined) {
    if (isDead || (deliveries >= deliveriesMax && expiries !== 1)) return "dead";
    if (expiries === 1 && deliveries + 1 >= deliveriesMax) return "alone";
  }
  return expiries >= 2 ? "alone" : "deliver";
}

/** Whether a due record is dead, or may have crashed a worker. */
export function needsOwnLease(group: StoredConsumerGroup, record: OpenRecord): boolean {
  return nextStep(record, deliveriesMaxOf(group)) !== "deliver";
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

interface Release extends Pick<OpenRecord, "dueMs" | "isDead" | "error">, Pick<LeaseRequest, "keepsDead"> {}

/**
 * Takes records back from a worker that has failed to process them. They may be leased again from `dueMs` on. Dead ones
 * are due at once, because they hold up their key.
 */
export function releaseRecords(
  group: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
  { dueMs, isDead, keepsDead, error: given = "" }: Release,
): LeaseUpdate {
  const error = errorTextOf(given);
  const errors = new Set(distinctErrors(group)).add(error);
  const keepsError = error !== "" && new TextEncoder().encode([...errors].join("")).length <= groupErrorsMaxBytes;
  return changeRecords(group, leaseId, offsets, (record) => {
    const released = { ...record, unreleased: 0, isDead, dueMs };
    return nextStep(released, deliveriesMaxOf(group, keepsDead)) === "dead"
      ? { ...released, dueMs: group.written.ms, ...(keepsError && { error }) }
      : released;
  });
}

/** Undefined if records can't be moved to a dead-letter stream. */
function deliveriesMaxOf(group: StoredConsumerGroup, keepsDead = false): number | undefined {
  return keepsDead || group.deadLetterStream === "" ? undefined : group.deliveriesMax;
}

/** Undoes the delivery of records that reached no worker. They may be leased after `delayMs`. */
export function undoDelivery(
  group: StoredConsumerGroup,
  leaseId: number,
  offsets: readonly number[],
  delayMs = 0,
): LeaseUpdate {
  const dueMs = group.written.ms + delayMs;
  // Clearing the lease id makes a repeated request a no-op.
  return changeRecords(group, leaseId, offsets, (record) => {
    const unreleased = Math.max(record.unreleased - 1, 0);
    return { ...record, deliveries: record.deliveries - 1, unreleased, leaseId: 0, dueMs };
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

/** Ends the delays of all released records. Leases are left alone. */
export function endDelays(group: StoredConsumerGroup): StoredConsumerGroup {
  const nowMs = group.written.ms;
  const isDelayed = ({ unreleased, dueMs }: OpenRecord) => unreleased === 0 && dueMs > nowMs;
  if (!group.open.some(isDelayed)) return group;
  return { ...group, open: group.open.map((record) => (isDelayed(record) ? { ...record, dueMs: nowMs } : record)) };
}

/** Moves the group to an offset, revokes all its leases, and voids its pages. */
export function resetGroup(group: StoredConsumerGroup, nextOffset: number): StoredConsumerGroup {
  const { pages: _voided, ...kept } = group;
  return { ...kept, nextOffset, open: [], backlogs: [], delayed: 0, isDelayedMaxReached: false };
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
