/**
 * ReceiveRecords: the node that the client called reads the records, and tells the leader of `_consumers` their keys and sizes. That one
 * decides which of them are leased.
 * @module
 */
import { createHash } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { invalidField, TailraceError } from "../../base/errors.ts";
import { cutRecords, eachRecord, recordKey } from "../../base/records.ts";
import { checkStreamName } from "../../base/stream-name.ts";
import { checkConsumerName } from "../../stream/consumer-log.ts";
import type { GroupName } from "../../stream/groups.ts";
import { groupOpenMax, type RecordFacts } from "../../stream/leases.ts";
import { streamNotFound } from "../../stream/stream-errors.ts";
import type { BatchSlice } from "../../stream/types.ts";
import {
  type LeaseRecordsRequest,
  LeaseRecordsRequestSchema,
  type LeaseRecordsResponse,
  LeaseRecordsResponseSchema,
  LeaseService,
} from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import {
  type ReceivedRecord,
  ReceivedRecordSchema,
  type ReceiveRecordsRequest,
  type ReceiveRecordsResponse,
  ReceiveRecordsResponseSchema,
} from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import {
  type Header,
  HeaderSchema,
  type Record,
  RecordSchema,
  RecordsSchema,
} from "../../wire/gen/tailrace/v1/record_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import type { Call } from "../api/call.ts";
import { type ApiContext, openStreams } from "../api/context.ts";
import { itself, pathOf } from "../forward/peers.ts";
import type { ServedStream } from "../forward/served-stream.ts";
import { answerMaxBytes } from "./answer-size.ts";
import { type ConsumerRequest, ofStream, served } from "./consumer-requests.ts";
import { acknowledgeDead, leaseMsOf, releaseUnread } from "./groups.ts";
import { hold, notHereYet } from "./read.ts";
import type { GroupReceivers } from "./receivers.ts";
import { maxBytesOf, waitMsOf } from "./requests.ts";

interface ReceiveQuery {
  readonly maxRecords: number;
  readonly maxBytes: number;
  readonly leaseMs: number;
  /** When to answer without records. */
  readonly endMs: number;
}

const defaultMaxRecords = 100;
/** Records that a window has at least: those whose keys are leased can't be leased themselves. */
const windowMinRecords = 100;
/** Most bytes of stored batches that are read at once. */
const readMaxBytes = 1 << 20;
/** Upper bound for the fields beside a record in the response. */
const recordFieldsMaxBytes = 48;
/** While a node moves more records of a group to its dead-letter stream, workers wait for that. */
const movingMax = 100;
/** A worker whose records others get first tries again for so long at least: an empty answer usually means that there are none. */
const outrunMaxMs = 1_000;
/** Another node may have acknowledged records, so that others can be leased: how often to ask while there are open ones. */
const pollMs = 250;

export async function receiveRecords(
  api: ApiContext,
  request: ReceiveRecordsRequest,
  call: Call,
): Promise<ReceiveRecordsResponse> {
  checkStreamName(request.stream, "stream");
  if (request.waitMs > 0) await api.openCalls.follow(call, "read", request.stream);
  else api.permissions.require(call, "read", request.stream);
  checkConsumerName("group", request.group);
  const { maxRecords, group } = request;
  if (maxRecords > groupOpenMax) {
    throw invalidField("max_records", `${maxRecords} is more than ${groupOpenMax}`, "Receive fewer records at once");
  }
  const waitMs = waitMsOf(request.waitMs, api.limits);
  const query: ReceiveQuery = {
    maxRecords: maxRecords === 0 ? defaultMaxRecords : maxRecords,
    maxBytes: maxBytesOf(request.maxBytes, api.limits),
    leaseMs: request.leaseMs === 0 ? 0 : leaseMsOf(request.leaseMs),
    endMs: api.clock.monotonicMs() + waitMs,
  };
  return await ofStream(api, request, call, async (stream) => {
    const receivers = api.receivers.of(stream.id, group);
    const receiver = new Receiver({ api, call, stream, group, query, receivers });
    const response = await (waitMs > 0 ? receiver.wait() : receiver.ask());
    if (call.ended !== undefined) throw call.ended;
    return response ?? create(ReceiveRecordsResponseSchema, { streamId: fromPosition(stream.id) });
  });
}

