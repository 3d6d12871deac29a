/**
 * Renders a comparison with other systems as Markdown and as JSON.
 * @module
 */

/** The same work on tailrace and on others, in rounds: each round measures all sides, one after the other. */
export interface Measurement {
  readonly work: string;
  readonly unit: Unit;
  /** Instead, each side took all its rounds alone. Tables then also show the lowest and the highest round. */
  readonly isUnpaired?: boolean;
  /** tailrace comes first. */
  readonly sides: readonly Side[];
}

export type Unit = "/s" | "MB/s" | "ms" | "µs" | "MB" | "kB" | "%" | "";

/** The name of the side that runs the last release. */
export const previousRelease = "previous release";
export const pythonBackend = "Python backend";
export const redisRelay = "Redis relay";

export interface Side {
  readonly name: string;
  /** One figure for each round. */
  readonly figures: readonly number[];
}

export interface Report {
  readonly command: string;
  /** Facts about the machine, such as its processor and its disk's syncs per second. */
  readonly machine: Readonly<Record<string, string | number>>;
  readonly systems: readonly { readonly name: string; readonly version: string; readonly settings: string }[];
  readonly measurements: readonly Measurement[];
}

/** The latest report of each group of work, by the group's name. Groups may come from different runs. */
export type Reports = Readonly<Record<string, Report>>;

/** The measurements, the systems and the machine, in Markdown. */
export function tablesOf({ machine, systems, measurements }: Report): string {
  return [
    compared(measurements),
    "",
    ...table(
      ["system", "version", "settings"],
      systems.map(({ name, version, settings }) => [name, version, settings]),
    ),
    "",
    ...table(
      ["machine", ""],
      Object.entries(machine).map(([name, value]) => [name, value.toLocaleString("en")]),
    ),
  ].join("\n");
}

/** The table of the measurements, in Markdown. */
export function compared(measurements: readonly Measurement[]): string {
  return table(["work", "tailrace", "compared with", "", "ratio"], measurements.flatMap(comparisonsOf)).join("\n");
}

/** Returns one table row for each system that tailrace is compared with. */
function comparisonsOf(measurement: Measurement): string[][] {
  const { work, sides } = measurement;
  const [ours, ...others] = sides;
  if (others.length === 0) return [[work, formatSide(ours, measurement), "", "", ""]];
  return others.map((other) => [
    work,
    formatSide(ours, measurement),
    other.name,
    formatSide(other, measurement),
    Number.isFinite(ratioOf(measurement, other)) ? ratioOf(measurement, other).toFixed(2) : "",
  ]);
}

/** Formats a Markdown table with aligned columns, so that it is readable in a terminal. */
function table(heads: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const widths = heads.map((head, column) => Math.max(3, head.length, ...rows.map((row) => row[column]?.length ?? 0)));
  const line = (cells: readonly string[]) => `| ${cells.map((cell, i) => cell.padEnd(widths[i] ?? 0)).join(" | ")} |`;
  return [line(heads), line(widths.map((width) => "-".repeat(width))), ...rows.map(line)];
}

/** The reports with medians and ratios. */
export function jsonOf(reports: Reports): string {
  const entries = Object.entries(reports).map(([group, report]) => [group, withMedians(report)]);
  return `${JSON.stringify(Object.fromEntries(entries), undefined, 2)}\n`;
}

function withMedians(report: Report): Report {
  const measurements = report.measurements.map(({ sides, ...measurement }) => ({
    ...measurement,
    sides: sides.map((side, i) => ({
      name: side.name,
      median: median(side.figures),
      figures: side.figures,
      ...(i > 0 && { ratio: ratioOf({ ...measurement, sides }, side) }),
    })),
  }));
  return { ...report, measurements };
}

export function formatSide(side: Side | undefined, { unit, isUnpaired }: Measurement): string {
  const figures = side?.figures ?? [];
  const [low, high] = [Math.min(...figures), Math.max(...figures)].map(formatNumber);
  return formatMedian(side, unit) + (isUnpaired && low !== high ? ` (${low}–${high})` : "");
}

export function formatMedian(side: Side | undefined, unit: Unit): string {
  const figure = formatNumber(median(side?.figures ?? []));
  return unit === "/s" || unit === "" ? figure + unit : `${figure} ${unit}`;
}

function formatNumber(value: number): string {
  const digits = value > 0 && value < 10 ? 2 : 0;
  return value.toLocaleString("en", { minimumFractionDigits: digits, maximumFractionDigits: digits });
}

/** For paired rounds, the median of their ratios: a change of the machine's speed affects both sides of a round. */
export function ratioOf({ sides: [ours], isUnpaired }: Measurement, other: Side): number {
  if (isUnpaired) return median(ours?.figures ?? []) / median(other.figures);
  return median(other.figures.map((figure, round) => (ours?.figures[round] ?? Number.NaN) / figure));
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  const [low = Number.NaN, high = Number.NaN] = [sorted[Math.ceil(sorted.length / 2) - 1], sorted[middle]];
  return (low + high) / 2;
}
