import { Download, Plus } from "lucide-preact";
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { errorMessageOf } from "../../base/thrown.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { useMay } from "../core/caller.ts";
import { route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { Notice } from "../ui/notice.tsx";
import { AppendDialog } from "./append-dialog.tsx";
import { DownloadDialog } from "./download-dialog.tsx";
import { matcherOf } from "./filter.ts";
import type { StreamRecord } from "./record.ts";
import { RecordList } from "./record-list.tsx";
import { RecordPanel } from "./record-panel.tsx";
import { RecordWindow } from "./record-window.ts";
import { FilterControls, PositionControls } from "./toolbar.tsx";
import { anchorOf, filterOf } from "./view-params.ts";

type OpenDialog = { readonly kind: "append"; readonly original?: StreamRecord } | { readonly kind: "download" };

/** The records of a stream. `view-params.ts` lists the parameters of the URL. */
export function StreamRecords({ stream }: { readonly stream: Stream }): VNode {
  const { params } = useStore(route);
  const may = useMay();
  const [dialog, setDialog] = useState<OpenDialog>();
  const filter = filterOf(params);
  const window = useMemo(() => {
    try {
      return new RecordWindow(stream, anchorOf(params), matcherOf(filter));
    } catch (error) {
      return errorMessageOf(error);
    }
  }, [stream.id, ...["offset", "time", "before"].map((name) => params.get(name)), ...Object.values(filter)]);
  const contents = typeof window === "string" ? undefined : window.state.value.contents;
  const open = params.get("record");
  const canAppend = may("contribute", stream.name) && !stream.closed && !stream.name.startsWith("_");
  const close = () => setDialog(undefined);
  return (
    <div class="stack">
      <div class="row">
        <PositionControls />
        <div class="row push">
          <Button icon={Download} onClick={() => setDialog({ kind: "download" })}>
            Download
          </Button>
          {canAppend && (
            <Button kind="primary" icon={Plus} onClick={() => setDialog({ kind: "append" })}>
              Append
            </Button>
          )}
        </div>
      </div>
      <FilterControls />
      <div class="records-split">
        {typeof window === "string" ? (
          <Notice tone="bad" isAlert title={window} />
        ) : (
          <RecordList stream={stream} window={window} />
        )}
        {open && (
          <RecordPanel
            stream={stream}
            offset={open}
            known={contents?.records.find(({ offset }) => String(offset) === open)}
            onSendAgain={canAppend ? (original) => setDialog({ kind: "append", original }) : undefined}
          />
        )}
      </div>
      {dialog?.kind === "append" && <AppendDialog stream={stream} original={dialog.original} onClose={close} />}
      {dialog?.kind === "download" && (
        <DownloadDialog
          stream={stream}
          matches={matcherOf(filter)}
          from={typeof window === "string" || window.isAtEnd ? undefined : contents?.start}
          onClose={close}
        />
      )}
    </div>
  );
}