interface ReceiverOptions {
  readonly api: ApiContext;
  readonly call: Call;
  readonly stream: ServedStream;
  readonly group: string;
  readonly query: ReceiveQuery;
  readonly receivers: GroupReceivers;
}

/** A record in the payload of its batch. */
interface StoredRecord {
  readonly payload: Uint8Array;
  readonly start: number;
  readonly end: number;
  readonly appendTimeMicros: number;
}

type StoredRecords = Map<number, StoredRecord>;

/** Nothing could be leased. */
interface Idle {
  readonly open: number;
  /** When to ask again, even if nothing is known to have changed. Undefined: never. */
  readonly retryMs: number | undefined;
}

class Receiver {
  readonly #options: ReceiverOptions;
  #idle: Idle = { open: 0, retryMs: undefined };

  constructor(options: ReceiverOptions) {
    this.#options = options;
  }

  /** Resolves with undefined if nothing can be leased now. */
  async ask(): Promise<ReceiveRecordsResponse | undefined> {
    const { call, stream } = this.#options;
    const received = await this.#lease();
    if (received !== undefined) return received;
    // This node may lag.
    await call.race(stream.confirm());
    return this.#hasNew ? await this.#lease() : undefined;
  }

  /** As `ask`, but waits for records. */
  async wait(): Promise<ReceiveRecordsResponse | undefined> {
    const received = await this.#lease();
    if (received !== undefined) return received;
    const { api, call, query, receivers } = this.#options;
    const { waker } = receivers;
    let isOver = false;
    let end = () => {};
    const ended = new Promise<void>((resolve) => {
      end = () => {
        isOver = true;
        resolve();
        waker.wake();
      };
    });
    const timer = api.clock.after(query.endMs - api.clock.monotonicMs(), end);
    const stops = [api.drain.onDrain(end), call.onEnd(end)];
    receivers.waiting++;
    try {
      if (!(await receivers.watch(ended))) return undefined;
      try {
        return await this.#watch(() => isOver);
      } finally {
        receivers.leave();
      }
    } finally {
      receivers.waiting--;
      timer.cancel();
      for (const stop of stops) stop();
    }
  }

  async #watch(isOver: () => boolean): Promise<ReceiveRecordsResponse | undefined> {
    const { api, stream, receivers } = this.#options;
    const { waker } = receivers;
    const stop = stream.watch(() => {
      if (stream.deleted || this.#hasNew) waker.wake();
    });
    try {
      while (!isOver()) {
        const received = await this.#lease();
        if (received !== undefined) return received;
        const { retryMs } = this.#idle;
        const timer = retryMs === undefined ? undefined : api.clock.after(retryMs, waker.wake);
        await waker.sleep();
        timer?.cancel();
      }
      return undefined;
    } finally {
      stop();
    }
  }

