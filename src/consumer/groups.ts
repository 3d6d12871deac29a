/**
 * Consumer groups: sets of workers that share the records of a stream. The lease rules are in `leases.ts`.
 * @module
 */
import { present } from "../base/assert.ts";
import type { Clock } from "../host/clock.ts";
import type { Stream } from "../stream/types.ts";
import {
  type ClockTime,
  decodeConsumerGroup,
  encodeConsumerGroup,
  type RouteSetter,
  type StoredConsumerGroup,
} from "../wire/consumer-group.ts";
import {
  type ConsumerLog,
  type ConsumerName,
  type ConsumerPage,
  keyOf,
  type Owned,
  type PageRequest,
} from "./consumer-log.ts";
import type { KeyedValues } from "./keyed-log.ts";
import {
  acknowledgeRecords,
  groupAt,
  type Leased,
  type LeaseRequest,
  type LeaseUpdate,
  leaseRecords,
  postponeRecords,
  type RecordFacts,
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
  /** Is stored only together with `deadLetterStream`. */
  readonly setter?: RouteSetter | undefined;
  /** Gets the changed group before it is stored. Throws to reject the change. */
  readonly check?: (group: StoredConsumerGroup) => void;
  readonly deliveriesMax?: number | undefined;
  readonly nextOffset?: number | undefined;
}

const defaultLeaseMs = 30_000;
const defaultDeliveriesMax = 10;

interface Granted extends Omit<Leased, "dueMs"> {
  readonly leaseMs: number;
  /**
   * Time until the next open (unacknowledged) record can be leased. Ignores the records that this request leased, and
   * records that wait for an earlier record with the same key. Undefined if no other record is open.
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
  readonly #clock: Pick<Clock, "monotonicMs" | "nowMicros">;
  /**
   * Distinguishes this process's clock from those of other leaders. The id is the start time. If two leaders get the
   * same id, they started at the same moment, so their monotonic clocks agree anyway.
   */
  readonly #clockId: number;

  constructor(log: ConsumerLog, clock: Pick<Clock, "monotonicMs" | "nowMicros">) {
    this.#log = log;
    this.#clock = clock;
    this.#clockId = clock.nowMicros();
  }

  /**
   * Leases records, and creates the group if it doesn't exist. Writes nothing if the group is unchanged.
   * @param isRouteStopped If true, the group acts as if it had no dead-letter stream.
   */
  lease(
    log: Stream,
    name: ConsumerGroupName,
    facts: RecordFacts,
    { maxRecords, maxBytes, leaseMs }: Omit<LeaseRequest, "leaseMs"> & { readonly leaseMs: number | undefined },
    isRouteStopped: (group: StoredConsumerGroup) => boolean = () => false,
  ): Promise<Granted> {
    return this.#log.transact(log, (values) => {
      const known = this.#find(values, name) ?? this.#create(values, name, facts.logStart);
      const grantedMs = leaseMs ?? known.group.leaseMs;
      const keepsDead = isRouteStopped(known.group);
      const leased = leaseRecords(known.group, facts, { maxRecords, maxBytes, leaseMs: grantedMs, keepsDead });
      store(values, name, known, leased.group);
      const dueMs = leased.dueMs === undefined ? undefined : Math.max(leased.dueMs - known.group.written.ms, 0);
      return { ...leased, leaseMs: grantedMs, dueMs };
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

  /** Undoes a delivery that reached no worker. Resolves with the offsets that the lease no longer held. */
  undoDelivery(log: Stream, leased: LeasedRecords): Promise<readonly number[]> {
    return this.#change(log, leased, (group) => undoDelivery(group, leased.leaseId, leased.offsets));
  }

  /** Changes or creates a group, and resolves with its new state. */
  async set(
    log: Stream,
    name: ConsumerGroupName,
    { nextOffset, check, ...settings }: ConsumerGroupChange,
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
          setter: settings.deadLetterStream === undefined ? known.setter : settings.setter,
          deliveriesMax: settings.deliveriesMax ?? known.deliveriesMax,
        };
        const group = nextOffset === undefined ? changed : resetGroup(changed, nextOffset);
        check?.(group);
        values.set(keyOf("group", name), encodeConsumerGroup(group));
        return { ...group, streamId: name.streamId, name: name.name };
      });
    // A new group needs the stream's first offset. A worker may create the group during that lookup, so the whole
    // transaction runs again afterwards.
    return (await change(nextOffset)) ?? present(await change(await findLogStart()), "the group has a first offset");
  }

  /** Marks the dead-letter routes that an access token has set as revoked. */
  async endRoutes(log: Stream, tokenId: string): Promise<void> {
    /** Changes one group, so that the changes fit into a batch. Returns false if none is left. */
    const endOne = (values: KeyedValues): boolean => {
      for (const key of this.#log.keys(values, "group", undefined)) {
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
    return this.#log.list(log, "group", request, decodeConsumerGroup);
  }

  /** Resolves with true if the group existed. */
  delete(log: Stream, name: ConsumerName): Promise<boolean> {
    return this.#log.delete(log, "group", name);
  }

  /**
   * Applies a change to leased records. Resolves with the offsets that the lease no longer holds, or with all offsets
   * if the group doesn't exist.
   */
  #change(
    log: Stream,
    { name, offsets }: LeasedRecords,
    change: (group: StoredConsumerGroup) => LeaseUpdate,
  ): Promise<readonly number[]> {
    return this.#log.transact(log, (values) => {
      const known = this.#find(values, name);
      if (known === undefined) return offsets;
      const { group, lost } = change(known.group);
      store(values, name, known, group);
      return lost;
    });
  }

  #find(values: KeyedValues, name: ConsumerName): LoadedConsumerGroup | undefined {
    const value = values.get(keyOf("group", name));
    if (value === undefined) return undefined;
    const stored = decodeConsumerGroup(value);
    const now = this.#now;
    // If the lease deadlines come from another leader's clock, store them after converting them to this node's clock.
    // Otherwise each request would convert them again and restart their timeouts, and the leases would never expire.
    const isStored = stored.written.clockId === now.clockId || stored.open.length === 0;
    return { group: groupAt(stored, now), isStored };
  }

  #create(values: KeyedValues, name: ConsumerGroupName, nextOffset: number): LoadedConsumerGroup {
    this.#log.checkNew(values, "group", name, groupLimits, decodeConsumerGroup);
    const group = {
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
    };
    return { group, isStored: false };
  }

  get #now(): ClockTime {
    return { clockId: this.#clockId, ms: Math.floor(this.#clock.monotonicMs()) };
  }
}

function store(values: KeyedValues, name: ConsumerName, known: LoadedConsumerGroup, group: StoredConsumerGroup): void {
  if (group !== known.group || !known.isStored) values.set(keyOf("group", name), encodeConsumerGroup(group));
}
