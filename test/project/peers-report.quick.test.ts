import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { jsonOf, type Report, ratioOf, tablesOf } from "../../bench/peers/report.ts";

const report: Report = {
  command: "npm run bench -- --peers",
  machine: { processor: "2 cores", "syncs a second": 4_400 },
  systems: [{ name: "etcd", version: "3.7.4", settings: "defaults" }],
  measurements: [
    {
      work: "append",
      unit: "/s",
      sides: [
        { name: "tailrace", figures: [3_000, 1_000, 2_000] },
        { name: "etcd", figures: [1_500, 2_000, 4_000] },
        { name: "Redis", figures: [30_000, 20_000, 10_000] },
      ],
    },
    { work: "99th percentile", unit: "ms", sides: [{ name: "tailrace", figures: [1.5, 2] }] },
  ],
};

describe("the report of `npm run bench -- --peers`", () => {
  test("the tables have a line for each comparison, with medians and the median of the rounds' ratios", () => {
    const lines = tablesOf(report).split("\n");
    assert.deepEqual(
      lines.filter((line) => line.startsWith("|")),
      [
        "| work            | tailrace | compared with |          | ratio |",
        "| --------------- | -------- | ------------- | -------- | ----- |",
        "| append          | 2,000/s  | etcd          | 2,000/s  | 0.50  |",
        "| append          | 2,000/s  | Redis         | 20,000/s | 0.10  |",
        "| 99th percentile | 1.75 ms  |               |          |       |",
        "| system | version | settings |",
        "| ------ | ------- | -------- |",
        "| etcd   | 3.7.4   | defaults |",
        "| machine        |         |",
        "| -------------- | ------- |",
        "| processor      | 2 cores |",
        "| syncs a second | 4,400   |",
      ],
    );
  });

  test("the JSON has each round, the medians and the ratios", () => {
    assert.deepEqual(JSON.parse(jsonOf({ small: report })).small, {
      ...report,
      measurements: [
        {
          work: "append",
          unit: "/s",
          sides: [
            { name: "tailrace", median: 2_000, figures: [3_000, 1_000, 2_000] },
            { name: "etcd", median: 2_000, figures: [1_500, 2_000, 4_000], ratio: 0.5 },
            { name: "Redis", median: 20_000, figures: [30_000, 20_000, 10_000], ratio: 0.1 },
          ],
        },
        { work: "99th percentile", unit: "ms", sides: [{ name: "tailrace", median: 1.75, figures: [1.5, 2] }] },
      ],
    });
  });
});

test("rounds that the systems took alone are compared by their medians", () => {
  const other = { name: "other", figures: [40, 20, 50] };
  const sides = [{ name: "tailrace", figures: [40, 100, 60] }, other];
  assert.equal(ratioOf({ work: "delay", unit: "ms", isUnpaired: true, sides }, other), 1.5);
});