  /** Whether the stream has records that were never leased, and the group has room for them. */
  get #hasNew(): boolean {
    const { stream, receivers } = this.#options;
    return this.#idle.open < groupOpenMax && stream.highWatermark > (receivers.nextOffset ?? 0);
  }

  /** Resolves with undefined if nothing can be leased now. First come, first served. */
  async #lease(): Promise<ReceiveRecordsResponse | undefined> {
    const { api, call, query, receivers } = this.#options;
    await receivers.turns.acquire();
    let response: ReceiveRecordsResponse | undefined;
    try {
      if (call.ended !== undefined) return undefined;
      await hold(api, call, query.maxBytes);
      response = await this.#leaseNow();
      return response;
    } finally {
      // Otherwise the call's next reservation would wait for this one.
      if (response === undefined) api.answerMemory.correct(call.exchange, 0);
      receivers.turns.release();
    }
  }

  async #leaseNow(): Promise<ReceiveRecordsResponse | undefined> {
    const { api, stream, receivers, query } = this.#options;
    const giveUpMs = Math.max(query.endMs, api.clock.monotonicMs() + outrunMaxMs);
    for (;;) {
      if (stream.deleted) throw streamNotFound(stream.name, "it was deleted");
      const { facts, records } = await this.#window();
      const granted = await this.#grant(facts);
      receivers.nextOffset = toPosition(granted.nextOffset, "next_offset");
      if (granted.leaseId > 0n) {
        const received = await this.#take(granted, records);
        if (received.length > 0) {
          const { leaseId, leaseMs } = granted;
          return create(ReceiveRecordsResponseSchema, {
            ...{ records: received, streamId: fromPosition(stream.id), leaseId, leaseMs },
          });
        }
      } else if (
        receivers.nextOffset === facts.startOffset ||
        stream.highWatermark <= receivers.nextOffset ||
        api.clock.monotonicMs() >= giveUpMs
      ) {
        const { open, dueMs } = granted;
        this.#idle = { open, retryMs: open === 0 ? undefined : Math.min(dueMs ?? pollMs, pollMs) };
        return undefined;
      }
    }
  }

  /** Reads the first records that were never leased, as far as this node knows. */
  async #window(): Promise<{ readonly facts: RecordFacts; readonly records: StoredRecords }> {
    const { call, stream, receivers, query } = this.#options;
    const next = receivers.nextOffset;
    const earliest = next === undefined ? await call.race(stream.resolve({ at: "earliest" })) : stream.logStart;
    receivers.logStart = Math.max(receivers.logStart, earliest);
    const records: StoredRecords = new Map();
    for (;;) {
      const { logStart } = receivers;
      const startOffset = Math.max(next ?? 0, logStart);
      const keys: bigint[] = [];
      const bytes: number[] = [];
      const facts = { logStart, startOffset, keys, bytes };
      if (startOffset >= stream.highWatermark) return { facts, records };
      try {
        const maxRecords = Math.max(query.maxRecords, windowMinRecords);
        const read = { startOffset, maxRecords, maxBytes: query.maxBytes, controlBatches: false };
        const { batches } = await call.race(stream.read(read));
        for (const slice of batches) addRecords(records, slice);
      } catch (error) {
        if (!isTrimmed(error)) throw error;
        receivers.logStart = Math.max(logStart, error.facts.logStart);
        continue;
      }
      for (const { payload, start, end } of records.values()) {
        keys.push(hashOf(recordKey(payload, start, end)));
        bytes.push(end - start + recordFieldsMaxBytes);
      }
      return { facts, records };
    }
  }

  #grant({ logStart, startOffset, keys, bytes }: RecordFacts): Promise<LeaseRecordsResponse> {
    const { api, call, stream, group, query } = this.#options;
    const request = create(LeaseRecordsRequestSchema, {
      ...{ stream: stream.name, streamId: fromPosition(stream.id), group },
      maxRecords: query.maxRecords,
      maxBytes: Math.min(query.maxBytes, answerMaxBytes(query.maxBytes)),
      leaseMs: query.leaseMs,
      ...{ logStart: fromPosition(logStart), startOffset: fromPosition(startOffset) },
      ...{ keys: [...keys], bytes: [...bytes] },
    });
    return served(api, call, leasing(api, request, call));
  }

  /** The leased records with their contents. Those that were trimmed meanwhile are left out. */
  async #take(granted: LeaseRecordsResponse, records: StoredRecords): Promise<ReceivedRecord[]> {
    const { api, call, stream, group, receivers } = this.#options;
    const offsets = granted.offsets.map(Number);
    const name = { streamId: stream.id, stream: stream.name, name: group };
    try {
      await this.#read(offsets, records);
    } catch (error) {
      releaseUnread(api, name, granted);
      throw error;
    }
    // The next lease finds that they were deleted. Until then, they hold up later records of their keys.
    const trimmed = granted.offsets.filter((offset) => !records.has(Number(offset)));
    releaseUnread(api, name, { ...granted, offsets: trimmed });
    const dead = new Set(granted.deadOffsets.map(Number));
    const received: ReceivedRecord[] = [];
    let sumBytes = 0;
    for (const [at, offset] of offsets.entries()) {
      const stored = records.get(offset);
      if (stored === undefined || dead.has(offset)) continue;
      const bytes = stored.payload.subarray(stored.start, stored.end);
      sumBytes += bytes.length;
      const record = create(ReceivedRecordSchema, {
        offset: fromPosition(offset),
        deliveries: granted.deliveries[at] ?? 1,
        record: fromBinary(RecordSchema, bytes),
        appendTime: fromMicros(stored.appendTimeMicros),
      });
      received.push(record);
    }
    const moves = Promise.allSettled([...dead].map((offset) => this.#moveDead(granted, offset, records.get(offset))));
    // With other records, the worker has something to do. The next one that has not gets the error.
    if (received.length === 0 || receivers.moving.size > movingMax) {
      const failed = (await call.race(moves)).find(({ status }) => status === "rejected");
      if (failed?.status === "rejected" && received.length === 0) throw failed.reason;
    }
    if (received.length > 0) api.answerMemory.correct(call.exchange, sumBytes);
    api.metrics.read(call, received.length, sumBytes);
    return received;
  }

  /** Moves a record to the dead-letter stream, even if the call ends. It may be there twice if this node fails meanwhile. */
  async #moveDead(granted: LeaseRecordsResponse, offset: number, stored: StoredRecord | undefined): Promise<void> {
    const { api, stream, group, receivers } = this.#options;
    const { moving } = receivers;
    const isMoving = moving.has(offset);
    moving.set(offset, granted.leaseId);
    if (isMoving) return;
    try {
      if (stored !== undefined) {
        const deliveries = granted.deliveries[granted.offsets.indexOf(fromPosition(offset))] ?? 0;
        const record = fromBinary(RecordSchema, stored.payload.subarray(stored.start, stored.end));
        const facts = { stream: stream.name, offset, group, deliveries };
        const to = openStreams(api).get(granted.deadLetterStream, undefined, itself);
        await appendDead(to, record, facts);
      }
      const name = { streamId: stream.id, stream: stream.name, name: group };
      await acknowledgeDead(api, name, moving.get(offset) ?? granted.leaseId, offset);
    } finally {
      moving.delete(offset);
    }
  }

  /** Adds the records at these offsets, which are ascending, unless they are known. Those that are missing then were trimmed. */
  async #read(offsets: readonly number[], records: StoredRecords): Promise<void> {
    const { call, stream, receivers } = this.#options;
    for (const [at, offset] of offsets.entries()) {
      const isMissing = () => !records.has(offset) && offset >= receivers.logStart;
      const read = async () => {
        let maxRecords = 1;
        while (offsets[at + maxRecords] === offset + maxRecords) maxRecords++;
        const wanted = { startOffset: offset, maxRecords, maxBytes: readMaxBytes };
        try {
          const { batches } = await call.race(stream.read({ ...wanted, controlBatches: false }));
          for (const slice of batches) addRecords(records, alone(slice));
        } catch (error) {
          if (!isTrimmed(error)) throw error;
          receivers.logStart = Math.max(receivers.logStart, error.facts.logStart);
        }
      };
      if (isMissing()) await read();
      if (!isMissing()) continue;
      // Another node had the record when it was leased first. This one lags.
      await call.race(stream.confirm());
      await read();
      if (isMissing()) {
        throw notHereYet(stream.name, offset + 1, { nextOffset: stream.highWatermark, logStart: stream.logStart });
      }
    }
  }
}

