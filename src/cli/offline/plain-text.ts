/**
 * Formats nested values as text: one member on each line, and lists of flat objects as tables.
 * @module
 */
import { printable } from "../../offline/report.ts";

/** Nested members are indented. */
export function plainLines(value: object, indent = ""): string[] {
  const members = Object.entries(value).filter(([, member]) => member !== undefined);
  const width = Math.max(0, ...members.map(([name]) => name.length)) + 2;
  return members.flatMap(([name, member]): string[] => {
    if (!isObject(member)) return [`${indent}${name.padEnd(width)}${printable(String(member))}`];
    if (Array.isArray(member)) return [`${indent}${name}`, ...listLines(member, `${indent}  `)];
    const inner = plainLines(member, `${indent}  `);
    return inner.length > 0 ? [`${indent}${name}`, ...inner] : [`${indent}${name.padEnd(width)}none`];
  });
}

function listLines(list: readonly unknown[], indent: string): string[] {
  if (list.length === 0) return [`${indent}none`];
  const rows = list.filter(isObject);
  const isFlat = rows.length === list.length && rows.every((row) => !Object.values(row).some(isObject));
  if (isFlat) return tableLines(rows, indent);
  return list.flatMap((item) =>
    isObject(item) ? [`${indent}-`, ...plainLines(item, `${indent}  `)] : [`${indent}${printable(String(item))}`],
  );
}

function tableLines(rows: readonly object[], indent: string): string[] {
  const names = [...new Set(rows.flatMap((row) => Object.keys(row)))];
  const cells = rows.map((row) => {
    const members = new Map<string, unknown>(Object.entries(row));
    return names.map((name) => members.get(name) ?? "-");
  });
  const table = [names.map(headOf), ...cells.map((row) => row.map((cell) => printable(String(cell))))];
  const isNumber = names.map((_, column) => cells.every((row) => typeof row[column] === "number"));
  const widths = names.map((_, column) => table.reduce((width, row) => Math.max(width, row[column]?.length ?? 0), 0));
  return table.map((row) => {
    const aligned = row.map((cell, column) => {
      const width = widths[column] ?? 0;
      return isNumber[column] ? cell.padStart(width) : cell.padEnd(width);
    });
    return `${indent}${aligned.join("  ")}`.trimEnd();
  });
}

/** Turns a member name into a column title: `firstIndex` becomes `FIRST INDEX`. */
function headOf(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => ` ${letter}`).toUpperCase();
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
