/**
 * The figures of the latest run of each benchmark, as tables.
 * @module
 */
import {
  formatMedian,
  formatSide,
  type Measurement,
  type Report,
  type Reports,
  ratioOf,
} from "../../bench/peers/report.ts";
import { present } from "../../src/base/assert.ts";
import { type Parts, table } from "./markdown.ts";

/** The work of each group that the README shows, in its order. */
const headlineWork: Readonly<Record<string, readonly string[]>> = {
  answers: [
    "three nodes: most answers at once with a 99th percentile below 250 ms",
    "three nodes, 100 answers: CPU for each record",
    "three nodes, 100 answers: delay, median",
    "three nodes, 100 answers: delay, 99th percentile",
    "three nodes, 32 short lives: CPU for a stream's life",
    "one node, 500 answers: delay, 99th percentile",
  ].map((work) => `${work}, by Durable Streams`),
  small: ["append 100 B, gRPC, 64 in flight"],
  "three-nodes": ["append 100 B, three nodes, at the leader"],
  bulk: ["append 100 KB (tailrace: AppendStream, 1,000 records), 16 in flight", "read 100 KB, 16 in flight"],
  web: ["append 256 B, HTTP/1.1, 64 connections, by Durable Streams"],
};

export function headlinesOf(reports: Reports): Measurement[] {
  return Object.entries(headlineWork).flatMap(([group, works]) => {
    const measurements = reports[group]?.measurements;
    if (!measurements) return [];
    const measured = (work: string) => measurements.find((each) => each.work === work);
    return works.map((work) => present(measured(work), `the benchmark has measured "${work}"`));
  });
}

export function isLowerBetter(unit: Measurement["unit"]): boolean {
  return unit === "ms" || unit === "µs";
}

export function figureParts(reports: Reports): Parts {
  const parts = Object.entries(reports).map(([group, report]) => {
    const measurements = report.measurements.filter((each) => !countsSteps(each));
    return [`figures of ${group}`, groupOf({ ...report, measurements })];
  });
  return Object.fromEntries(parts);
}

/** The counts of messages, timers and the like. They concern developers, so they aren't in the manual. */
export function stepsOf(reports: Reports): string {
  const report = present(reports["answers"], "the benchmark has measured answers");
  return groupOf({ ...report, measurements: report.measurements.filter(countsSteps) });
}

function countsSteps({ work }: Measurement): boolean {
  return work.includes(", steps of ");
}

/** A row for each load, and a column for each system. A load that ran by two protocols has a column for each. */
function groupOf({ command, machine, systems, measurements }: Report): string {
  const rows = new Map<string, Map<string, string>>();
  const [ourColumns, otherColumns] = [new Set<string>(), new Set<string>()];
  for (const measurement of measurements) {
    const { work, sides } = measurement;
    const [load = work, protocol] = work.split(", by ");
    const cells = rows.get(load) ?? new Map<string, string>();
    rows.set(load, cells);
    for (const [at, side] of sides.entries()) {
      const isBaseline = at > 0 && !systems.some(({ name }) => name === side.name);
      const ours = protocol === undefined ? "tailrace" : `tailrace, ${protocol}`;
      const other = isBaseline ? "baseline" : side.name;
      const column = at === 0 ? ours : other;
      (at === 0 ? ourColumns : otherColumns).add(column);
      if (cells.has(column)) continue;
      cells.set(column, `${formatSide(side, measurement)}${isBaseline ? ` (${side.name})` : ""}`);
    }
  }
  const columns = [...ourColumns, ...otherColumns];
  const lines = [...rows].map(([load, cells]) => [load, ...columns.map((column) => cells.get(column) ?? "")]);
  const hardware = `Machine: ${machine["processor"]}, ${machine["memory, GB"]} GB, ${machine["runtime"]}.`;
  return `    ${command}\n\n${hardware}\n\n${table(["load", ...columns], lines)}`;
}

/** A column for each group, with the versions and the machine of its run. Then the settings of each system. */
export function runsOf(reports: Reports): string {
  const all = Object.values(reports);
  const settings = new Map(
    all.flatMap(({ systems }) => systems.map(({ name, settings }) => [name, settings] as const)),
  );
  const versions = [...settings.keys()].map((system) => [
    system,
    ...all.map(({ systems }) => systems.find(({ name }) => name === system)?.version ?? ""),
  ]);
  const facts = Object.keys(all[0]?.machine ?? {}).map((fact) => [
    fact,
    ...all.map(({ machine }) => machine[fact]?.toLocaleString("en") ?? ""),
  ]);
  const heads = ["run", ...Object.keys(reports).map((group) => `\`${group}\``)];
  return `${table(heads, [...versions, ...facts])}\n\n${table(["system", "settings"], [...settings])}`;
}

export function headlineParts(reports: Reports): Parts {
  const rows = headlinesOf(reports).map((measurement) => {
    const { work, unit, sides } = measurement;
    const ratios = sides.slice(1).map((other) => `${ratioOf(measurement, other).toPrecision(2)} × ${other.name}`);
    return [isLowerBetter(unit) ? `${work} (lower is better)` : work, formatMedian(sides[0], unit), ratios.join(", ")];
  });
  return { "headline figures": table(["work", "tailrace", "in the same run"], rows) };
}