/** Leases records at the leader of `_consumers`, for another node. */
export async function leaseRecords(
  api: ApiContext,
  request: LeaseRecordsRequest,
  call: Call,
): Promise<LeaseRecordsResponse> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "read", request.stream);
  return await served(api, call, leasing(api, request, call));
}

function leasing(api: ApiContext, request: LeaseRecordsRequest, call: Call): ConsumerRequest<LeaseRecordsResponse> {
  const name: GroupName = {
    streamId: toPosition(request.streamId, "stream_id"),
    ...{ stream: request.stream, name: request.group },
  };
  /** If the client leaves before it has the response, others get the records at once. */
  const unlessGone = (granted: LeaseRecordsResponse) => {
    call.onEnd(() => releaseUnread(api, name, granted));
    return granted;
  };
  return {
    here: async (log) => {
      const facts = {
        logStart: toPosition(request.logStart, "log_start"),
        startOffset: toPosition(request.startOffset, "start_offset"),
        ...{ keys: request.keys, bytes: request.bytes },
      };
      const { maxRecords, maxBytes, leaseMs } = request;
      const asked = { maxRecords, maxBytes, leaseMs: leaseMs === 0 ? undefined : leaseMs };
      const granted = await api.groups.lease(log, name, facts, asked);
      const { group, records, dead, dueMs } = granted;
      return unlessGone(
        create(LeaseRecordsResponseSchema, {
          leaseId: fromPosition(records.length === 0 ? 0 : group.lastLeaseId),
          offsets: records.map(({ offset }) => fromPosition(offset)),
          deliveries: records.map(({ deliveries }) => deliveries),
          leaseMs: granted.leaseMs,
          nextOffset: fromPosition(group.nextOffset),
          open: group.open.length,
          ...(dueMs === undefined ? {} : { dueMs }),
          deadOffsets: [...dead].map(fromPosition),
          deadLetterStream: group.deadLetterStream,
        }),
      );
    },
    there: {
      path: pathOf(LeaseService.method.leaseRecords),
      message: () => toBinary(LeaseRecordsRequestSchema, request),
      answer: (response) => unlessGone(fromBinary(LeaseRecordsResponseSchema, response)),
    },
  };
}

