/**
 * The operation ReceiveRecords, which leases records to a worker (a client) of a consumer group. The node that the
 * worker called reads the next records that have never been leased (the "window"), and sends their key hashes, sizes
 * and due times to the leader of `_consumers`. The leader decides which records to lease. For the backlog of a key, it asks for an
 * earlier window.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { settlesWithin } from "../../../base/sleep.ts";
import { groupOpenMax, type RecordFacts } from "../../../consumer/backlogs.ts";
import { checkConsumerName } from "../../../consumer/consumer-log.ts";
import { appendDead } from "../../../consumer/dead-letters.ts";
import {
  bytesOf,
  type ConsumedStream,
  leasedPatienceMs,
  readLeased,
  readWindow,
  receivedRecord,
  type StoredRecord,
  type StoredRecords,
  type Window,
} from "../../../consumer/group-reads.ts";
import type { ConsumerGroupName } from "../../../consumer/groups.ts";
import type { ConsumerGroupReceivers } from "../../../consumer/receivers.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { itself } from "../../../routing/peers.ts";
import { nodeLags } from "../../../routing/rejections.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { streamNotFound } from "../../../stream/stream-errors.ts";
import { LeaseRecordsRequestSchema, type LeaseRecordsResponse } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import {
  type ReceivedRecord,
  type ReceiveRecordsRequest,
  type ReceiveRecordsResponse,
  ReceiveRecordsResponseSchema,
} from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { smallMaxBytes } from "../response-memory.ts";
import { asUse, retryPauseMs } from "./as-use.ts";
import { atConsumersLeader, withNamedStream } from "./consumer-requests.ts";
import { moveError } from "./dead-letter-routes.ts";
import { countEncoded } from "./encoding-memory.ts";
import { acknowledgeDead, leaseMsOf, releaseUnread } from "./groups.ts";
import { leasing } from "./lease-records.ts";
import { readBoundBytes, readReserved, readWithinMemory } from "./read-memory.ts";
import { maxBytesOf, waitMsOf } from "./requests.ts";
import { responseMaxBytes } from "./response-size.ts";
import { streamStale, whenStale } from "./staleness.ts";

interface ReceiveQuery {
  readonly maxRecords: number;
  readonly maxBytes: number;
  readonly leaseMs: number;
  readonly receiveId: bigint;
  readonly mustExist: boolean;
  /** The monotonic time at which to stop waiting and respond without records. */
  readonly endMs: number;
}

const defaultMaxRecords = 100;
/**
 * The minimum size of the window. The window may have more records than were requested, because records whose key is
 * already leased must be skipped.
 */
const windowMinRecords = 100;
/** Approximate long-lived garbage for each record that a search passes over. */
const searchGarbageBytes = 500;
/** Workers wait while the node is moving more records than this to the group's dead-letter stream. */
const movingMax = 100;
/**
 * If other workers keep leasing the records first, a request retries for at least this long. It doesn't give up sooner,
 * because clients take an empty response to mean that no records are available.
 */
const contentionRetryMs = 1_000;
/**
 * How often to poll while records are unacknowledged. Polling is needed because a worker may acknowledge a record
 * through another node, which unblocks later records with the same key.
 */
const pollMs = 250;
/** How often a call with `must_exist` checks whether its idle group was deleted through another node. */
const existencePollMs = 5_000;
/** The part of a lease that may pass while its records come from the archive. */
const loadLeaseFraction = 1 / 2;

export async function receiveRecords(
  api: ApiContext,
  request: ReceiveRecordsRequest,
  call: Call,
): Promise<ReceiveRecordsResponse> {
  checkConsumerName("group", request.group);
  const { group, waitMs } = request;
  const query = queryOf(api, request);
  return await withNamedStream(api, request, call, async (stream) => {
    const receivers = api.receivers.of(stream.id, group);
    const name = { streamId: stream.id, stream: stream.name, name: group };
    const receiver = new Receiver({ api, call, stream, name, query, receivers });
    const response = await asUse(stream, waitMs > 0 ? receiver.wait() : receiver.poll());
    if (call.ended !== undefined) throw call.ended;
    if (response === undefined && waitMs > 0 && stream.isStale?.()) {
      stream.use(retryPauseMs);
      throw streamStale(stream.name);
    }
    return response ?? receiver.response();
  });
}

