/**
 * The table of one window, with the state of its search or tail, and the links to the pages next to it.
 * @module
 */

import { ChevronLeft, ChevronRight, Inbox, Pause, Play, SearchX } from "lucide-preact";
import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { counted, formatBytes, formatCount, formatRecords } from "../../base/units.ts";
import { hasLostRecords } from "../../client/common/errors.ts";
import { closedAs } from "../../model/close-reason.ts";
import { toCloseReason } from "../../wire/close-reason.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { Badge, Meter } from "../ui/values.tsx";
import { RecordTable } from "./record-table.tsx";
import { type Contents, type RecordWindow, searchMaxBytes, searchMaxRecords } from "./record-window.ts";
import { useWindow, type WindowView } from "./use-window.ts";
import { hrefAt } from "./view-params.ts";

interface RecordListProps {
  readonly stream: Stream;
  readonly window: RecordWindow;
}

export function RecordList({ stream, window }: RecordListProps): VNode {
  const { params } = useStore(route);
  const open = params.get("record") || undefined;
  const [isPausedByUser, setPaused] = useState(false);
  // A row must not move away between the press and the release of a click, or while the keyboard is on it.
  const [isRowFocused, setRowFocused] = useState(false);
  const isPaused = isPausedByUser || open !== undefined;
  const wantsTail = window.isAtEnd && !isPaused && !isRowFocused;
  const view = useWindow(window, { wantsTail, highWatermark: Number(stream.highWatermark) });
  const { contents, error, skipped } = view;
  const logStart = Number(stream.logStart);
  const order = params.get("order") ?? (window.anchor.kind === "from" ? "oldest" : "newest");
  const retained = contents?.records.filter(({ offset }) => offset >= logStart) ?? [];
  const isLive = window.isAtEnd && !(stream.closed && (contents?.end ?? 0) >= stream.highWatermark) && !error;

  const table = useRef<HTMLDivElement>(null);
  const lastOpen = useRef(open);
  useLayoutEffect(() => {
    const closed = lastOpen.current;
    lastOpen.current = open;
    if (open !== undefined || closed === undefined) return;
    // The focus on a row would keep the tail paused.
    const rows = isLive && !isPaused ? [] : [...(table.current?.querySelectorAll("a") ?? [])];
    (rows.find((link) => link.textContent === closed) ?? table.current)?.focus({ preventScroll: true });
  }, [open]);

  useLayoutEffect(() => {
    setRowFocused(false);
    // A new page is read from its first row.
    if ((table.current?.getBoundingClientRect().top ?? 0) < 0) table.current?.scrollIntoView();
  }, [window]);

  function togglePause(): void {
    setPaused(!isPaused);
    if (open !== undefined) navigate(hrefWith({ record: "", as: "" }));
  }

  const arrived = Number(stream.highWatermark) - (contents?.end ?? Number.POSITIVE_INFINITY);
  return (
    <Card isFlush>
      <div class="row records-status">
        {isLive && (
          <>
            <Button isSmall icon={isPaused ? Play : Pause} onClick={togglePause}>
              {isPaused ? "Resume" : "Pause"}
            </Button>
            {!wantsTail && <Badge>Paused{arrived > 0 && `: ${counted(arrived, "new record")}`}</Badge>}
            {wantsTail &&
              (view.isReconnecting ? <Badge tone="warning">Reconnecting</Badge> : <Badge tone="good">Live</Badge>)}
          </>
        )}
        <Range stream={stream} window={window} view={view} />
        {contents && <Pager stream={stream} contents={contents} order={order} isAtEnd={window.isAtEnd} />}
      </div>
      {error && hasLostRecords(error) ? (
        <Notice tone="bad" isAlert title="The stream was restored, and has lost records that this page has read">
          <p>The rows below may no longer exist.</p>
          <Button isSmall onClick={() => window.skipAhead()}>
            Show the current records
          </Button>
        </Notice>
      ) : (
        <Loaded query={{ data: contents, error }}>{() => null}</Loaded>
      )}
      <div
        ref={table}
        class="records-table"
        tabIndex={-1}
        onFocusIn={(event) => setRowFocused(event.target !== event.currentTarget)}
        onFocusOut={() => setRowFocused(false)}
      >
        {retained.length > 0 && (
          <RecordTable records={order === "oldest" ? retained : retained.toReversed()} open={open} />
        )}
      </div>
      {contents && retained.length === 0 && view.search !== "running" && <NoRecords stream={stream} window={window} />}
      {contents && (
        <Remarks
          texts={[
            skipped && skipped.start < logStart && "Some records were trimmed before the tail could read them.",
            skipped &&
              `The tail skipped ahead, and passed over ${formatRecords(skipped.end - skipped.start)} from offset ${skipped.start}.`,
            logStart > 0 && contents.start <= logStart && `The records before offset ${logStart} were trimmed.`,
            stream.closed &&
              contents.end >= stream.highWatermark &&
              `The stream is ${closedAs(toCloseReason(stream.closeReason))}: no record will follow.`,
          ]}
        />
      )}
    </Card>
  );
}

