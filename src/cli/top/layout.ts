/**
 * Lays a view out as text. In a small window it leaves out the least important columns and the last rows of lists.
 * @module
 */

import { counted, formatBytes, formatCount, formatDuration, formatRate } from "../../base/units.ts";
import type { LaggingConsumer, LaggingFollower, NodeView, SlowStream, View } from "../../cluster/diagnosis/view.ts";
import { streamsWords } from "../../cluster/diagnosis/words.ts";
import { onOneLine } from "../common/one-line.ts";

export interface Window {
  /** `Infinity` if the output is not a terminal. */
  readonly columns: number;
  /** `Infinity` if the updates are printed one after another, and not redrawn. */
  readonly rows: number;
  readonly hasColor: boolean;
}

interface Line {
  readonly text: string;
  readonly style?: keyof typeof styles;
}

interface Column<Row> {
  readonly title: string;
  readonly cell: (row: Row) => string | undefined;
  /** The column with the highest number is left out first. A column without a number is always shown. */
  readonly dropOrder?: number;
  readonly isText?: true;
}

const styles = { title: 1, problem: 31, warning: 33 };
const findingsMax = 3;
/** Names are shortened to this width before any column is left out. */
const nameMinWidth = 16;
const gap = "  ";

/** @param alarm If the view is out of date, a message that says why. */
export function layout(view: View, window: Window, alarm?: string): string {
  const { cluster, findings, nodes } = view;
  const counts = `${counted(nodes.length, "node")}, ${streamsWords(cluster)}`;
  const summary = `${counts}, leader ${cluster.leader ?? "none"}`;
  const head: Line[] = [{ text: `${new Date(view.time).toTimeString().slice(0, 8)}  ${summary}` }];
  if (alarm !== undefined) head.push({ text: alarm, style: "problem" });
  const findingLines = findings.map(({ severity, what }): Line => ({ text: `${severity}: ${what}`, style: severity }));
  if (findingLines.length > findingsMax) {
    findingLines.splice(findingsMax, Infinity, {
      text: `${findingLines.length - findingsMax} more: see "tailrace cluster status"`,
    });
  }
  const errors = nodes.flatMap(({ id, error }) => (error === undefined ? [] : [{ text: `${id}: no rates: ${error}` }]));
  const nodeLines = table(nodes, nodeColumns, window.columns);
  // The node table matters more than findings and errors, so those get at most half of the remaining rows.
  const noteRows = Math.max(Math.floor((window.rows - head.length - nodeLines.length) / 2), 0);
  const upper = [...head, ...[...findingLines, ...errors].slice(0, noteRows), { text: "" }, ...nodeLines];
  const lists = [
    table(view.slowStreams, slowColumns, window.columns),
    table(view.laggingFollowers, followerColumns, window.columns),
    table(view.laggingConsumers, consumerColumns, window.columns),
  ];
  const lines = [...upper, ...fitLists(lists, window.rows - upper.length)].slice(0, window.rows);
  return lines.map((line) => `${styled(line, window)}\n`).join("");
}

/** Truncates the lists to a common maximum length, so that together they fit into `rows`. */
function fitLists(lists: readonly (readonly Line[])[], rows: number): Line[] {
  const truncatedTo = (length: number) =>
    lists.flatMap((list) => (list.length < 2 ? [] : [{ text: "" }, ...list.slice(0, length)]));
  let length = Math.max(...lists.map((list) => list.length));
  while (length > 2 && truncatedTo(length).length > rows) length--;
  return truncatedTo(length);
}

function styled({ text, style }: Line, { columns, hasColor }: Window): string {
  const clean = onOneLine(text);
  const shown = clean.length <= columns ? clean : `${clean.slice(0, Math.max(columns - 1, 0))}…`;
  return hasColor && style !== undefined ? `\u001b[${styles[style]}m${shown}\u001b[0m` : shown;
}

function table<Row>(rows: readonly Row[], all: readonly Column<Row>[], width: number): Line[] {
  let columns = all.map((column) => {
    const cells = [column.title, ...rows.map((row) => column.cell(row) ?? "-")];
    const full = Math.max(...cells.map((cell) => cell.length));
    return { ...column, cells, full, width: column.isText ? Math.min(full, nameMinWidth) : full };
  });
  const spareWidth = () => width + gap.length - columns.reduce((sum, column) => sum + column.width + gap.length, 0);
  const droppable = columns.filter(({ dropOrder }) => dropOrder);
  for (const dropped of droppable.sort((a, b) => (b.dropOrder ?? 0) - (a.dropOrder ?? 0))) {
    if (spareWidth() < 0) columns = columns.filter((column) => column !== dropped);
  }
  // The text columns grow or shrink to fill the remaining width.
  for (const column of columns.filter(({ isText }) => isText)) {
    column.width = Math.min(column.full, Math.max(column.width + spareWidth(), 4));
  }
  return Array.from({ length: rows.length + 1 }, (_, at): Line => {
    const cells = columns.map((column) => {
      const cell = column.cells[at] ?? "";
      return column.isText ? shortened(cell, column.width).padEnd(column.width) : cell.padStart(column.width);
    });
    const text = cells.join(gap).trimEnd();
    return at === 0 ? { text, style: "title" } : { text };
  });
}