function addRecords(records: StoredRecords, { batch, skip, take }: BatchSlice): void {
  const { appendTimeMicros, baseOffset } = batch;
  const payload = cutRecords(batch.payload, skip, take);
  let offset = baseOffset + skip;
  eachRecord(payload, (start, end) => records.set(offset++, { payload, start, end, appendTimeMicros }));
}

/** A copy of the records, without the rest of their batch: that would stay in memory as long as they do. */
function alone({ batch, skip, take }: BatchSlice): BatchSlice {
  const payload = new Uint8Array(cutRecords(batch.payload, skip, take));
  return { batch: { ...batch, baseOffset: batch.baseOffset + skip, payload }, skip: 0, take };
}

/** The first 64 bits of the key's SHA-256. 0: there is no key. All nodes must have the same. */
function hashOf(key: Uint8Array | undefined): bigint {
  return key === undefined ? 0n : createHash("sha256").update(key).digest().readBigUInt64LE() || 1n;
}

/** Appends a record with headers that say where it comes from. */
async function appendDead(
  to: ServedStream,
  record: Record,
  facts: { readonly [name: string]: string | number },
): Promise<void> {
  const encoder = new TextEncoder();
  const origin = Object.entries(facts).map(([name, value]) =>
    create(HeaderSchema, { name: `tailrace-${name}`, value: encoder.encode(String(value)) }),
  );
  const append = (headers: Header[]) =>
    to.append(toBinary(RecordsSchema, create(RecordsSchema, { records: [{ ...record, headers }] })));
  try {
    await append([...record.headers, ...origin]);
  } catch (error) {
    if (!(error instanceof TailraceError) || error.reason !== "limit") throw error;
    // The record has no room for more.
    await append(record.headers);
  }
}

function isTrimmed(error: unknown): error is TailraceError & { readonly facts: { readonly logStart: number } } {
  return error instanceof TailraceError && error.reason === "below_log_start" && error.facts.logStart !== undefined;
}
