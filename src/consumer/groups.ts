/**
 * Consumer groups: sets of workers that share the records of a stream. The lease rules are in `leases.ts`.
 * @module
 */

import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { Clock } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import type { Stream } from "../stream/types.ts";
import {
  type ClockTime,
  decodeConsumerGroup,
  encodeConsumerGroup,
  type RouteSetter,
  type StoredConsumerGroup,
} from "../wire/consumer-group.ts";
import type { UseFeature } from "../wire/features.ts";
import type { RecordFacts } from "./backlogs.ts";
import {
  type ConsumerLog,
  type ConsumerName,
  type ConsumerPage,
  type GroupKind,
  keyOf,
  type Owned,
  type PageRequest,
} from "./consumer-log.ts";
import type { KeyedValues } from "./keyed-log.ts";
import {
  acknowledgeRecords,
  endDelays,
  groupAt,
  type Leased,
  type LeaseRequest,
  type LeaseUpdate,
  leaseRecords,
  postponeRecords,
  releaseRecords,
  resetGroup,
  undoDelivery,
} from "./leases.ts";

/** Limits on groups, with the names that errors quote. */
const groupLimits = {
  all: { name: "groups_max", value: 1_000 },
  ofStream: { name: "groups_of_stream_max", value: 100 },
} as const;

export interface ConsumerGroup extends StoredConsumerGroup, ConsumerName {}

/** A group, the name of its stream, and its owner in case it is created. */
export interface ConsumerGroupName extends ConsumerName, Owned {
  readonly stream: string;
}

/** Some records of one lease. */
export interface LeasedRecords {
  readonly name: ConsumerName;
  readonly leaseId: number;
  readonly offsets: readonly number[];
}

/** New settings and position for a group. Absent fields keep their value. */
export interface ConsumerGroupChange {
  readonly leaseMs?: number | undefined;
  readonly deadLetterStream?: string | undefined;
  /** Chooses the setter to store. Is called only together with `deadLetterStream`. */
  readonly setter?: (known: StoredConsumerGroup) => RouteSetter | undefined;
  /** Gets the changed group before it is stored. Throws to reject the change. */
  readonly check?: (group: StoredConsumerGroup) => void;
  /** Called after `check`, unless the group stays as it is. Throws to reject the change. */
  readonly onChange?: () => void;
  readonly deliveriesMax?: number | undefined;
  readonly nextOffset?: number | undefined;
  /** The position, if the group is new. */
  readonly startOffset?: number | undefined;
}

export interface GroupLeaseRequest extends Pick<LeaseRequest, "maxRecords" | "maxBytes" | "openMax" | "select"> {
  /** Defaults to the group's lease duration. */
  readonly leaseMs: number | undefined;
  /** Identifies the worker's call for `undoReceive`. 0 for none. */
  readonly receiveId?: bigint;
  readonly mustExist?: boolean;
  /** Called in the transaction. Throws to reject the request. */
  readonly check?: () => void;
  /** Raises the group's `endOffset`. */
  readonly endOffset?: number;
  /** If true, the group acts as if it had no dead-letter stream. */
  readonly isRouteStopped?: (group: StoredConsumerGroup) => boolean;
  readonly useFeature?: UseFeature;
}

const defaultLeaseMs = 30_000;
const defaultDeliveriesMax = 10;
/** Limit on the remembered ReceiveRecords calls. The records of a forgotten call wait for their lease to expire. */
const receivesMax = 50_000;
/** Minimum time between two attempts to use a feature, because each attempt asks all nodes. */
const askGateAgainMs = 5_000;

/** The features that a lease may need, each with the beginning of the gate's error. */
const gatedActions = {
  key_backlogs: "Cannot skip the records of a blocked key",
  push: "Cannot set a delayed record aside",
} as const;
type GroupFeature = keyof typeof gatedActions;

