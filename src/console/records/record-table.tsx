import type { VNode } from "preact";
import { formatBytes } from "../../base/units.ts";
import { hrefWith } from "../core/route.ts";
import { Table } from "../ui/table.tsx";
import { Time } from "../ui/values.tsx";
import { Preview } from "./preview.tsx";
import type { StreamRecord } from "./record.ts";

export interface RecordTableProps {
  readonly records: readonly StreamRecord[];
  /** The offset of the open record. Its panel takes the room of the lesser columns. */
  readonly open: string | undefined;
}

export function RecordTable({ records, open }: RecordTableProps): VNode {
  const isWide = open === undefined;
  return (
    <Table
      label="Records"
      rows={records}
      keyOf={({ offset }) => offset}
      isMarked={({ offset }) => String(offset) === open}
      columns={[
        {
          title: "Offset",
          kind: "number",
          cell: ({ offset }) => (
            <a href={hrefWith({ record: offset, as: "" })} aria-label={`Record ${offset}`}>
              {offset}
            </a>
          ),
        },
        isWide && {
          title: "Appended",
          isOptional: true,
          cell: ({ appendTime }) => (
            <span class="muted">
              <Time at={appendTime} />
            </span>
          ),
        },
        {
          title: "Key",
          isOptional: true,
          cell: ({ fields }) => (
            <div class="records-key">
              <Preview bytes={fields.key} />
            </div>
          ),
        },
        { title: "Value", kind: "main", cell: ({ fields }) => <Preview bytes={fields.value} /> },
        isWide && {
          title: "Headers",
          kind: "number",
          isOptional: true,
          cell: ({ fields }) => <span class="muted">{fields.headers.length || "–"}</span>,
        },
        isWide && {
          title: "Size",
          kind: "number",
          isOptional: true,
          cell: ({ fields }) => <span class="muted">{formatBytes(fields.value.length)}</span>,
        },
      ]}
    />
  );
}
