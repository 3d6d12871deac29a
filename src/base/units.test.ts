import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  formatBytes,
  formatCount,
  formatDuration,
  formatRecords,
  formatSeconds,
  parseBytes,
  parseDurationMs,
} from "./units.ts";

describe("formatting of numbers", () => {
  const cases: { actual: string; expected: string }[] = [
    { actual: formatCount(0), expected: "0" },
    { actual: formatCount(999), expected: "999" },
    { actual: formatCount(1000), expected: "1,000" },
    { actual: formatCount(1234567), expected: "1,234,567" },
    { actual: formatRecords(1), expected: "1 record" },
    { actual: formatRecords(2000), expected: "2,000 records" },
    { actual: formatBytes(0), expected: "0 B" },
    { actual: formatBytes(999), expected: "999 B" },
    { actual: formatBytes(1000), expected: "1.0 kB" },
    { actual: formatBytes(999_960), expected: "1.0 MB" },
    { actual: formatBytes(20_123_456), expected: "20.1 MB" },
    { actual: formatBytes(5e15), expected: "5000.0 TB" },
    { actual: formatSeconds(21), expected: "0.02 s" },
    { actual: formatSeconds(75_400), expected: "75 s" },
    { actual: formatDuration(-5), expected: "0.0 s" },
    { actual: formatDuration(1460), expected: "1.5 s" },
    { actual: formatDuration(119_999), expected: "119 s" },
    { actual: formatDuration(5 * 60_000 + 59_000), expected: "5 min" },
    { actual: formatDuration(3 * 3_600_000), expected: "3 h" },
    { actual: formatDuration(50 * 3_600_000), expected: "2 d" },
  ];
  for (const { actual, expected } of cases) test(expected, () => assert.equal(actual, expected));
});

describe("parseBytes()", () => {
  const cases = [
    { text: "1048576", bytes: 1048576 },
    { text: "64MiB", bytes: 64 << 20 },
    { text: "64 mib", bytes: 64 << 20 },
    { text: "1GB", bytes: 1e9 },
    { text: "5b", bytes: 5 },
    { text: "", bytes: undefined },
    { text: "MiB", bytes: undefined },
    { text: "-1", bytes: undefined },
    { text: "1.5GB", bytes: undefined },
    { text: "1constructor", bytes: undefined },
  ];
  for (const { text, bytes } of cases) test(`"${text}"`, () => assert.equal(parseBytes(text), bytes));
});

describe("parseDurationMs()", () => {
  const cases = [
    { text: "500ms", ms: 500 },
    { text: "90s", ms: 90_000 },
    { text: "10m", ms: 600_000 },
    { text: "2 h", ms: 7_200_000 },
    { text: "7d", ms: 604_800_000 },
    { text: "1w", ms: 604_800_000 },
    { text: "0", ms: 0 },
    { text: "1.1s", ms: 1_100 },
    { text: ".5s", ms: 500 },
    { text: "1h30m", ms: 5_400_000 },
    { text: "1m 30s", ms: 90_000 },
    { text: "0.4ms", ms: undefined },
    { text: "1h30", ms: undefined },
    { text: "1y6M", ms: undefined },
    { text: "1m1d", ms: undefined },
    { text: "", ms: undefined },
    { text: "10", ms: undefined },
    { text: "m", ms: undefined },
    { text: "10 parsecs", ms: undefined },
  ];
  for (const { text, ms } of cases) test(`"${text}"`, () => assert.equal(parseDurationMs(text), ms));
  test("a capital M may mean months, and is rejected", () => assert.equal(parseDurationMs("6M"), undefined));
});
