import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { formatBytes, formatRecords } from "../../base/units.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { RequestOptions } from "../core/query.ts";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox, Choice, Field } from "../ui/field.tsx";
import { toast } from "../ui/toast.tsx";
import { Meter } from "../ui/values.tsx";
import { type DownloadOptions, download, downloadMaxBytes, type Progress } from "./download.ts";
import type { Matcher } from "./filter.ts";
import { parsePosition, positionHint } from "./position.ts";
import { offsetOf, readBounds } from "./read-page.ts";
import { saveFile } from "./save-file.ts";

export interface DownloadDialogProps {
  readonly stream: Stream;
  /** The offset that is proposed. Default: the oldest record. */
  readonly from: number | undefined;
  readonly matches: Matcher | undefined;
  readonly onClose: () => void;
}

export function DownloadDialog({ stream, matches, onClose, ...proposed }: DownloadDialogProps): VNode {
  const [from, setFrom] = useState(String(proposed.from ?? ""));
  const [until, setUntil] = useState("");
  const [format, setFormat] = useState<DownloadOptions["format"]>("records");
  const [isFiltered, setFiltered] = useState(true);
  const [progress, setProgress] = useState<Progress & { readonly share: number }>();

  async function save(call: RequestOptions): Promise<void> {
    const [first, last] = [parsePosition(from.trim() || "earliest"), parsePosition(until.trim() || "latest")];
    const bounds = await readBounds(stream, call);
    const start = await offsetOf(stream, first, bounds, call);
    const end = await offsetOf(stream, last, bounds, call);
    if (start >= end) throw new Error("The stream has no records in this range.");
    const { parts, next, records } = await download(stream, {
      start,
      end,
      format,
      matches: isFiltered ? matches : undefined,
      signal: call.signal,
      onProgress: (now) => setProgress({ ...now, share: (now.next - start) / (end - start) }),
    }).finally(() => setProgress(undefined));
    saveFile(`${stream.name}-${start}-${next - 1}.${format === "records" ? "ndjson" : "txt"}`, parts);
    if (next >= end) return toast(`Downloaded ${formatRecords(records)}.`);
    setFrom(String(next));
    const limit = formatBytes(downloadMaxBytes);
    throw new Error(
      `The file ends before offset ${next}, at the limit of ${limit}. Download again to get the next file.`,
    );
  }

  return (
    <FormDialog
      title="Download records"
      submit="Download the records"
      reportsProgress
      onSubmit={save}
      onClose={onClose}
    >
      <div class="columns">
        <Field label="From" placeholder="The oldest record" value={from} onChange={setFrom} />
        <Field label="Until, not including" placeholder="The end of the stream" value={until} onChange={setUntil} />
      </div>
      <p class="muted">
        Give {positionHint}. A file ends at {formatBytes(downloadMaxBytes)}.
      </p>
      <Choice
        label="Format"
        value={format}
        options={{ records: "Whole records", values: "Values only" }}
        onChange={setFormat}
      />
      <p class="muted">
        {format === "records" ? "NDJSON with all fields, as from " : "One value on each line, as input for "}
        <code>{format === "records" ? "tailrace read --json" : "tailrace append"}</code>.
      </p>
      {matches && (
        <Checkbox checked={isFiltered} onChange={setFiltered}>
          Only the records that match the filter
        </Checkbox>
      )}
      {progress && (
        <div>
          <Meter share={progress.share} />
          {formatRecords(progress.records)}, {formatBytes(progress.bytes)}
        </div>
      )}
    </FormDialog>
  );
}
