import { onOneLine } from "./one-line.ts";

/** Formats rows as a table with aligned columns. */
export function columns(rows: readonly (readonly string[])[]): string {
  const clean = rows.map((row) => row.map(onOneLine));
  const widths = (clean[0] ?? []).map((_, at) => clean.reduce((most, row) => Math.max(most, row[at]?.length ?? 0), 0));
  return clean
    .map((row) =>
      row
        .map((cell, at) => cell.padEnd(widths[at] ?? 0))
        .join("  ")
        .trimEnd(),
    )
    .join("\n");
}
