/**
 * An input for any bytes. Bytes become text only if that text converts back to the same bytes, and hex otherwise. So a
 * field that the user leaves alone never changes.
 * @module
 */
import { Upload } from "lucide-preact";
import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";
import { counted, formatBytes } from "../../base/units.ts";
import { useAction } from "../core/action.ts";
import { Button } from "../ui/button.tsx";
import { Choice, Field } from "../ui/field.tsx";
import { ErrorNotice } from "../ui/notice.tsx";
import { hexOf, isBinary, parseHex, utf8Of } from "./bytes.ts";

/** An input takes many seconds to lay out a megabyte of hex or of mixed scripts. */
const editMaxBytes = 64_000;
const fileMaxBytes = 64_000_000;

export type Draft =
  /** Inputs turn CRLF into LF. With `hasCrlf`, each LF stands for CRLF. */
  | { readonly form: "text"; readonly text: string; readonly hasCrlf?: boolean }
  | { readonly form: "hex"; readonly text: string }
  | { readonly form: "folded"; readonly bytes: Uint8Array; readonly origin: string };

export interface DraftOptions {
  /** The input has several lines. */
  readonly hasLines?: boolean;
  /** Describes bytes that are too many to show. */
  readonly origin?: string;
}

export function draftOf(bytes: Uint8Array, { hasLines = false, origin = "unchanged" }: DraftOptions = {}): Draft {
  if (bytes.length > editMaxBytes) return { form: "folded", bytes, origin };
  return (isBinary(bytes) ? undefined : textDraft(bytes, hasLines)) ?? hexDraft(bytes);
}

/** @throws {Error} The hex is invalid. */
export function bytesOf(draft: Draft, label: string): Uint8Array {
  const bytes = parse(draft);
  if (bytes === undefined) throw new Error(`${label} is not hex. Give two digits for each byte, such as 00 ff 1a.`);
  return bytes;
}

export interface BytesFieldProps {
  readonly label: string;
  readonly draft: Draft;
  readonly onChange: (draft: Draft) => void;
  readonly rows?: number;
}

export function BytesField({ label, draft, onChange, ...size }: BytesFieldProps): VNode {
  const [rejected, setRejected] = useState<Draft>();
  const hasLines = size.rows !== undefined;
  if (draft.form === "folded") {
    return (
      <div class="row record-input">
        {label}: {counted(draft.bytes.length, "byte")}, {draft.origin}
        <span class="muted">
          More than {formatBytes(editMaxBytes)} can't be edited here.
          {hasLines && " Download the value, edit it, and load the file."}
        </span>
      </div>
    );
  }
  function convert(form: "text" | "hex"): void {
    const bytes = parse(draft);
    if (bytes !== undefined && bytes.length > editMaxBytes) {
      onChange({ form: "folded", bytes, origin: "as typed" });
      return;
    }
    const converted = bytes && (form === "hex" ? hexDraft(bytes) : textDraft(bytes, hasLines));
    if (converted === undefined) setRejected({ ...draft });
    else onChange(converted);
  }
  const isRejected = rejected?.form === draft.form && rejected.text === draft.text;
  const crlfHint = draft.form === "text" && draft.hasCrlf ? "Lines end with CRLF, as in the original." : undefined;
  return (
    <div class="record-input">
      <Field
        {...size}
        label={label}
        value={draft.text}
        placeholder={draft.form === "hex" ? "00 ff 1a" : ""}
        hint={isRejected ? `These bytes can be edited only as ${draft.form}.` : crlfHint}
        onChange={(text) => onChange({ ...draft, text })}
      />
      <Choice label={`Form: ${label}`} value={draft.form} options={{ text: "Text", hex: "Hex" }} onChange={convert} />
    </div>
  );
}

/** A button that gives the bytes of a file as the draft of an input with several lines. */
export function LoadFile({ label, onChange }: Pick<BytesFieldProps, "label" | "onChange">): VNode {
  const input = useRef<HTMLInputElement>(null);
  const action = useAction();
  async function load(): Promise<void> {
    const file = input.current?.files?.[0];
    if (input.current === null || file === undefined) return;
    // The user may change the file and choose it again.
    input.current.value = "";
    if (file.size > fileMaxBytes) throw new Error(`Cannot load ${file.name}: it exceeds ${formatBytes(fileMaxBytes)}.`);
    onChange(draftOf(new Uint8Array(await file.arrayBuffer()), { hasLines: true, origin: `from ${file.name}` }));
  }
  return (
    <>
      <div>
        <input ref={input} type="file" hidden onChange={() => action.run(load)} />
        <Button isSmall icon={Upload} onClick={() => input.current?.click()}>
          {label}
        </Button>
      </div>
      <ErrorNotice error={action.error} />
    </>
  );
}

function hexDraft(bytes: Uint8Array): Draft {
  return { form: "hex", text: hexOf(bytes) };
}

/** Undefined if an input would change the text. */
function textDraft(bytes: Uint8Array, hasLines: boolean): Draft | undefined {
  const text = utf8Of(bytes);
  if (text === undefined) return undefined;
  if (!(hasLines ? /\r/ : /[\r\n]/).test(text)) return { form: "text", text };
  if (!hasLines || /\r(?!\n)|(?<!\r)\n/.test(text)) return undefined;
  return { form: "text", text: text.replaceAll("\r\n", "\n"), hasCrlf: true };
}

function parse(draft: Draft): Uint8Array | undefined {
  if (draft.form === "folded") return draft.bytes;
  if (draft.form === "hex") return parseHex(draft.text);
  return new TextEncoder().encode(draft.hasCrlf ? draft.text.replaceAll("\n", "\r\n") : draft.text);
}