/** Validates a request. @throws {TailraceError} `invalid_field` */
export function queryOf(api: ApiContext, request: ReceiveRecordsRequest): ReceiveQuery {
  const { maxRecords } = request;
  if (maxRecords > groupOpenMax) {
    throw invalidField("max_records", `${maxRecords} is more than ${groupOpenMax}`, "Receive fewer records at once");
  }
  const waitMs = waitMsOf(request.waitMs, api.limits);
  return {
    maxRecords: maxRecords === 0 ? defaultMaxRecords : maxRecords,
    maxBytes: maxBytesOf(request.maxBytes, api.limits),
    leaseMs: request.leaseMs === 0 ? 0 : leaseMsOf(request.leaseMs),
    receiveId: request.receiveId,
    mustExist: request.mustExist,
    endMs: api.clock.monotonicMs() + waitMs,
  };
}

interface ReceiverOptions {
  readonly api: ApiContext;
  readonly call: Call;
  readonly stream: ServedStream;
  readonly name: ConsumerGroupName;
  readonly query: ReceiveQuery;
  readonly receivers: ConsumerGroupReceivers;
}

/** The group's state when nothing could be leased. */
interface Idle {
  readonly open: number;
  /** When to retry even if no change was noticed, in milliseconds. Undefined means never. */
  readonly retryMs: number | undefined;
}

class Receiver {
  readonly #options: ReceiverOptions;
  #idle: Idle = { open: 0, retryMs: undefined };
  #groupId = 0n;
  /** Whether the reservation covers `max_bytes`. A small window reserves less, so as not to wait behind bulk reads. */
  #hasFullReservation = false;
  /** The stream, read within the call's reservation. */
  readonly #consumed: ConsumedStream;

  constructor(options: ReceiverOptions) {
    const { api, call, stream, query } = options;
    this.#options = options;
    this.#consumed = {
      get highWatermark() {
        return stream.highWatermark;
      },
      confirm: () => stream.confirm(),
      read: async (request) => {
        if (!this.#hasFullReservation) await api.responseMemory.takeForRead(call, query.maxBytes);
        this.#hasFullReservation = true;
        return await readReserved(api, call, {
          read: () => stream.read(request),
          reservedBytes: query.maxBytes,
          patienceMs: () => stream.readPatienceMs(request.startOffset),
        });
      },
    };
  }

