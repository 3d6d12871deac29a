import type { ComponentChildren, VNode } from "preact";

export interface Column<Row> {
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  /**
   * - `number`: aligned to the right.
   * - `main`: takes the spare width.
   * - `actions`: buttons; only screen readers get the title.
   */
  readonly kind?: "number" | "main" | "actions";
  /** Left out on a narrow screen. */
  readonly isOptional?: boolean;
}

export interface TableProps<Row> {
  readonly label: string;
  /** `false` stands for a column that is not shown. */
  readonly columns: readonly (Column<Row> | false)[];
  readonly rows: readonly Row[];
  readonly keyOf: (row: Row) => string | number;
  readonly isMarked?: (row: Row) => boolean;
}

export function Table<Row>({ label, columns, rows, keyOf, isMarked }: TableProps<Row>): VNode {
  const shown = columns.filter((column) => column !== false);
  return (
    <div class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map((column) => (
              <th key={column.title} scope="col" class={classOf(column)}>
                {column.kind === "actions" ? <span class="hidden">{column.title}</span> : column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf(row)} class={isMarked?.(row) ? "marked" : undefined}>
              {shown.map((column) => (
                <td key={column.title} class={classOf(column)}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function classOf({ kind, isOptional }: Pick<Column<never>, "kind" | "isOptional">): string {
  return [kind, isOptional && "optional"].filter(Boolean).join(" ");
}
