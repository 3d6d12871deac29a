/**
 * The figures of the latest run of each benchmark, as tables.
 * @module
 */
import {
  formatMedian,
  formatSide,
  type Measurement,
  previousRelease,
  pythonBackend,
  type Report,
  type Reports,
  redisRelay,
} from "../../bench/peers/report.ts";
import { present } from "../../src/base/assert.ts";
import { type Parts, table } from "./markdown.ts";

/** The README's rows, all of three nodes: a group, its work, and the words for a reader who is new to the benchmarks. */
const headlines = [
  ["three-nodes", "append 100 B, three nodes, at the leader, warmed up", "appends of 100 B"],
  [
    "answers",
    "three nodes: most answers at once with a 99th percentile below 250 ms, by Durable Streams",
    "live streams of 10 records a second",
  ],
  ["chats", "3 nodes, most chats at once with 99 % of tokens within 250 ms", "AI chats at once"],
  ["chats", "3 nodes, 10 chats: from the model to the page, median", "a token's delay from model to page, at 10 chats"],
] as const;

/** Beside the systems that give the same guarantee. */
export function headlinesOf(reports: Reports): Measurement[] {
  return headlines.map(([group, work, words]) => {
    const found = reports[group]?.measurements.find((each) => each.work === work);
    const measurement = present(found, `the benchmark has measured "${work}"`);
    const sides = measurement.sides.filter(({ name }) => ![previousRelease, pythonBackend, redisRelay].includes(name));
    return { ...measurement, work: words, sides };
  });
}

export function isLowerBetter(unit: Measurement["unit"]): boolean {
  return unit === "ms" || unit === "µs";
}

export function figureParts(reports: Reports): Parts {
  const parts = Object.entries(reports).map(([group, report]) => {
    const measurements = report.measurements.filter((each) => !isDetail(each));
    return [`figures of ${group}`, groupOf({ ...report, measurements })];
  });
  return Object.fromEntries(parts);
}

/** Secondary loads, and the counts of messages, timers and the like. They concern developers, so the manual omits them. */
export function detailsOf(reports: Reports, group: string): string {
  const report = present(reports[group], `the benchmark has measured ${group}`);
  return groupOf({ ...report, measurements: report.measurements.filter(isDetail) });
}

function isDetail({ work }: Measurement): boolean {
  const ofChats =
    /first minute|^3 nodes, 10 chats: the busiest|^6 nodes, .*(from the|percentile|backend)|(overload|surge): (elec|mem)/;
  return (
    ofChats.test(work) ||
    /, steps of |, 40 answers|short lives|records delivered|^voters .* at another voter/.test(work)
  );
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
  const rows = headlinesOf(reports).map(({ work, unit, sides: [ours, ...others] }) => [
    work,
    formatMedian(ours, unit),
    others.map((other) => `${other.name}: ${formatMedian(other, unit)}`).join("; "),
  ]);
  return { "headline figures": table(["on three nodes", "tailrace", "in the same run"], rows) };
}
