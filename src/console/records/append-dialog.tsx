import { create, equals } from "@bufbuild/protobuf";
import { Plus, Trash2 } from "lucide-preact";
import type { VNode } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";
import { isJsonType } from "../../model/content-type.ts";
import { newThrowawayId } from "../../model/throwaway-id.ts";
import { HeaderSchema, type Record, RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { RequestOptions } from "../core/query.ts";
import { Button } from "../ui/button.tsx";
import { FormDialog } from "../ui/dialog.tsx";
import { Checkbox, Field } from "../ui/field.tsx";
import { Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { appendRecord, isReserved, withoutReservedHeaders } from "./append-record.ts";
import { textOf, utf8Of } from "./bytes.ts";
import { BytesField, bytesOf, type Draft, draftOf, LoadFile } from "./bytes-field.tsx";
import { visible } from "./preview.tsx";
import { exactTime, type StreamRecord } from "./record.ts";
import { jsonFault } from "./value-view.tsx";

export interface AppendDialogProps {
  readonly stream: Stream;
  /** The record to send again. */
  readonly original: StreamRecord | undefined;
  readonly onClose: () => void;
}

interface HeaderDraft {
  readonly name: string;
  readonly value: Draft;
}

const noBytes = new Uint8Array();

export function AppendDialog({ stream, original, onClose }: AppendDialogProps): VNode {
  const base = useMemo(() => (original ? withoutReservedHeaders(original.fields) : create(RecordSchema)), []);
  const [key, setKey] = useState(() => draftOf(base.key ?? noBytes));
  const [hasEmptyKey, setEmptyKey] = useState(base.key?.length === 0);
  const [value, setValue] = useState(() => draftOf(base.value, { hasLines: true }));
  const [headers, setHeaders] = useState(() =>
    base.headers.map(({ name, value }) => ({ name, value: draftOf(value) })),
  );
  const [keepsTime, setKeepsTime] = useState(true);
  const [usesFence, setUsesFence] = useState(false);
  /** A second try of the same record has the same producer, because the first try may have stored it. */
  const lastTry = useRef<{ readonly record: Record; readonly producerId: Uint8Array }>(undefined);
  const isJson = isJsonType(stream.settings?.contentType ?? "");
  const isFenced = stream.fence.length > 0;
  const reserved = original?.fields.headers.filter(isReserved).map(({ name }) => name) ?? [];

  async function append({ signal }: RequestOptions): Promise<void> {
    const keyBytes = bytesOf(key, "The key");
    const record: Record = {
      ...base,
      key: keyBytes.length > 0 || hasEmptyKey ? keyBytes : undefined,
      headers: headers.map(toHeader),
      value: bytesOf(value, "The value"),
      time: keepsTime ? base.time : undefined,
    };
    const fault = isJson ? jsonFault(utf8Of(record.value)) : undefined;
    if (fault !== undefined) throw new Error(`The stream accepts only JSON, and the value ${fault}.`);
    if (isFenced && !usesFence) throw new Error("The stream is fenced. Tick the box to append with its token.");
    if (lastTry.current === undefined || !equals(RecordSchema, lastTry.current.record, record))
      lastTry.current = { record, producerId: newThrowawayId() };
    const { producerId } = lastTry.current;
    const { startOffset } = await appendRecord(stream, record, { signal, producerId, fence: stream.fence });
    toast(startOffset === undefined ? "Appended the record." : `Appended the record at offset ${startOffset}.`);
  }

  return (
    <FormDialog
      title={original ? `Send record ${original.offset} again` : "Append a record"}
      submit="Append the record"
      isWide
      onSubmit={append}
      onClose={onClose}
    >
      <BytesField label={isJson ? "Value (JSON)" : "Value"} rows={9} draft={value} onChange={setValue} />
      <LoadFile label="Load the value from a file" onChange={setValue} />
      <BytesField label="Key" draft={key} onChange={setKey} />
      {key.form !== "folded" && key.text === "" && (
        <Checkbox checked={hasEmptyKey} onChange={setEmptyKey}>
          Send an empty key instead of none
        </Checkbox>
      )}
      <HeaderFields headers={headers} onChange={setHeaders} />
      {base.time && (
        <Checkbox checked={keepsTime} onChange={setKeepsTime}>
          Keep the event time, {exactTime(base.time)}
        </Checkbox>
      )}
      {reserved.length > 0 && (
        <Notice tone="info" title="Reserved headers are left out">
          {visible(reserved.join(", "))}
        </Notice>
      )}
      {isFenced && (
        <Notice tone="warning" title="A writer has fenced this stream, and may expect to be the only one">
          <Checkbox checked={usesFence} onChange={setUsesFence}>
            Append with its token, <code>{visible(textOf(stream.fence))}</code>
          </Checkbox>
        </Notice>
      )}
    </FormDialog>
  );
}

function toHeader({ name, value }: HeaderDraft, at: number): Record["headers"][number] {
  if (name === "") throw new Error(`Header ${at + 1} has no name. Give it one, or remove the header.`);
  if (isReserved({ name })) throw new Error(`Header names that start with "tailrace-" are reserved. Rename "${name}".`);
  return create(HeaderSchema, { name, value: bytesOf(value, `The value of header ${at + 1}`) });
}

interface HeaderFieldsProps {
  readonly headers: readonly HeaderDraft[];
  readonly onChange: (headers: HeaderDraft[]) => void;
}

function HeaderFields({ headers, onChange }: HeaderFieldsProps): VNode {
  const last = useRef<HTMLDivElement>(null);
  function remove(at: number): void {
    last.current?.querySelector("button")?.focus();
    onChange(headers.toSpliced(at, 1));
  }
  return (
    <>
      {headers.map((header, at) => (
        <div key={at} class="row record-header-inputs">
          <Field
            label={`Name of header ${at + 1}`}
            value={header.name}
            onChange={(name) => onChange(headers.with(at, { ...header, name }))}
          />
          <BytesField
            label={`Value of header ${at + 1}`}
            draft={header.value}
            onChange={(value) => onChange(headers.with(at, { ...header, value }))}
          />
          <Button kind="quiet" icon={Trash2} label={`Remove header ${at + 1}`} onClick={() => remove(at)} />
        </div>
      ))}
      <div key="add" ref={last}>
        <Button isSmall icon={Plus} onClick={() => onChange([...headers, { name: "", value: draftOf(noBytes) }])}>
          Add a header
        </Button>
      </div>
    </>
  );
}
