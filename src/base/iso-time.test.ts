import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { parseIsoTime } from "./iso-time.ts";

const noon = Date.UTC(2026, 4, 1, 12) * 1000;

describe("parseIsoTime()", () => {
  for (const [text, micros] of [
    ["2026-05-01T12:00:00Z", noon],
    ["2026-05-01t12:00:00z", noon],
    ["2026-05-01 12:00Z", noon],
    ["2026-05-01T12:00:00.5Z", noon + 500_000],
    ["2026-05-01T12:00:00.123456789Z", noon + 123_457],
    ["2026-05-01T14:00:00+02:00", noon],
    ["2026-05-01T06:30:00-0530", noon],
    ["2026-05-02T11:59:00+23:59", noon],
    ["2026-05-01 14:00:00.000000+02", noon],
    ["2026-05-01T07:00-05", noon],
    ["2028-02-29T00:00:00Z", Date.UTC(2028, 1, 29) * 1000],
    ["2000-02-29Z", Date.UTC(2000, 1, 29) * 1000],
    ["1969-12-31T23:59:59Z", -1_000_000],
    ["0099-01-01T00:00:00Z", Date.parse("0099-01-01T00:00:00Z") * 1000],
  ] as const)
    test(text, () => assert.deepEqual(parseIsoTime(text), { micros, hasZone: true }));

  for (const text of [
    ...["2026-02-30T00:00:00Z", "2026-02-29T00:00:00Z", "2100-02-29", "2026-04-31T00:00:00+02:00", "2026-06-31"],
    ...["2026-13-01", "2026-00-10", "2026-01-00", "2026-01-32", "2026-05-01T25:00:00Z", "2026-05-01T24:00:00Z"],
    ...["2026-05-01T12:60:00Z", "2026-05-01T12:00:60Z", "2026-05-01T12:00:61"],
  ])
    test(`${text} does not exist`, () => assert.deepEqual(parseIsoTime(text), { fault: "does not exist" }));

  for (const text of [
    "2026-05-01T12",
    "2026-05-01T12:00:00+24:00",
    "2026-05-01T12:00:00+2",
    "2026-05-01+02",
    "2026-05-01T12:00:00 CET",
  ])
    test(`${text} is not valid`, () => assert.deepEqual(parseIsoTime(text), { fault: "is not a valid time" }));

  for (const text of ["", "12:00", "20260501", "yesterday", "2026", "1.5"])
    test(`"${text}" does not look like a time`, () => assert.equal(parseIsoTime(text), undefined));
});
