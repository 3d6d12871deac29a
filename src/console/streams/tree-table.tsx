import { ChevronDown, ChevronRight, Layers } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { counted, formatBytes, formatCount } from "../../base/units.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { useMay } from "../core/caller.ts";
import { href } from "../core/route.ts";
import { Table } from "../ui/table.tsx";
import { None, Time } from "../ui/values.tsx";
import { Expiry, Rate, Replicas, recordCount, StateBadge } from "./stream-values.tsx";
import type { Row, Tree } from "./tree.ts";

export interface TreeTableProps {
  readonly tree: Tree;
  readonly showsCreation: boolean;
  readonly onOpen: (prefix: string, isOpen: boolean) => void;
}

export function TreeTable({ tree, showsCreation, onOpen }: TreeTableProps): VNode {
  const may = useMay();
  const ofStream = (cell: (stream: Stream) => ComponentChildren) => (row: Row) =>
    row.kind === "stream" && cell(row.stream);
  // The figures of an unavailable stream are unknown, not zero.
  const figure = (cell: (stream: Stream) => ComponentChildren) =>
    ofStream((stream) => (stream.state === StreamState.UNAVAILABLE ? <None /> : cell(stream)));
  const lesser = { isOptional: true, kind: "number" } as const;
  return (
    <Table
      label="Streams"
      rows={tree.rows}
      keyOf={({ kind, path }) => `${kind} ${path}`}
      columns={[
        { title: "Name", kind: "main", cell: (row) => <Name row={row} onOpen={onOpen} /> },
        { title: "State", cell: ofStream((stream) => <StateBadge stream={stream} />) },
        { title: "Records", kind: "number", cell: figure((stream) => formatCount(recordCount(stream))) },
        { title: "Rate", ...lesser, cell: figure(({ id }) => <Rate sample={tree.samples.get(id)} />) },
        { title: "Size", ...lesser, cell: figure((stream) => formatBytes(Number(totalBytesOf(stream)))) },
        showsCreation && {
          title: "Created",
          ...lesser,
          cell: ofStream(({ created }) => <Time at={created} isRelative />),
        },
        { title: "Last append", ...lesser, cell: figure((stream) => <Time at={stream.lastAppendTime} isRelative />) },
        { title: "Expires", ...lesser, cell: ofStream((stream) => <Expiry stream={stream} />) },
        may("observe") && {
          title: "Replicas",
          isOptional: true,
          cell: ofStream((stream) => <Replicas stream={stream} />),
        },
      ]}
    />
  );
}

function Name({ row, onOpen }: { readonly row: Row } & Pick<TreeTableProps, "onOpen">): VNode {
  function onKeyDown(event: KeyboardEvent): void {
    if (event.altKey || event.metaKey) return;
    if (row.kind === "prefix" && (event.key === "ArrowRight" || event.key === "ArrowLeft")) {
      onOpen(row.path, event.key === "ArrowRight");
    } else if (!moveFocus(event)) return;
    event.preventDefault();
  }
  const to = row.kind === "stream" ? href("streams", row.path) : href("streams", "", { prefix: row.path });
  return (
    <div class={`streams-name streams-${row.kind}`} style={{ "--depth": row.depth }}>
      {row.kind === "prefix" ? (
        <button
          type="button"
          class="button quiet small icon"
          aria-label={`Streams below ${row.path}`}
          aria-expanded={row.isOpen}
          onClick={() => onOpen(row.path, !row.isOpen)}
          onKeyDown={onKeyDown}
        >
          {row.isOpen ? <ChevronDown size={15} /> : <ChevronRight size={15} />}
        </button>
      ) : (
        <span class="streams-icon">{row.kind === "stream" && <Layers size={14} />}</span>
      )}
      <span>
        <a href={to} title={row.path} onKeyDown={onKeyDown}>
          {row.kind === "more" ? `Show all ${counted(row.count, "stream")}` : row.text}
        </a>{" "}
        {row.kind === "prefix" && <small class="muted">{counted(row.count, "stream")}</small>}
      </span>
    </div>
  );
}

/** Returns whether the key is one that moves between rows. */
function moveFocus({ key, target }: KeyboardEvent): boolean {
  const row = target instanceof Element ? target.closest("tr") : null;
  const rows: Readonly<Record<string, Element | null | undefined>> = {
    ArrowDown: row?.nextElementSibling,
    ArrowUp: row?.previousElementSibling,
    Home: row?.parentElement?.firstElementChild,
    End: row?.parentElement?.lastElementChild,
  };
  rows[key]?.querySelector("a")?.focus();
  return key in rows;
}