interface RangeProps extends RecordListProps {
  readonly view: WindowView;
}

/** The offsets that are shown or were searched, and the controls of a search. */
function Range({ stream, window, view: { search, contents } }: RangeProps): VNode {
  const { records = [], end = 0 } = contents ?? {};
  const start = Math.max(contents?.start ?? 0, Number(stream.logStart));
  const offsets = end > start ? `${start} to ${end - 1}` : undefined;
  const isRunning = search === "running";
  if (!window.isFiltered) {
    return <span class="muted">{offsets && `Offsets ${offsets}${isRunning ? ", loading more…" : ""}`}</span>;
  }
  const total = Math.max(Number(stream.highWatermark), end) - Number(stream.logStart);
  return (
    <>
      <span class="muted">
        {counted(records.length, "match", "matches")}
        {offsets && ` in offsets ${offsets} (${formatCount(end - start)} of ${formatRecords(total)})`}
        {search === "limited" &&
          `. A search stops after ${formatRecords(searchMaxRecords)} or ${formatBytes(searchMaxBytes)}.`}
      </span>
      {isRunning && <Meter share={(end - start) / Math.max(total, 1)} />}
      {contents && search !== "done" && (
        <Button isSmall onClick={() => (isRunning ? window.stopSearch() : window.continueSearch())}>
          {isRunning ? "Stop" : "Continue"}
        </Button>
      )}
    </>
  );
}

interface PagerProps {
  readonly stream: Stream;
  readonly contents: Contents;
  readonly order: string;
  readonly isAtEnd: boolean;
}

function Pager({ stream, contents: { start, end }, order, isAtEnd }: PagerProps): VNode {
  const link = (isOffered: boolean, href: string) => (isOffered ? { href } : { disabled: true });
  return (
    <nav class="row push" aria-label="Pages of records">
      <Button isSmall icon={ChevronLeft} {...link(start > stream.logStart, hrefAt({ before: start, order }))}>
        Older
      </Button>
      <Button isSmall {...link(!isAtEnd && end < stream.highWatermark, hrefAt({ offset: end, order }))}>
        Newer
        <ChevronRight size={14} />
      </Button>
    </nav>
  );
}

function NoRecords({ stream, window: { anchor, isAtEnd, isFiltered } }: RecordListProps): VNode {
  const { logStart, highWatermark, closed } = stream;
  const start = anchor.kind === "from" ? anchor.start : undefined;
  const bounds = `The stream has the offsets ${logStart} to ${highWatermark - 1n}.`;
  const next = isAtEnd && !closed ? "New records appear here as they arrive." : "";
  const empty = (title: string, text: string) => (
    <Empty icon={isFiltered ? SearchX : Inbox} title={title}>
      <p>{text}</p>
    </Empty>
  );
  if (logStart === highWatermark) return empty(logStart > 0n ? "All records were trimmed" : "No records", next);
  if (start?.case === "offset" && start.value >= highWatermark)
    return empty(`Offset ${start.value} is past the end`, bounds);
  if (isFiltered) return empty("No match in the searched range", next.replace("records", "matches"));
  return empty(
    start?.case === "appendTime" ? "No record was appended at or after this time" : "No records here",
    bounds,
  );
}

function Remarks({ texts }: { readonly texts: readonly (string | false | undefined)[] }): VNode | null {
  const text = texts.filter(Boolean).join(" ");
  return text === "" ? null : <p class="records-footer muted">{text}</p>;
}