/** Names often differ only at their end, so the middle is left out. */
function shortened(name: string, width: number): string {
  if (name.length <= width) return name;
  const start = Math.floor((width - 1) / 2);
  return `${name.slice(0, start)}…${name.slice(name.length - (width - 1 - start))}`;
}

const nodeColumns: readonly Column<NodeView>[] = [
  { title: "NODE", isText: true, cell: ({ id }) => id },
  { title: "ROLE", isText: true, dropOrder: 8, cell: ({ role }) => role },
  { title: "STATE", isText: true, cell: ({ state }) => state },
  { title: "UP", dropOrder: 10, cell: ({ usage }) => usage && formatDuration(usage.uptimeMs) },
  { title: "LEADS", dropOrder: 5, cell: ({ leads }) => formatCount(leads) },
  { title: "CALLS/s", dropOrder: 9, cell: ({ rates }) => rates && formatRate(rates.callsPerS) },
  { title: "ERR/s", dropOrder: 2, cell: ({ rates }) => rates && formatRate(rates.failedCallsPerS) },
  { title: "IN/s", cell: ({ rates }) => rates && formatRate(rates.appendedRecordsPerS) },
  { title: "IN B/s", dropOrder: 7, cell: ({ rates }) => rates && formatBytes(Math.round(rates.appendedBytesPerS)) },
  { title: "OUT/s", dropOrder: 3, cell: ({ rates }) => rates && formatRate(rates.readRecordsPerS) },
  { title: "OUT B/s", dropOrder: 12, cell: ({ rates }) => rates && formatBytes(Math.round(rates.readBytesPerS)) },
  { title: "APPEND", dropOrder: 1, cell: ({ rates }) => optional(rates?.meanAppendMs, latency) },
  { title: "CPU", dropOrder: 4, cell: ({ rates }) => rates && `${Math.round(rates.cpuPercent)}%` },
  { title: "MEMORY", dropOrder: 6, cell: ({ usage }) => usage && formatBytes(usage.residentBytes) },
  { title: "DISK FREE", dropOrder: 11, cell: ({ usage }) => optional(usage?.diskAvailableBytes, formatBytes) },
  { title: "CONNS", dropOrder: 13, cell: ({ usage }) => usage && formatCount(usage.connections) },
  { title: "TAILS", dropOrder: 14, cell: ({ usage }) => usage && formatCount(usage.tails) },
];

const slowColumns: readonly Column<SlowStream>[] = [
  { title: "SLOWEST APPENDS", isText: true, cell: ({ stream }) => stream },
  { title: "LONGEST", cell: ({ longestAppendMs }) => latency(longestAppendMs) },
  { title: "AT NODE", isText: true, dropOrder: 1, cell: ({ node }) => node },
];

const followerColumns: readonly Column<LaggingFollower>[] = [
  { title: "LAGGING FOLLOWER", isText: true, cell: ({ node }) => node },
  { title: "MOST IN", isText: true, cell: ({ stream }) => stream },
  { title: "BATCHES", cell: ({ batches }) => optional(batches, formatCount) },
  { title: "BEHIND", dropOrder: 1, cell: ({ ms }) => optional(ms, formatDuration) },
  { title: "STREAMS", dropOrder: 3, cell: ({ streams }) => formatCount(streams) },
  { title: "WHY", isText: true, dropOrder: 2, cell: ({ reason }) => reason },
];

const consumerColumns: readonly Column<LaggingConsumer>[] = [
  { title: "LAGGING CONSUMER", isText: true, cell: ({ name }) => name },
  { title: "KIND", isText: true, dropOrder: 1, cell: ({ kind }) => kind },
  { title: "STREAM", isText: true, cell: ({ stream }) => stream },
  { title: "RECORDS", cell: ({ records }) => formatCount(records) },
];

function optional(value: number | undefined, format: (value: number) => string): string | undefined {
  return value === undefined ? undefined : format(value);
}

function latency(ms: number): string {
  return ms < 1000 ? `${ms.toFixed(ms < 10 ? 1 : 0)} ms` : formatDuration(ms);
}
