/**
 * An input for any bytes. Bytes become text only if that text converts back to the same bytes, and hex otherwise. So a
 * field that the user leaves alone never changes.
 * @module
 */
import { Upload } from "lucide-preact";
import type { VNode } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";
import { counted, formatBytes } from "../../base/units.ts";
import { useAction } from "../core/action.ts";
import { Button } from "../ui/button.tsx";
import { Choice, Field } from "../ui/field.tsx";
import { ErrorNotice } from "../ui/notice.tsx";
import { hexOf, isBinary, parseHex, utf8Of } from "./bytes.ts";

/** Browsers take seconds to lay out a megabyte in an input, so larger fields are opened only on request. */
const openMaxBytes = 64_000;
/** Each line slows an input down: a million of them block the page for half a minute. */
const editMaxLines = 10_000;
/** An input takes seconds to wrap a megabyte in one line. Hex is always one line. */
const lineMaxBytes = 128_000;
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
  return (bytes.length <= openMaxBytes ? openDraft(bytes, hasLines) : undefined) ?? { form: "folded", bytes, origin };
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
  const folded = draft.form === "folded" ? draft.bytes : undefined;
  const opened = useMemo(() => folded && openDraft(folded, hasLines), [folded]);
  if (draft.form === "folded") {
    return (
      <div class="row record-input">
        {label}: {counted(draft.bytes.length, "byte")}, {draft.origin}
        {opened === undefined ? (
          <span class="muted">
            More than {counted(editMaxLines, "line")}, or {formatBytes(lineMaxBytes)} in one line, can't be edited here.
            {hasLines && " Download the value, edit it, and load the file."}
          </span>
        ) : (
          <Button isSmall label={`Edit: ${label}`} onClick={() => onChange(opened)}>
            Edit
          </Button>
        )}
      </div>
    );
  }
  function convert(form: "text" | "hex"): void {
    const bytes = parse(draft);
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

/** Undefined if an input would block the page. */
function openDraft(bytes: Uint8Array, hasLines: boolean): Draft | undefined {
  return (isBinary(bytes) ? undefined : textDraft(bytes, hasLines)) ?? hexDraft(bytes);
}

function hexDraft(bytes: Uint8Array): Draft | undefined {
  return bytes.length > lineMaxBytes ? undefined : { form: "hex", text: hexOf(bytes) };
}

/** Undefined if an input would change the text, or block the page. */
function textDraft(bytes: Uint8Array, hasLines: boolean): Draft | undefined {
  const text = utf8Of(bytes);
  if (text === undefined || blocksInput(bytes)) return undefined;
  if (!(hasLines ? /\r/ : /[\r\n]/).test(text)) return { form: "text", text };
  if (!hasLines || /\r(?!\n)|(?<!\r)\n/.test(text)) return undefined;
  return { form: "text", text: text.replaceAll("\r\n", "\n"), hasCrlf: true };
}

function blocksInput(bytes: Uint8Array): boolean {
  for (let start = 0, lines = 0; start < bytes.length; lines++) {
    const next = bytes.indexOf(0x0a, start) + 1 || bytes.length;
    if (lines === editMaxLines || next - start > lineMaxBytes) return true;
    start = next;
  }
  return false;
}

function parse(draft: Draft): Uint8Array | undefined {
  if (draft.form === "folded") return draft.bytes;
  if (draft.form === "hex") return parseHex(draft.text);
  return new TextEncoder().encode(draft.hasCrlf ? draft.text.replaceAll("\n", "\r\n") : draft.text);
}
