import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { bareExchange } from "../../../../test/support/bare-exchange.ts";
import { MemoryFolder } from "../../../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../../../test/support/streams.ts";
import { until } from "../../../../test/support/until.ts";
import { present } from "../../../base/assert.ts";
import { ConsumerLog } from "../../../consumer/consumer-log.ts";
import { type ConsumerGroupChange, ConsumerGroups } from "../../../consumer/groups.ts";
import { Receivers } from "../../../consumer/receivers.ts";
import { RequestShares } from "../../../consumer/request-shares.ts";
import { systemClock } from "../../../host/clock.ts";
import { systemRandom } from "../../../host/random.ts";
import { defaultLimits } from "../../../model/limits.ts";
import type { Stream } from "../../../stream/types.ts";
import { LeaseRecordsRequestSchema } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { ReceiveRecordsRequestSchema } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { Permissions } from "../auth/permissions.ts";
import { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { Drain } from "../drain.ts";
import { ResponseMemory } from "../response-memory.ts";
import { leaseRecords } from "./lease-records.ts";
import { receiveRecords } from "./receive.ts";

/** A node's view of a stream. */
type Here = {
  -readonly [Name in "logStart" | "highWatermark" | "read" | "resolve" | "confirm"]: Stream[Name];
};

interface Failure {
  readonly done?: readonly number[];
  readonly maxRecords?: number;
  /** Hash of the key that all records have. */
  readonly key?: bigint;
}

/** A node with the streams "a" and "dead", and a group of "a". `change` alters the node's view of "a". */
async function nodeWith(values: readonly string[], change: (here: Here) => void = () => {}) {
  const streams = await streamsOf(new MemoryFolder());
  const stream = await streams.getForAppend("a");
  await stream.append(payloadOf(...values));
  const dead = await streams.getForAppend("dead");
  const { name, id, logStart, highWatermark } = stream;
  const here: Here &
    Pick<Stream, "name" | "id" | "deleted" | "readPatienceMs" | "localBytesFrom" | "use" | "hold" | "watch"> = {
    name,
    id,
    logStart,
    highWatermark,
    deleted: false,
    read: (request) => stream.read(request),
    resolve: (start) => stream.resolve(start),
    confirm: async () => {},
    readPatienceMs: () => undefined,
    localBytesFrom: () => undefined,
    use: () => stream.use(),
    hold: () => stream.hold(),
    watch: (listener) => stream.watch(listener),
  };
  change(here);
  const find = async (streamName: string) => (streamName === "a" ? here : streams.get(streamName));
  const groups = new ConsumerGroups(
    new ConsumerLog({ random: systemRandom, limits: defaultLimits, isDeleted: () => false, clock: systemClock }),
    systemClock,
  );
  const log = await streams.cursors();
  const group = { streamId: id, stream: "a", name: "g" };
  const api = {
    state: () => ({
      kind: "serving",
      cluster: { features: { use: async () => {} } },
      streams: {
        find,
        get: (streamName: string) => streams.get(streamName),
        cursors: async () => log,
        stamps: streams.stamps,
      },
    }),
    drain: new Drain(),
    permissions: new Permissions(),
    groups,
    receivers: new Receivers(),
    requestShares: new RequestShares(defaultLimits),
    limits: defaultLimits,
    clock: systemClock,
    metrics: { read: () => {} },
    responseMemory: new ResponseMemory(defaultLimits.answersMaxBytes, systemClock),
  } as unknown as ApiContext;
  return {
    api,
    dead,
    id,
    trim: (offset: number) => stream.trim(offset),
    /** Leases records at another node, whose worker fails. It acknowledges only the offsets `done`. */
    fail: async ({ done = [], maxRecords = 1_000, key = 0n }: Failure = {}) => {
      const bytes = values.map(() => 10);
      const facts = { logStart: 0, startOffset: 0, keys: values.map(() => key), bytes };
      const leased = await groups.lease(log, group, facts, { maxRecords, maxBytes: 1e6, leaseMs: 60_000 });
      assert.ok(typeof leased !== "string");
      const offsets = leased.records.map(({ offset }) => offset);
      await groups.acknowledge(log, { name: group, leaseId: leased.group.lastLeaseId, offsets: done });
      await groups.release(
        log,
        { name: group, leaseId: leased.group.lastLeaseId, offsets },
        { delayMs: 0, dead: false },
        () => false,
      );
    },
    set: (settings: ConsumerGroupChange) => groups.set(log, group, settings, async () => 0),
    group: () => groups.get(log, group),
    /** Whether all open records may be leased. */
    isFree: async () => {
      const { open, written } = present(await groups.get(log, group), "there is a group");
      return open.every(({ dueMs }) => dueMs <= written.ms);
    },
    /** Resolves with `OFFSET VALUE DELIVERIES` of each record. */
    receive: async (call = new Call("1", "r", bareExchange())) => {
      const request = create(ReceiveRecordsRequestSchema, { stream: "a", group: "g" });
      const { records } = await receiveRecords(api, request, call);
      return records.map(({ offset, record, deliveries }) => {
        return `${offset} ${new TextDecoder().decode(record?.value)} ${deliveries}`;
      });
    },
  };
}

/** Makes the node see no records until it asks the leader. */
function lag(here: Here): void {
  const { highWatermark, read } = here;
  here.highWatermark = 0;
  here.read = (request) => read({ ...request, endOffset: here.highWatermark });
  here.confirm = async () => {
    here.highWatermark = highWatermark;
  };
}

test("a node that lags finds the records that others have leased before", async () => {
  const { fail, receive } = await nodeWith(["x", "y"], lag);
  await fail();
  assert.deepEqual(await receive(), ["0 x 2", "1 y 2"]);
});

test("a node that lags loses no dead record", async () => {
  const { dead, fail, group, receive, set } = await nodeWith(["x"], lag);
  await set({ deadLetterStream: "dead", deliveriesMax: 1 });
  await fail();
  assert.deepEqual(await receive(), []);
  await until(async () => (await group())?.open.length === 0);
  assert.equal(dead.highWatermark, 1);
});

test("a record that can't be found is neither skipped nor acknowledged", async () => {
  const { dead, fail, group, receive, set } = await nodeWith(["x"], (here) => {
    here.read = async ({ startOffset }) => ({ batches: [], nextOffset: startOffset });
  });
  await set({ deadLetterStream: "dead", deliveriesMax: 1 });
  await fail();
  await assert.rejects(receive(), { reason: "not_ready" });
  assert.deepEqual([(await group())?.open.length, dead.highWatermark], [1, 0]);
});

/** Lets appends wait until `go` is called. */
function slow(stream: Stream) {
  const append = stream.append.bind(stream);
  const gate = { appends: 0, go: () => {} };
  const isOpen = new Promise<void>((resolve) => {
    gate.go = resolve;
  });
  Object.assign(stream, {
    append: async (payload: Uint8Array) => {
      gate.appends++;
      await isOpen;
      return await append(payload);
    },
  });
  return gate;
}

test("good records don't wait for dead ones", async () => {
  const { dead, fail, group, receive, set } = await nodeWith(["bad", "good"]);
  await set({ deadLetterStream: "dead", deliveriesMax: 1 });
  await fail({ maxRecords: 1 });
  const { go } = slow(dead);
  assert.deepEqual(await receive(), ["1 good 1"]);
  go();
  await until(async () => (await group())?.open.length === 1);
  assert.equal(dead.highWatermark, 1);
});

test("a dead record is moved once, although its worker leaves and its lease ends", async () => {
  const { dead, fail, group, isFree, receive, set } = await nodeWith(["bad"]);
  await set({ deadLetterStream: "dead", deliveriesMax: 1, leaseMs: 300 });
  await fail();
  const gate = slow(dead);
  const call = new Call("1", "r", bareExchange());
  const left = assert.rejects(receive(call));
  await until(() => gate.appends === 1);
  call.end("canceled");
  await left;
  await until(isFree);
  assert.deepEqual(await receive(), []);
  gate.go();
  await until(async () => (await group())?.open.length === 0);
  assert.deepEqual([gate.appends, dead.highWatermark], [1, 1]);
});

test("only records that are delivered again are read again", async () => {
  const reads: (readonly [startOffset: number, maxRecords: number | undefined])[] = [];
  const { fail, receive } = await nodeWith(["a", "b", "c", "d", "e"], (here) => {
    const { read } = here;
    here.highWatermark = 0;
    here.read = (request) => {
      reads.push([request.startOffset, request.maxRecords]);
      return read(request);
    };
  });
  await fail({ done: [1, 2] });
  assert.deepEqual(await receive(), ["0 a 2", "3 d 2", "4 e 2"]);
  assert.deepEqual(reads, [
    [0, 1],
    [3, 2],
  ]);
});

test("trimmed records don't block their key on a node without a replica", async () => {
  const { api, fail, id, receive, trim } = await nodeWith(["x", "y"]);
  await fail({ key: 7n });
  await trim(1);
  // The node has served the group before. It learns of the trim only when it reads.
  api.receivers.of(id, "g").nextOffset = 2;
  const received: string[] = [];
  await until(async () => {
    received.push(...(await receive()));
    return received.length > 0;
  });
  assert.deepEqual(received, ["1 y 1"]);
});

test("records that can't be read are neither delivered nor moved to the dead-letter stream", async () => {
  let isReadable = false;
  const { fail, isFree, receive, set } = await nodeWith(["x"], (here) => {
    const { read } = here;
    // So the node reads no new records, only those that are delivered again.
    here.highWatermark = 0;
    here.read = async (request) => {
      if (!isReadable) throw new Error("no node has a copy");
      return await read(request);
    };
  });
  await set({ deadLetterStream: "dead", deliveriesMax: 2 });
  await fail();
  for (let tries = 0; tries < 3; tries++) {
    await assert.rejects(receive(), /no node has a copy/);
    await until(isFree);
  }
  isReadable = true;
  assert.deepEqual(await receive(), ["0 x 2"]);
});

test("records are leased again at once if their worker leaves before it has them", async () => {
  const streams = await streamsOf(new MemoryFolder());
  const { id } = await streams.getForAppend("a");
  const log = new ConsumerLog({
    random: systemRandom,
    limits: defaultLimits,
    isDeleted: () => false,
    clock: systemClock,
  });
  const api = {
    state: () => ({ kind: "serving", streams }),
    drain: { isDraining: false },
    permissions: new Permissions(),
    groups: new ConsumerGroups(log, systemClock),
    requestShares: new RequestShares(defaultLimits),
  } as unknown as ApiContext;
  const named = { stream: "a", streamId: BigInt(id), group: "g", maxRecords: 1, maxBytes: 100, leaseMs: 60_000 };
  const request = create(LeaseRecordsRequestSchema, { ...named, keys: [0n], bytes: [10] });
  const lease = (call: Call) => leaseRecords(api, request, call);

  const gone = new Call("1", "r", bareExchange());
  assert.deepEqual((await lease(gone)).deliveries, [1]);
  assert.deepEqual((await lease(new Call("2", "r", bareExchange()))).offsets, []);
  gone.end("canceled");
  // The abandoned lease doesn't count as a delivery.
  await until(async () => (await lease(new Call("3", "r", bareExchange()))).deliveries[0] === 1);
});

test("a worker that always loses records to others gets a response in time", async () => {
  const streams = await streamsOf(new MemoryFolder());
  await (await streams.getForAppend("a")).append(payloadOf("a", "b", "c", "d"));
  const responseMemory = new ResponseMemory(defaultLimits.answersMaxBytes, systemClock);
  let nextOffset = 0;
  const others = {
    lease: async () => {
      nextOffset = 1 + (nextOffset % 2);
      await new Promise((resolve) => setImmediate(resolve));
      const group = { id: 1, lastLeaseId: 0, nextOffset, open: [], backlogs: [], delayed: 0, deadLetterStream: "" };
      return { group, records: [], dead: new Set(), dueMs: undefined, leaseMs: 1 };
    },
  };
  const api = {
    state: () => ({ kind: "serving", streams }),
    drain: { isDraining: false },
    permissions: new Permissions(),
    groups: others,
    receivers: new Receivers(),
    requestShares: new RequestShares(defaultLimits),
    limits: defaultLimits,
    clock: systemClock,
    responseMemory,
  } as unknown as ApiContext;
  const request = create(ReceiveRecordsRequestSchema, { stream: "a", group: "g" });
  assert.deepEqual((await receiveRecords(api, request, new Call("1", "r", bareExchange()))).records, []);
  assert.equal(responseMemory.bytes, 0);
  others.lease = () => Promise.reject(new Error("no leader"));
  await assert.rejects(receiveRecords(api, request, new Call("2", "r", bareExchange())), /no leader/);
  assert.equal(responseMemory.bytes, 0);
});

test("a waiting worker doesn't poll for a delayed record", async () => {
  const { api, id } = await nodeWith(["later"]);
  const named = { stream: "a", streamId: BigInt(id), group: "g" };
  const delayed = { ...named, keys: [0n], bytes: [10], dueMs: [BigInt(Date.now() + 3_600_000)] };
  await leaseRecords(api, create(LeaseRecordsRequestSchema, delayed), new Call("1", "r", bareExchange()));
  let leases = 0;
  const lease = api.groups.lease.bind(api.groups);
  api.groups.lease = (...args) => {
    leases++;
    return lease(...args);
  };
  const request = create(ReceiveRecordsRequestSchema, { ...named, waitMs: 1_200 });
  assert.deepEqual((await receiveRecords(api, request, new Call("2", "r", bareExchange()))).records, []);
  assert.ok(leases <= 3, `${leases} lease requests`);
});
