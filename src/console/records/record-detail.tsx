import type { Timestamp } from "@bufbuild/protobuf/wkt";
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { CopyButton } from "../ui/button.tsx";
import { Facts } from "../ui/layout.tsx";
import { Time } from "../ui/values.tsx";
import { hexOf, isBinary, textOf, utf8Of } from "./bytes.ts";
import { Preview, visible } from "./preview.tsx";
import { exactTime, type StreamRecord } from "./record.ts";
import { ValueView, type ValueViewProps } from "./value-view.tsx";

/** A longer key or header value is folded. */
const inlineMaxBytes = 256;

export interface RecordDetailProps {
  /** The stream's name. */
  readonly stream: string;
  readonly record: StreamRecord;
}

/** All fields of a record. */
export function RecordDetail({ stream, record }: RecordDetailProps): VNode {
  const { key, headers, value, time } = record.fields;
  const fileName = `${stream}-${record.offset}`;
  return (
    <div key={fileName} class="stack">
      <Facts
        facts={{
          Appended: record.appendTime && <ExactTime at={record.appendTime} />,
          "Event time": time && <ExactTime at={time} />,
          Key: key ? <Bytes bytes={key} noun="key" fileName={`${fileName}-key`} /> : <i class="muted">none</i>,
        }}
      />
      {headers.length > 0 && (
        <table class="record-headers" aria-label="Headers">
          <thead>
            <tr>
              <th scope="col">Header</th>
              <th scope="col">Value</th>
            </tr>
          </thead>
          <tbody>
            {headers.map((header, at) => (
              <tr key={at}>
                <td class="mono">{visible(header.name)}</td>
                <td>
                  <Bytes bytes={header.value} noun={`value of header ${at + 1}`} fileName={`${fileName}-header`} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      <ValueView bytes={value} noun="value" fileName={fileName} />
    </div>
  );
}

function ExactTime({ at }: { readonly at: Timestamp }): VNode {
  return (
    <div class="record-time">
      <Time at={at} /> <span class="muted">{exactTime(at)}</span>
    </div>
  );
}

/** A key or the value of a header. */
function Bytes(props: ValueViewProps): VNode {
  const { bytes, noun } = props;
  const [isOpen, setOpen] = useState(false);
  if (bytes.length === 0) return <Preview bytes={bytes} />;
  if (bytes.length > inlineMaxBytes) {
    return (
      <details class="record-folded" onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          <Preview bytes={bytes} />
        </summary>
        {isOpen && <ValueView {...props} />}
      </details>
    );
  }
  const isHex = isBinary(bytes);
  const copied = isHex ? undefined : utf8Of(bytes);
  return (
    <div class="record-bytes">
      <span class={isHex ? "mono record-hex" : "mono"}>{isHex ? hexOf(bytes) : visible(textOf(bytes))}</span>
      <CopyButton label={`Copy the ${noun}${copied === undefined ? " as hex" : ""}`} text={copied ?? hexOf(bytes)} />
    </div>
  );
}
