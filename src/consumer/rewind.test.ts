import assert from "node:assert/strict";
import { test } from "node:test";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { decodeConsumerGroup, encodeConsumerGroup, type StoredConsumerGroup } from "../wire/consumer-group.ts";
import { decodeKeyedRecords, encodeKeyedRecords } from "../wire/keyed-records.ts";
import { decodeSubscription, encodeSubscription } from "../wire/subscription.ts";
import { ConsumersSeen } from "./rewind.ts";

const atTen = { ...decodeConsumerGroup(new Uint8Array()), nextOffset: 10 };

/** The groups that a restore rewrites if stream 7 ends at offset 5. */
function rewound(key: string, group: StoredConsumerGroup) {
  const seen = new ConsumersSeen(new Map([[7, 5]]));
  const payload = encodeKeyedRecords(new Map([[key, encodeConsumerGroup(group)]]));
  seen.visit({ kind: BatchKind.records, payload } as StoredBatch);
  const records = seen.rewinds().flatMap((batch) => decodeKeyedRecords(batch.payload));
  return records.map(({ value = new Uint8Array() }) => decodeConsumerGroup(value));
}

for (const key of ["7/group/workers", "7/push/1.0"]) {
  test(`${key} moves back to the end of a shortened stream`, () => {
    assert.deepEqual(rewound(key, atTen), [{ ...atTen, nextOffset: 5 }]);
  });

  test(`${key} drops its pages, and reads again from its first delayed record`, () => {
    const delayed = { ...atTen, delayed: 3, pages: { id: 1, version: 1, timedOffset: 2 } };
    assert.deepEqual(rewound(key, delayed), [{ ...atTen, nextOffset: 2 }]);
  });
}

test("a replay of dead letters ends where their shortened stream does", () => {
  const seen = new ConsumersSeen(new Map([[7, 5]]));
  const replaying = (endOffset: number) => {
    const value = encodeSubscription({ ...decodeSubscription(new Uint8Array()), replayed: { streamId: 7, endOffset } });
    return encodeKeyedRecords(new Map([["0/subscription/billing", value]]));
  };
  seen.visit({ kind: BatchKind.records, payload: replaying(10) } as StoredBatch);
  assert.deepEqual(seen.rewinds(), [{ kind: BatchKind.records, recordCount: 1, payload: replaying(5) }]);
});
