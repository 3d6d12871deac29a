import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { atOnce } from "../base/steps.ts";
import { dueMsOf, hasDueTimes, latestDueMs, parseDue } from "./due-time.ts";
import { dueHeader, recordAt } from "./records.ts";
import { encodeHeader, RecordsWriter } from "./records-writer.ts";

const noonMs = Date.UTC(2030, 4, 1, 12);

/** A record for each due time. Undefined gives a record with another header. */
function payloadOf(...dues: (string | undefined)[]): Uint8Array {
  const writer = new RecordsWriter();
  for (const due of dues) {
    const header = encodeHeader(due === undefined ? "tailrace-other" : dueHeader, Buffer.from(due ?? dueHeader));
    writer.add(Buffer.from("x"), 0, 1, header);
  }
  return writer.view;
}

test("a due time is RFC 3339 in any of its spellings, and is never rounded down", () => {
  const times = {
    "2030-05-01T12:00:00Z": noonMs,
    "2030-05-01t12:00:00z": noonMs,
    "2030-05-01 14:00:00+02:00": noonMs,
    "2030-05-01T06:30:00-05:30": noonMs,
    "2030-05-01T12:00:00.25Z": noonMs + 250,
    "2030-05-01T12:00:00.000100000000Z": noonMs + 1,
    "2030-05-01T11:59:60Z": noonMs,
    "1960-01-01T00:00:00Z": 1,
    "2030-05-01T12:00:00": "has no time zone",
    "2030-02-30T12:00:00Z": "does not exist",
    "1903867200": "is not a time",
    "": "is not a time",
  };
  assert.deepEqual(Object.fromEntries(Object.keys(times).map((text) => [text, parseDue(Buffer.from(text))])), times);
});

test("an append needs valid due times, but a stored one that is malformed counts as none", () => {
  assert.equal(atOnce(latestDueMs(payloadOf(undefined), "batch")), 0);
  assert.equal(
    atOnce(latestDueMs(payloadOf(undefined, "2030-05-01T12:00:00Z", "2020-05-01T12:00:00Z"), "batch")),
    noonMs,
  );
  const malformed = payloadOf("soon");
  assert.throws(() => atOnce(latestDueMs(malformed, "batch")), /tailrace-due of record 0 is not a time/);
  const { start, end } = recordAt(malformed, 0);
  assert.equal(dueMsOf(malformed, start, end), 0);
});

test("the search for due times ends without an error in any payload", async () => {
  const valid = payloadOf(undefined, "2030-05-01T12:00:00Z");
  assert.equal(hasDueTimes(valid), true);
  const changes = fc.array(fc.tuple(fc.nat(valid.length - 1), fc.nat(255)), { maxLength: 4 });
  await fc.assert(
    fc.property(changes, fc.nat(valid.length), (changes, length) => {
      const payload = valid.slice();
      for (const [at, byte] of changes) payload[at] = byte;
      hasDueTimes(payload.subarray(0, length));
    }),
  );
});
