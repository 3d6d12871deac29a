import assert from "node:assert/strict";
import { test } from "node:test";
import { limitExceeded } from "../model/errors.ts";
import { appendDead } from "./dead-letters.ts";

test("a dead letter drops headers that don't fit, but none for a full queue", async () => {
  const record = { payload: new Uint8Array(0), start: 0, end: 0, appendTimeMicros: 0 };
  for (const [name, expected] of Object.entries({ record_max_bytes: [true, false], append_queue_max_bytes: [true] })) {
    const hadHeaders: boolean[] = [];
    const append = (payload: Uint8Array) => {
      hadHeaders.push(Buffer.from(payload).includes("tailrace-offset"));
      return Promise.reject(limitExceeded("Cannot append", { name, value: 1 }, "Wait"));
    };
    await assert.rejects(appendDead({ append }, record, { offset: 1 }));
    assert.deepEqual(hadHeaders, expected);
  }
});