/** A ReceiveRecords call that has an id. */
interface Receive {
  readonly isUndone: boolean;
  /** Its latest lease, and the offsets in it that are moved to the dead-letter stream. */
  readonly lease: { readonly id: number; readonly dead: readonly number[] } | undefined;
}

export interface Granted extends Omit<Leased, "dueMs"> {
  readonly leaseMs: number;
  /**
   * Time until the next open (unacknowledged) record can be leased. Ignores the records that this request leased, and
   * records that wait for an earlier record with the same key. Covers the next delayed record too, and may be
   * shorter than the time until that is due. Undefined if no other record is open or delayed.
   */
  readonly dueMs: number | undefined;
}

/** A group, and whether its stored value is up to date. */
interface LoadedConsumerGroup {
  readonly group: StoredConsumerGroup;
  readonly isStored: boolean;
}

/**
 * Serves groups on the leader of `_consumers`. Each method takes that stream as `log`.
 * @throws {NotLeaderError} This node doesn't lead `_consumers`.
 */
export class ConsumerGroups {
  readonly #log: ConsumerLog;
  readonly #kind: GroupKind;
  readonly #clock: Pick<Clock, "monotonicMs" | "nowMicros">;
  /**
   * Distinguishes this process's clock from those of other leaders. The id is the start time. If two leaders get the
   * same id, they started at the same moment, so their monotonic clocks agree anyway.
   */
  readonly #clockId: number;
  readonly #receives = new RecentValues<Receive>(receivesMax);
  /** The features that the catalogue is known to list. */
  readonly #features = new Set<GroupFeature>();
  /** The latest attempt to use each feature. Concurrent leases share it. */
  readonly #attempts = new Map<GroupFeature, { readonly atMs: number; readonly ended: Promise<void> }>();

  constructor(log: ConsumerLog, clock: Pick<Clock, "monotonicMs" | "nowMicros">, kind: GroupKind = "group") {
    this.#log = log;
    this.#kind = kind;
    this.#clock = clock;
    this.#clockId = clock.nowMicros();
    // The first subscription has passed the gate.
    if (kind === "push") this.#features.add("push");
  }

  /**
   * Leases records, and creates the group unless it must exist. Writes nothing if the group is unchanged.
   * @returns `undone` if the worker has undone the call.
   */
  async lease(
    log: Stream,
    name: ConsumerGroupName,
    facts: RecordFacts,
    request: GroupLeaseRequest,
  ): Promise<Granted | "missing" | "undone"> {
    const { receiveId = 0n, endOffset = 0 } = request;
    const key = receiveKey(name, receiveId);
    const isUndone = () => this.#receives.get(key)?.isUndone === true;
    if (!this.#features.has("push") && Math.max(0, ...(facts.dues ?? [])) > (this.#agreedMs ?? 0)) {
      await this.#allow("push", request);
    }
    const granted = await this.#log.transact(log, (values) => {
      if (isUndone()) return "undone";
      const found = this.#find(values, name);
      if (found === undefined && request.mustExist) return "missing";
      request.check?.();
      const known = this.#withOwner(found ?? this.#create(values, name, facts.logStart), name);
      const leaseMs = request.leaseMs ?? known.group.leaseMs;
      const keepsDead = request.isRouteStopped?.(known.group) ?? false;
      const maySkip = this.#features.has("key_backlogs");
      const pages = this.#log.pages.open(values, keyOf(this.#kind, name), known.group);
      const delay = { pages, nowMs: this.#agreedMs, mayDelay: this.#features.has("push") };
      // An older node reports no due times, so a group with delayed records must not rely on its window.
      const isBlind = facts.dues === undefined && known.group.pages !== undefined;
      const window = isBlind ? { ...facts, keys: [], bytes: [] } : facts;
      const leased = leaseRecords(known.group, window, { ...request, leaseMs, keepsDead, maySkip, delay });
      const group = endOffset > (leased.group.endOffset ?? 0) ? { ...leased.group, endOffset } : leased.group;
      this.#store(values, name, known, group);
      const dueMs = leased.dueMs === undefined ? undefined : Math.max(leased.dueMs - known.group.written.ms, 0);
      return { ...leased, group, leaseMs, dueMs };
    });
    if (typeof granted === "string") return granted;
    if (granted.records.length === 0) {
      const isAllowed = granted.needsSkip && (await this.#allow("key_backlogs", request));
      return isAllowed ? await this.lease(log, name, facts, request) : granted;
    }
    if (receiveId === 0n) return granted;
    // Only a committed lease is remembered: after a failed write, another worker's lease gets the same id.
    const dead = [...granted.dead];
    this.#receives.set(key, { isUndone: isUndone(), lease: { id: granted.group.lastLeaseId, dead } });
    if (!isUndone()) return granted;
    await this.undoReceive(log, name, receiveId);
    return "undone";
  }

