import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { fromCreator, type TokenCreator, toCreator } from "./catalogue.ts";
import { byteString, FieldReader } from "./field-reader.ts";
import {
  GroupSchema,
  PagesOwnerSchema,
  type RouteSetter as SetterMessage,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/**
 * A consumer group as stored in a record of the internal stream `_consumers`. The record's key holds the stream's id
 * and the group's name.
 */
export interface StoredConsumerGroup {
  /** Differs from the ids of earlier groups with the same name. 0 if an older node has written the group. */
  readonly id: number;
  /** Name of the stream. */
  readonly stream: string;
  /** How long records are leased by default. */
  readonly leaseMs: number;
  /**
   * The stream that receives records that are still unacknowledged after `deliveriesMax` deliveries. Empty for none.
   */
  readonly deadLetterStream: string;
  /** The caller that set `deadLetterStream`. Undefined if it was not recorded. */
  readonly setter?: RouteSetter | undefined;
  /** The client whose share the group counts against. */
  readonly owner?: bigint | undefined;
  readonly deliveriesMax: number;
  /** Records from this offset on were never leased. */
  readonly nextOffset: number;
  /** For a subscription: the stream's end, as far as the sender knew it. Undefined if an older node has written the group. */
  readonly endOffset?: number | undefined;
  /** The id of the most recent lease. Lease ids only increase. */
  readonly lastLeaseId: number;
  /** How many records were deleted before they were acknowledged. */
  readonly deleted: number;
  /** When this value was written. The time is from a monotonic clock, which is different in each process. */
  readonly written: ClockTime;
  /** The records below `nextOffset` that are not acknowledged and in no backlog, by offset. */
  readonly open: readonly OpenRecord[];
  readonly backlogs: readonly Backlog[];
  /** Number of records below `nextOffset` that were set aside until they are due. They are not open. */
  readonly delayed: number;
  /** The group has stopped at `nextOffset`: that record is not due, and `delayed_max` leaves no room for it. */
  readonly isDelayedMaxReached: boolean;
  /** Undefined until the group sets a record aside. */
  readonly pages?: GroupPages | undefined;
}

/** Ties a group to the pages that hold its delayed records. */
export interface GroupPages {
  /** Part of the key of each page. */
  readonly id: number;
  /** Changes with the pages. */
  readonly version: number;
  /** The first record that was set aside. Earlier records count as having no due time. */
  readonly timedOffset: number;
}

/** All records of one key from `offset` up to the group's next offset, except timed ones. They were never leased. */
export interface Backlog {
  /** Hash of the key. */
  readonly key: bigint;
  readonly offset: number;
  readonly count: number;
}

export interface RouteSetter {
  /** The caller, or the creator of its access token. */
  readonly holder: TokenCreator;
  readonly token?: { readonly id: string; readonly expiresMicros: number; readonly isRevoked: boolean };
}

export interface ClockTime {
  readonly clockId: number;
  readonly ms: number;
}

/** An unacknowledged record: it is leased, was leased, or waits for an earlier one with the same key. */
export interface OpenRecord {
  readonly offset: number;
  /** Hash of its key, or 0 if it has none. */
  readonly key: bigint;
  /** The record's serialized size. */
  readonly bytes: number;
  /** How many times it was leased. */
  readonly deliveries: number;
  /** How many times it was leased since a worker last released it. Once it is due, all these leases have expired. */
  readonly unreleased: number;
  /** A worker has asked to move it to the dead-letter stream. */
  readonly isDead: boolean;
  /** Its last lease. Meaningless before the first delivery. */
  readonly leaseId: number;
  /** When the record may be leased again, on the same clock as `StoredGroup.written`. */
  readonly dueMs: number;
  /** It has a due time, which has passed. Only set from `GroupPages.timedOffset` on. */
  readonly isTimed?: boolean;
  /** Why its last delivery has failed. Only set while it waits for its move to the dead-letter stream. */
  readonly error?: string;
}

export function distinctErrors({ open }: StoredConsumerGroup): string[] {
  const errors = new Set<string>();
  for (const { error } of open) if (error) errors.add(error);
  return [...errors];
}

export function encodeConsumerGroup(group: StoredConsumerGroup): Uint8Array {
  const { open, written, lastLeaseId, setter, pages } = group;
  const errors = distinctErrors(group);
  const message = create(GroupSchema, {
    id: fromPosition(group.id),
    stream: group.stream,
    leaseMs: group.leaseMs,
    deadLetterStream: group.deadLetterStream,
    setter: setter && {
      holder: toCreator(setter.holder),
      tokenId: setter.token?.id ?? "",
      tokenExpiresUs: fromPosition(setter.token?.expiresMicros ?? 0),
      tokenRevoked: setter.token?.isRevoked ?? false,
    },
    owner: group.owner ?? 0n,
    deliveriesMax: group.deliveriesMax,
    nextOffset: fromPosition(group.nextOffset),
    endOffset: fromPosition(group.endOffset ?? 0),
    lastLeaseId: fromPosition(lastLeaseId),
    deleted: fromPosition(group.deleted),
    clockId: fromPosition(written.clockId),
    writtenMs: fromPosition(written.ms),
    offsetSteps: open.map(({ offset }, at) => fromPosition(offset - (open[at - 1]?.offset ?? 0))),
    keys: open.map(({ key }) => key),
    bytes: open.map(({ bytes }) => bytes),
    deliveries: open.map(({ deliveries }) => deliveries),
    leaseSteps: open.map(({ leaseId, deliveries }) => fromPosition(deliveries === 0 ? 0 : lastLeaseId - leaseId)),
    dueSteps: open.map(({ dueMs }) => BigInt(dueMs - written.ms)),
    unreleased: open.map(({ unreleased }) => unreleased),
    deadOffsets: open.filter(({ isDead }) => isDead).map(({ offset }) => fromPosition(offset)),
    errors,
    errorNumbers: errors.length === 0 ? [] : open.map(({ error = "" }) => errors.indexOf(error) + 1),
    backlogs: group.backlogs.map(({ key, offset, count }) => {
      return { key, offset: fromPosition(offset), count: fromPosition(count) };
    }),
    delayed: fromPosition(group.delayed),
    delayedMaxReached: group.isDelayedMaxReached,
    pagesId: fromPosition(pages?.id ?? 0),
    pagesVersion: fromPosition(pages?.version ?? 0),
    timedOffset: fromPosition(pages?.timedOffset ?? 0),
    timedIndexes: pages === undefined ? [] : open.flatMap(({ isTimed }, at) => (isTimed ? at : [])),
  });
  return toBinary(GroupSchema, message);
}

export function decodeConsumerGroup(value: Uint8Array): StoredConsumerGroup {
  const message = fromBinary(GroupSchema, value);
  const { bytes, deliveries, dueSteps, keys, leaseSteps } = message;
  const lastLeaseId = toPosition(message.lastLeaseId, "last_lease_id");
  const written = {
    clockId: toPosition(message.clockId, "clock_id"),
    ms: toPosition(message.writtenMs, "written_ms"),
  };
  const dead = new Set(message.deadOffsets.map(Number));
  const timed = new Set(message.timedIndexes);
  const pages = {
    id: Number(message.pagesId),
    version: Number(message.pagesVersion),
    timedOffset: Number(message.timedOffset),
  };
  let offset = 0;
  return {
    id: toPosition(message.id, "id"),
    stream: message.stream,
    leaseMs: message.leaseMs,
    deadLetterStream: message.deadLetterStream,
    ...(message.setter === undefined ? {} : { setter: fromSetter(message.setter) }),
    ...(message.owner === 0n ? {} : { owner: message.owner }),
    deliveriesMax: message.deliveriesMax,
    nextOffset: toPosition(message.nextOffset, "next_offset"),
    ...(message.endOffset === 0n ? {} : { endOffset: toPosition(message.endOffset, "end_offset") }),
    lastLeaseId,
    deleted: toPosition(message.deleted, "deleted"),
    written,
    open: message.offsetSteps.map((step, at) => {
      offset += Number(step);
      const errorNumber = message.errorNumbers[at];
      let record: OpenRecord = {
        offset,
        key: keys[at] ?? 0n,
        bytes: bytes[at] ?? 0,
        deliveries: deliveries[at] ?? 0,
        unreleased: message.unreleased[at] ?? 0,
        isDead: dead.has(offset),
        leaseId: lastLeaseId - Number(leaseSteps[at] ?? 0n),
        dueMs: written.ms + Number(dueSteps[at] ?? 0n),
      };
      if (errorNumber) record = { ...record, error: message.errors[errorNumber - 1] ?? "" };
      return timed.has(at) ? { ...record, isTimed: true } : record;
    }),
    backlogs: message.backlogs.map(({ key, offset, count }) => ({ key, offset: Number(offset), count: Number(count) })),
    delayed: toPosition(message.delayed, "delayed"),
    isDelayedMaxReached: message.delayedMaxReached,
    ...(pages.id === 0 ? {} : { pages }),
  };
}

export type GroupSettings = Pick<StoredConsumerGroup, "leaseMs" | "deadLetterStream" | "deliveriesMax" | "owner">;

export type IdleGroup = GroupSettings &
  Pick<StoredConsumerGroup, "id" | "stream" | "nextOffset" | "endOffset" | "lastLeaseId" | "deleted" | "pages">;

const { field } = GroupSchema;
const tagOf = ({ number }: { readonly number: number }, wireType: number) => number * 8 + wireType;
const [streamTag, deadLettersTag, ownerTag] = [
  tagOf(field.stream, 2),
  tagOf(field.deadLetterStream, 2),
  tagOf(field.owner, 1),
];
const idleNumberTags = new Set(
  [
    [field.id, field.leaseMs, field.deliveriesMax, field.nextOffset, field.endOffset, field.lastLeaseId, field.deleted],
    [field.clockId, field.writtenMs, field.pagesId, field.pagesVersion, field.timedOffset],
  ].flatMap((fields) => fields.map((each) => tagOf(each, 0))),
);

/**
 * Reads a group in a tenth of the time of `decodeConsumerGroup`. Undefined if it has any other field than those of an
 * `IdleGroup` and its time: an open, skipped or delayed record, a setter, or a field of a later version.
 */
export function readIdleGroup(value: Uint8Array): IdleGroup | undefined {
  const reader = new FieldReader(value);
  const numbers = new Array<number>(field.endOffset.number + 1).fill(0);
  let [stream, deadLetterStream] = ["", ""];
  let owner: bigint | undefined;
  while (reader.hasMore) {
    const tag = reader.number();
    if (tag === streamTag) stream = byteString(reader.bytes());
    else if (tag === deadLettersTag) deadLetterStream = byteString(reader.bytes());
    else if (idleNumberTags.has(tag)) numbers[tag / 8] = reader.number();
    // rule idle-group-has-no-records: a row would drop them, and they would never be delivered
    else if (tag !== ownerTag) return undefined;
    else {
      owner = new DataView(value.buffer, value.byteOffset, value.length).getBigUint64(reader.at, true);
      reader.at += 8;
    }
  }
  const of = ({ number }: { readonly number: number }) => numbers[number] ?? 0;
  const pages = { id: of(field.pagesId), version: of(field.pagesVersion), timedOffset: of(field.timedOffset) };
  return {
    id: of(field.id),
    stream,
    leaseMs: of(field.leaseMs),
    deadLetterStream,
    deliveriesMax: of(field.deliveriesMax),
    owner,
    nextOffset: of(field.nextOffset),
    endOffset: of(field.endOffset),
    lastLeaseId: of(field.lastLeaseId),
    deleted: of(field.deleted),
    pages: pages.id === 0 ? undefined : pages,
  };
}

/** Reads only the fields of a stored group that decide about its pages. */
export function decodePagesOwner(
  value: Uint8Array,
): Pick<StoredConsumerGroup, "delayed" | "owner"> & { readonly pagesId: number } {
  const { pagesId, delayed, owner } = fromBinary(PagesOwnerSchema, value, { readUnknownFields: false });
  return { pagesId: Number(pagesId), delayed: Number(delayed), owner: owner === 0n ? undefined : owner };
}

function fromSetter({ holder, tokenId: id, tokenExpiresUs, tokenRevoked: isRevoked }: SetterMessage): RouteSetter {
  const token = { id, expiresMicros: toPosition(tokenExpiresUs, "setter.token_expires_us"), isRevoked };
  return { holder: fromCreator(holder), ...(id === "" ? {} : { token }) };
}
