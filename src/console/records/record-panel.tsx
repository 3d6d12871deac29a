import { Repeat2, X } from "lucide-preact";
import type { VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { atOffset } from "../../client/read/reader.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { useQuery } from "../core/query.ts";
import { hrefWith, navigate } from "../core/route.ts";
import { Button } from "../ui/button.tsx";
import { Card } from "../ui/layout.tsx";
import { Loaded, Notice } from "../ui/notice.tsx";
import { parseOffset } from "./position.ts";
import { readBounds, readPage } from "./read-page.ts";
import type { StreamRecord } from "./record.ts";
import { RecordDetail } from "./record-detail.tsx";

export interface RecordPanelProps {
  readonly stream: Stream;
  /** As in the URL. */
  readonly offset: string;
  /** The record, if the table has it. */
  readonly known: StreamRecord | undefined;
  /** Undefined if the caller can't append. */
  readonly onSendAgain: ((record: StreamRecord) => void) | undefined;
}

/** The open record, beside the table. */
export function RecordPanel({ stream, offset, known, onSendAgain }: RecordPanelProps): VNode {
  const element = useRef<HTMLDivElement>(null);
  const at = parseOffset(offset);
  const isTrimmed = at !== undefined && at < stream.logStart;
  const query = useQuery(
    async (call, previous: readonly StreamRecord[] | undefined) => {
      if (previous?.length) return previous;
      if (known !== undefined) return [known];
      if (at === undefined || isTrimmed) return [];
      if (at >= (await readBounds(stream, call)).highWatermark) return [];
      return (await readPage(stream, { start: atOffset(at), maxRecords: 1 }, call)).records;
    },
    [offset],
  );
  const record = query.data?.[0];
  const closed = hrefWith({ record: "", as: "" });
  useLayoutEffect(() => {
    element.current?.focus();
    const closeOnEscape = (event: KeyboardEvent) => {
      if (event.key === "Escape" && !document.querySelector("dialog[open]")) navigate(hrefWith({ record: "", as: "" }));
    };
    addEventListener("keydown", closeOnEscape);
    return () => removeEventListener("keydown", closeOnEscape);
  }, [offset]);
  const actions = (
    <>
      {record && onSendAgain && (
        <Button isSmall icon={Repeat2} onClick={() => onSendAgain(record)}>
          Send again
        </Button>
      )}
      <Button kind="quiet" isSmall icon={X} label="Close the record" href={closed} />
    </>
  );
  return (
    <div ref={element} class="records-panel" tabIndex={-1}>
      <Card title={`Record ${offset}`} actions={actions}>
        <Loaded query={query}>
          {() =>
            record ? (
              <RecordDetail stream={stream.name} record={record} />
            ) : (
              <Notice
                tone="info"
                title={isTrimmed ? `Record ${offset} was trimmed` : "The stream has no record with this offset"}
              />
            )
          }
        </Loaded>
      </Card>
    </div>
  );
}