  /** Records the first use of a feature. Resolves with false while the cluster has older nodes. */
  async #allow(feature: GroupFeature, { useFeature }: GroupLeaseRequest): Promise<boolean> {
    if (this.#features.has(feature) || useFeature === undefined) return this.#features.has(feature);
    const atMs = this.#clock.monotonicMs();
    let attempt = this.#attempts.get(feature);
    if (attempt === undefined || atMs >= attempt.atMs + askGateAgainMs) {
      const ended = useFeature(feature, gatedActions[feature]).then(
        () => void this.#features.add(feature),
        (error: unknown) => {
          if (!(error instanceof TailraceError)) throw error;
        },
      );
      attempt = { atMs, ended };
      this.#attempts.set(feature, attempt);
    }
    await attempt.ended;
    return this.#features.has(feature);
  }

  /** Undoes the delivery of a ReceiveRecords call, and keeps the call from leasing more. Idempotent. */
  async undoReceive(log: Stream, name: ConsumerName, receiveId: bigint): Promise<void> {
    const key = receiveKey(name, receiveId);
    const lease = this.#receives.get(key)?.lease;
    this.#receives.set(key, { isUndone: true, lease });
    await this.#change(log, { name, offsets: [] }, (group) => {
      if (lease === undefined) return { group, lost: [] };
      // Dead records were not delivered, and a node may be moving them.
      const offsets = group.open.map(({ offset }) => offset).filter((offset) => !lease.dead.includes(offset));
      return undoDelivery(group, lease.id, offsets);
    });
  }

  /** Acknowledges records. Resolves with the offsets that the lease no longer holds. */
  acknowledge(log: Stream, leased: LeasedRecords): Promise<readonly number[]> {
    return this.#change(log, leased, (group) => acknowledgeRecords(group, leased.leaseId, leased.offsets));
  }

  /**
   * Keeps records in a lease for another `ms`, after which they may be leased again.
   * @param ms Defaults to the group's lease duration.
   */
  async postpone(
    log: Stream,
    leased: LeasedRecords,
    ms: number | undefined,
  ): Promise<{ readonly lost: readonly number[]; readonly ms: number }> {
    let chosenMs = ms ?? defaultLeaseMs;
    const lost = await this.#change(log, leased, (group) => {
      chosenMs = ms ?? group.leaseMs;
      return postponeRecords(group, leased.leaseId, leased.offsets, group.written.ms + chosenMs);
    });
    return { lost, ms: chosenMs };
  }

  /** Takes records back for another delivery, or as dead. Resolves with the offsets that the lease no longer held. */
  release(
    log: Stream,
    leased: LeasedRecords,
    { delayMs, dead, error = "" }: { readonly delayMs: number; readonly dead: boolean; readonly error?: string },
    isRouteStopped: (group: StoredConsumerGroup) => boolean,
  ): Promise<readonly number[]> {
    return this.#change(log, leased, (group) => {
      const release = { dueMs: group.written.ms + delayMs, isDead: dead, error, keepsDead: isRouteStopped(group) };
      return releaseRecords(group, leased.leaseId, leased.offsets, release);
    });
  }

  /** Undoes a delivery that reached no worker. Resolves with the offsets that the lease no longer held. */
  undoDelivery(log: Stream, leased: LeasedRecords, delayMs = 0): Promise<readonly number[]> {
    return this.#change(log, leased, (group) => undoDelivery(group, leased.leaseId, leased.offsets, delayMs));
  }

  /** Makes the records that were released with a delay available at once. */
  async endDelays(log: Stream, name: ConsumerName): Promise<void> {
    await this.#change(log, { name, offsets: [] }, (group) => ({ group: endDelays(group), lost: [] }));
  }

  /** Stores a change of leased records. Resolves with undefined if the group doesn't exist. */
  update(
    log: Stream,
    name: ConsumerName,
    change: (group: StoredConsumerGroup) => LeaseUpdate,
  ): Promise<LeaseUpdate | undefined> {
    return this.#log.transact(log, (values) => {
      const known = this.#find(values, name);
      if (known === undefined) return undefined;
      const update = change(known.group);
      this.#store(values, name, known, update.group);
      return update;
    });
  }

  /** Changes or creates a group, and resolves with its new state. */
  async set(
    log: Stream,
    name: ConsumerGroupName,
    { nextOffset, startOffset, check, onChange, ...settings }: ConsumerGroupChange,
    findLogStart: () => Promise<number>,
  ): Promise<ConsumerGroup> {
    /** Resolves with undefined if the group is new and its first offset is not known yet. */
    const change = (firstOffset: number | undefined): Promise<ConsumerGroup | undefined> =>
      this.#log.transact(log, (values) => {
        const found = this.#find(values, name);
        if (found === undefined && firstOffset === undefined) return undefined;
        const { group: known } = found ?? this.#create(values, name, firstOffset ?? 0);
        const changed = {
          ...known,
          leaseMs: settings.leaseMs ?? known.leaseMs,
          deadLetterStream: settings.deadLetterStream ?? known.deadLetterStream,
          setter: settings.deadLetterStream === undefined ? known.setter : settings.setter?.(known),
          deliveriesMax: settings.deliveriesMax ?? known.deliveriesMax,
        };
        const group = nextOffset === undefined ? changed : resetGroup(changed, nextOffset);
        check?.(group);
        const value = encodeConsumerGroup(group);
        if (found === undefined || nextOffset !== undefined || !sameBytes(value, encodeConsumerGroup(known)))
          onChange?.();
        values.set(keyOf(this.#kind, name), value);
        return { ...group, streamId: name.streamId, name: name.name };
      });
    // A new group needs the stream's first offset. A worker may create the group during that lookup, so the whole
    // transaction runs again afterwards.
    const group = await change(nextOffset ?? startOffset);
    return group ?? present(await change(await findLogStart()), "the group has a first offset");
  }

  /** Marks the dead-letter routes that an access token has set as revoked. */
  async endRoutes(log: Stream, tokenId: string): Promise<void> {
    /** Changes one group, so that the changes fit into a batch. Returns false if none is left. */
    const endOne = (values: KeyedValues): boolean => {
      for (const key of this.#log.keys(values, this.#kind, undefined)) {
        const value = values.get(key);
        // Decoding all groups would take long, and few tokens ever set a route.
        if (value === undefined || !Buffer.from(value.buffer, value.byteOffset, value.length).includes(tokenId))
          continue;
        const group = decodeConsumerGroup(value);
        const { setter } = group;
        if (setter?.token?.id !== tokenId || setter.token.isRevoked) continue;
        values.set(
          key,
          encodeConsumerGroup({ ...group, setter: { ...setter, token: { ...setter.token, isRevoked: true } } }),
        );
        return true;
      }
      return false;
    };
    while (await this.#log.transact(log, endOne));
  }

  get(log: Stream, { streamId, name }: ConsumerName): Promise<ConsumerGroup | undefined> {
    return this.#log.transact(log, (values) => {
      const known = this.#find(values, { streamId, name });
      return known && { streamId, name, ...known.group };
    });
  }

  list(log: Stream, request: PageRequest): Promise<ConsumerPage<ConsumerGroup>> {
    return this.#log.list(log, this.#kind, request, decodeConsumerGroup);
  }

  /** See `ConsumerLog.visitPushGroups`. */
  visitAll(...visit: Parameters<ConsumerLog["visitPushGroups"]>): Promise<void> {
    return this.#log.visitPushGroups(...visit);
  }

  /** Resolves with true if the group existed. */
  delete(log: Stream, name: ConsumerName): Promise<boolean> {
    return this.#log.delete(log, this.#kind, name);
  }

  /**
   * Applies a change to leased records. Resolves with the offsets that the lease no longer holds, or with all offsets
   * if the group doesn't exist.
   */
  async #change(
    log: Stream,
    { name, offsets }: Omit<LeasedRecords, "leaseId">,
    change: (group: StoredConsumerGroup) => LeaseUpdate,
  ): Promise<readonly number[]> {
    return (await this.update(log, name, change))?.lost ?? offsets;
  }

  #find(values: KeyedValues, name: ConsumerName): LoadedConsumerGroup | undefined {
    const value = values.get(keyOf(this.#kind, name));
    if (value === undefined) return undefined;
    const stored = decodeConsumerGroup(value);
    const now = this.#now;
    // If the lease deadlines come from another leader's clock, store them after converting them to this node's clock.
    // Otherwise each request would convert them again and restart their timeouts, and the leases would never expire.
    const isStored = stored.written.clockId === now.clockId || stored.open.length === 0;
    return { group: groupAt(stored, now), isStored };
  }

  #create(values: KeyedValues, name: ConsumerGroupName, nextOffset: number): LoadedConsumerGroup {
    // The limits on subscriptions bound their groups.
    if (this.#kind === "group") this.#log.checkNew(values, "group", name, groupLimits, decodeConsumerGroup);
    const group = {
      id: this.#clock.nowMicros(),
      stream: name.stream,
      owner: name.owner,
      leaseMs: defaultLeaseMs,
      deadLetterStream: "",
      deliveriesMax: defaultDeliveriesMax,
      nextOffset,
      // Lease ids start at the current time, so that they differ from those of an earlier group with the same name.
      lastLeaseId: this.#clock.nowMicros(),
      deleted: 0,
      written: this.#now,
      open: [],
      backlogs: [],
      delayed: 0,
      isDelayedMaxReached: false,
    };
    return { group, isStored: false };
  }

  /** The group of a subscription follows the owner of the subscription. Another group stays with its creator. */
  #withOwner(known: LoadedConsumerGroup, { owner }: Owned): LoadedConsumerGroup {
    if (this.#kind === "group" || known.group.owner === owner) return known;
    return { group: { ...known.group, owner }, isStored: false };
  }

  #store(values: KeyedValues, name: ConsumerName, known: LoadedConsumerGroup, group: StoredConsumerGroup): void {
    if (group !== known.group || !known.isStored) values.set(keyOf(this.#kind, name), encodeConsumerGroup(group));
  }

  /** The time that a majority of the clocks has reached. Undefined while that is unknown. */
  get #agreedMs(): number | undefined {
    const { time } = this.#log;
    const micros = time === undefined ? this.#clock.nowMicros() : time.now()?.earliestMicros;
    return micros === undefined ? undefined : Math.floor(micros / 1000);
  }

  get #now(): ClockTime {
    return { clockId: this.#clockId, ms: Math.floor(this.#clock.monotonicMs()) };
  }
}

function receiveKey(name: ConsumerName, receiveId: bigint): string {
  return `${keyOf("group", name)}/${receiveId}`;
}