  /** A response without records. */
  response(): ReceiveRecordsResponse {
    const streamId = fromPosition(this.#options.stream.id);
    return create(ReceiveRecordsResponseSchema, { streamId, groupId: this.#groupId });
  }

  /** Resolves with undefined if nothing can be leased now. */
  async poll(): Promise<ReceiveRecordsResponse | undefined> {
    const { call, stream } = this.#options;
    const received = await this.#lease();
    if (received !== undefined) return received;
    // This node may lag, so catch up with the leader and check again.
    await call.race(stream.confirm());
    return this.#hasNew || stream.closed ? await this.#lease() : undefined;
  }

  /** Like `poll`, but waits for records. */
  async wait(): Promise<ReceiveRecordsResponse | undefined> {
    const received = await this.#lease();
    if (received !== undefined) return received;
    const { api, call, stream, query, receivers } = this.#options;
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
    const stops = [api.drain.onDrain(end), call.onEnd(end), whenStale(api.clock, stream, end)];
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
      if (stream.deleted || stream.closed || this.#hasNew) waker.wake();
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

  /**
   * Whether the stream has records that were never leased, and the group is below its limit on open (unacknowledged)
   * records.
   */
  get #hasNew(): boolean {
    const { stream, receivers } = this.#options;
    return this.#idle.open < groupOpenMax && stream.highWatermark > (receivers.windowOffset ?? 0);
  }

  /** Resolves with undefined if nothing can be leased now, but the group has not finished. Workers are served in order of arrival. */
  async #lease(): Promise<ReceiveRecordsResponse | undefined> {
    const { api, call, receivers } = this.#options;
    await receivers.leasing.acquire();
    let response: ReceiveRecordsResponse | undefined;
    try {
      if (call.ended !== undefined) return undefined;
      response = await this.#leaseNow();
      return response;
    } finally {
      if (response === undefined) api.responseMemory.correct(call, 0);
      receivers.leasing.release();
    }
  }

  async #leaseNow(): Promise<ReceiveRecordsResponse | undefined> {
    const { api, stream, receivers, query } = this.#options;
    const giveUpMs = Math.max(query.endMs, api.clock.monotonicMs() + contentionRetryMs);
    let isSkipping = false;
    /** The records of a lease that was undone, because they came too late. */
    let late: StoredRecords | undefined;
    for (;;) {
      if (stream.deleted) throw streamNotFound(stream.name, "it was deleted");
      const { facts, records } = await this.#window(isSkipping, late !== undefined);
      const granted = await this.#grant(facts);
      // Without collections, a long search scatters the pages of delayed records over a heap full of garbage.
      if (isSkipping) api.allocated?.(records.size * searchGarbageBytes);
      if (granted.missing) throw groupNotFound(this.#options.name);
      if (granted.undone) return this.response();
      this.#groupId = granted.groupId;
      const nextOffset = toPosition(granted.nextOffset, "next_offset");
      // The watching worker must learn the due times of the records that this request has set aside.
      if (granted.delayed > 0n && nextOffset !== receivers.nextOffset) receivers.waker.wake();
      receivers.nextOffset = nextOffset;
      receivers.rescanOffset = optionalPosition(granted.rescanOffset, "rescan_offset");
      const wanted = receivers.rescanOffset ?? receivers.nextOffset;
      if (granted.leaseId > 0n) {
        for (const offset of granted.offsets.map(Number)) {
          const stored = late?.get(offset);
          if (stored !== undefined) records.set(offset, stored);
        }
        const isLeased = await this.#load(granted, records);
        late = isLeased ? undefined : records;
        const received = await this.#deliver(granted, records, isLeased);
        if (received.length > 0) {
          const { leaseId, leaseMs, alone } = granted;
          return { ...this.response(), records: received, leaseId, leaseMs, alone };
        }
      } else if (
        (granted.dueMs !== 0 && (wanted === facts.startOffset || stream.highWatermark <= wanted)) ||
        api.drain.isDraining ||
        api.clock.monotonicMs() >= giveUpMs
      ) {
        const { open, dueMs } = granted;
        const isQuiet = open === 0 && receivers.rescanOffset === undefined;
        const isDone = isQuiet && granted.delayed === 0n && stream.closed && wanted >= stream.highWatermark;
        if (isDone) return { ...this.response(), finished: true };
        const checkMs = isQuiet ? (query.mustExist ? existencePollMs : undefined) : pollMs;
        this.#idle = { open, retryMs: dueMs === undefined ? checkMs : Math.min(dueMs, checkMs ?? dueMs) };
        return undefined;
      } else {
        isSkipping = wanted === facts.startOffset + facts.keys.length;
      }
    }
  }

  /**
   * Reads the records that the group needs next, as far as this node knows.
   * @param isSkipping The group has passed over the whole previous window.
   * @param holdsRecords The call has other records in memory.
   */
  async #window(isSkipping: boolean, holdsRecords: boolean): Promise<Window> {
    const { api, call, stream, receivers, query } = this.#options;
    const next = receivers.windowOffset;
    // Each window costs a write, so a search through many records uses large ones.
    const isSearch = isSkipping || receivers.rescanOffset !== undefined;
    const maxRecords = isSearch ? groupOpenMax : Math.max(query.maxRecords, windowMinRecords);
    const earliest = next === undefined ? await call.race(stream.resolve({ at: "earliest" })) : stream.logStart;
    receivers.logStart = Math.max(receivers.logStart, earliest);
    const { maxBytes } = query;
    const startOffset = Math.max(next ?? 0, receivers.logStart);
    return await readWithinMemory(api, call, {
      read: () => readWindow(stream, receivers, { startOffset, maxRecords, maxBytes }),
      patienceMs: () => stream.readPatienceMs(startOffset),
      boundBytes: readBoundBytes(api, stream, startOffset, maxBytes),
      bytesOf: ({ facts }) => {
        const windowBytes = facts.bytes.reduce((sum, bytes) => sum + bytes, 0);
        countEncoded(api, windowBytes);
        this.#hasFullReservation = holdsRecords || windowBytes > smallMaxBytes;
        return this.#hasFullReservation ? Math.max(windowBytes, maxBytes) : windowBytes;
      },
    });
  }

  #grant({ logStart, startOffset, keys, bytes, dues = [] }: RecordFacts): Promise<LeaseRecordsResponse> {
    const { api, call, stream, name, query } = this.#options;
    const request = create(LeaseRecordsRequestSchema, {
      stream: stream.name,
      streamId: fromPosition(stream.id),
      group: name.name,
      maxRecords: query.maxRecords,
      maxBytes: Math.min(query.maxBytes, responseMaxBytes(query.maxBytes)),
      leaseMs: query.leaseMs,
      receiveId: query.receiveId,
      mustExist: query.mustExist,
      logStart: fromPosition(logStart),
      startOffset: fromPosition(startOffset),
      keys: [...keys],
      bytes: [...bytes],
      dueMs: dues.map(fromPosition),
    });
    return atConsumersLeader(api, call, leasing(api, request, call));
  }

  /**
   * Reads the leased records into `records`, except those that were trimmed meanwhile.
   * @returns False if the archive was so slow that the lease was undone. An expired lease would count as a delivery.
   */
  async #load(granted: LeaseRecordsResponse, records: StoredRecords): Promise<boolean> {
    const { api, call, stream, name, receivers } = this.#options;
    const offsets = granted.offsets.map(Number);
    const mayWait = leasedPatienceMs(stream, offsets, records) !== undefined;
    const loading = call.race(readLeased(this.#consumed, receivers, offsets, records));
    const isLate = mayWait && !(await settlesWithin(api.clock, loading, granted.leaseMs * loadLeaseFraction));
    if (isLate) releaseUnread(api, name, granted);
    try {
      const lacked = await loading;
      if (lacked !== undefined) {
        throw nodeLags(stream.name, lacked + 1, { nextOffset: stream.highWatermark, logStart: stream.logStart });
      }
    } catch (error) {
      if (!isLate) releaseUnread(api, name, granted);
      throw error;
    }
    // A trimmed record that stays leased would block later records with the same key. Release it, so that the next
    // lease request drops it from the group.
    const trimmed = granted.offsets.filter((offset) => !records.has(Number(offset)));
    releaseUnread(api, name, { ...granted, offsets: trimmed });
    return !isLate;
  }

  /** Moves the dead records. Returns the other ones, if they are still leased. */
  async #deliver(granted: LeaseRecordsResponse, records: StoredRecords, isLeased: boolean): Promise<ReceivedRecord[]> {
    const { api, call, receivers } = this.#options;
    const offsets = isLeased ? granted.offsets.map(Number) : [];
    const dead = new Set(granted.deadOffsets.map(Number));
    const received: ReceivedRecord[] = [];
    let sumBytes = 0;
    for (const [at, offset] of offsets.entries()) {
      const stored = records.get(offset);
      if (stored === undefined || dead.has(offset)) continue;
      sumBytes += bytesOf(stored).length;
      received.push(receivedRecord(offset, granted.deliveries[at] ?? 1, stored));
    }
    const moves = Promise.allSettled([...dead].map((offset) => this.#moveDead(granted, offset, records.get(offset))));
    // A worker that received other records doesn't wait for the moves to the dead-letter stream, unless too many are in
    // progress. A failed move is reported only to a worker that received no records.
    if (received.length === 0 || receivers.moving.size > movingMax) {
      const failed = (await call.race(moves)).find(({ status }) => status === "rejected");
      if (failed?.status === "rejected" && received.length === 0)
        throw moveError(api, call, granted.deadLetterStream, failed.reason);
    }
    if (received.length > 0) api.responseMemory.resize(call, sumBytes);
    api.metrics.read(call, received.length, sumBytes);
    return received;
  }

  /**
   * Moves a record to the dead-letter stream, even if the call ends. The record may be stored there twice if this node
   * fails meanwhile.
   */
  async #moveDead(granted: LeaseRecordsResponse, offset: number, stored: StoredRecord | undefined): Promise<void> {
    const { api, name, receivers } = this.#options;
    const { moving } = receivers;
    const isMoving = moving.has(offset);
    moving.set(offset, granted.leaseId);
    if (isMoving) return;
    try {
      if (stored !== undefined) {
        const at = granted.offsets.indexOf(fromPosition(offset));
        const deliveries = granted.deliveries[at] ?? 0;
        const facts = { stream: name.stream, offset, group: name.name, deliveries };
        const to = openStreams(api).get(granted.deadLetterStream, undefined, itself);
        await appendDead(to, stored, facts, granted.errors[at]);
      }
      await acknowledgeDead(api, name, moving.get(offset) ?? granted.leaseId, offset);
    } finally {
      moving.delete(offset);
    }
  }
}

function groupNotFound({ stream, name }: ConsumerGroupName): TailraceError {
  return new TailraceError("group_not_found", {
    what: `Cannot receive records of "${stream}"`,
    why: `its group "${name}" was deleted or never created`,
    todo: "Create the group, or stop the worker",
  });
}
