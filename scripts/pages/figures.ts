/**
 * The figures of the last benchmark run, as tables.
 * @module
 */
import { formatMedian, type Measurement, type Report, ratioOf, tablesOf } from "../../bench/peers/report.ts";
import { present } from "../../src/base/assert.ts";
import { type Parts, table } from "./markdown.ts";

/** The work that the README and the chart show. For each, higher is better. */
const headlineWork = [
  "append 100 B, gRPC, 64 in flight",
  "append 100 B, three nodes, at the leader",
  "append 100 KB (tailrace: AppendStream, 1,000 records), 16 in flight",
  "read 100 KB, 16 in flight",
];

export function headlinesOf({ measurements }: Report): Measurement[] {
  const measured = (work: string) => measurements.find((each) => each.work === work);
  return headlineWork.map((work) => present(measured(work), `the benchmark has measured "${work}"`));
}

export function figureParts(report: Report): Parts {
  return { figures: tablesOf(report) };
}

export function headlineParts(report: Report): Parts {
  const rows = headlinesOf(report).map(({ work, unit, sides: [ours, ...others] }) => [
    work,
    formatMedian(ours, unit),
    others.map((other) => `${ratioOf(ours, other).toPrecision(2)} × ${other.name}`).join(", "),
  ]);
  return { "headline figures": table(["work", "tailrace", "in the same run"], rows) };
}
