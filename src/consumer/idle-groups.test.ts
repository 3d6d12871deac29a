import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { present } from "../base/assert.ts";
import { systemClock } from "../host/clock.ts";
import { defaultLimits } from "../model/limits.ts";
import { decodeConsumerGroup, encodeConsumerGroup, type StoredConsumerGroup } from "../wire/consumer-group.ts";
import { openRecord } from "./backlogs.ts";
import { IdleGroups } from "./idle-groups.ts";
import { KeyedLog, spareRecords } from "./keyed-log.ts";

const idle: StoredConsumerGroup = {
  id: 1_800_000_000_000_000,
  stream: "s/1",
  leaseMs: 30_000,
  deadLetterStream: "dead",
  owner: 2n ** 64n - 1n,
  deliveriesMax: 30,
  nextOffset: 2 ** 48,
  endOffset: 2 ** 48 + 1,
  lastLeaseId: 1_800_000_000_000_007,
  deleted: 3,
  written: { clockId: 0, ms: 0 },
  open: [],
  backlogs: [],
  delayed: 0,
  isDelayedMaxReached: false,
  pages: { id: 2 ** 47, version: 9, timedOffset: 0 },
};
/** The catalogue ends at 100, and has lost stream 99. */
const rowsOf = () =>
  new IdleGroups({ nameOf: (id) => (id < 99 ? `s/${id}` : undefined), isDeleted: (id) => id === 99 });

test("a row gives its group back", () => {
  const rows = rowsOf();
  assert.ok(rows.add("1/push/7.0", encodeConsumerGroup({ ...idle, written: { clockId: 5, ms: 6 } }), 0));
  assert.deepEqual(decodeConsumerGroup(present(rows.get("1/push/7.0"), "it was added")), idle);
});

test("a group with records gets no row", () => {
  const changes: Partial<StoredConsumerGroup>[] = [
    { open: [openRecord({ offset: 0, key: 0n, bytes: 0 }, 0)] },
    { backlogs: [{ key: 1n, offset: 0, count: 1 }] },
    { delayed: 1 },
    { isDelayedMaxReached: true },
  ];
  for (const change of changes) assert.ok(!rowsOf().add("1/push/7.0", encodeConsumerGroup({ ...idle, ...change }), 0));
});

test("a group gets no row before the catalogue knows its stream", () => {
  const add = (id: number) => rowsOf().add(`${id}/push/7.0`, encodeConsumerGroup({ ...idle, stream: `s/${id}` }), 0);
  assert.deepEqual([add(98), add(99), add(100)], [true, true, false]);
});

test("rows outlast compaction and a purge", async () => {
  const streams = await streamsOf(new MemoryFolder());
  const stream = await streams.cursors();
  const open = (rows?: IdleGroups) =>
    new KeyedLog({ stream, limits: defaultLimits, isObsolete: () => false, clock: systemClock, ...(rows && { rows }) });
  const rows = rowsOf();
  const log = open(rows);
  const values = [1, 2, 3].map((id) => encodeConsumerGroup({ ...idle, stream: `s/${id}` }));
  await log.transact(({ set }) => values.map((value, at) => set(`${at + 1}/push/7.0`, value)));
  const stored = () => open().transact(({ get }) => values.map((_, at) => get(`${at + 1}/push/7.0`)));
  for (let round = 0; stream.logStart < spareRecords; round++) {
    await log.transact(({ set }) => {
      for (let key = 0; key < 200; key++) set(`1/cursor/${key}`, Uint8Array.of(round));
    });
  }
  assert.deepEqual([await stored(), rows.size], [values, 3]);
  await log.purge(0, () => stream.changes.seal());
  assert.deepEqual([await stored(), stream.highWatermark - stream.logStart], [values, 203]);
  streams.stop();
});
