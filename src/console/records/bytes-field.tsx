/**
 * An input for any bytes. Bytes become text only if that text converts back to the same bytes, and hex otherwise. So a
 * field that the user leaves alone never changes.
 * @module
 */
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { counted } from "../../base/units.ts";
import { Button } from "../ui/button.tsx";
import { Choice, Field } from "../ui/field.tsx";
import { hexOf, isBinary, parseHex, utf8Of } from "./bytes.ts";

/** Browsers take seconds to lay out a megabyte in an input, so larger fields are opened only on request. */
const openMaxBytes = 64_000;
/** Each line slows an input down: a million of them block the page for half a minute. */
const editMaxLines = 10_000;

export type Draft =
  /** Inputs turn CRLF into LF. With `hasCrlf`, each LF stands for CRLF. */
  | { readonly form: "text"; readonly text: string; readonly hasCrlf?: boolean }
  | { readonly form: "hex"; readonly text: string }
  | { readonly form: "folded"; readonly bytes: Uint8Array };

/** @param options.hasLines The input has several lines. */
export function draftOf(bytes: Uint8Array, options: { readonly hasLines?: boolean } = {}): Draft {
  const isLarge = bytes.length > openMaxBytes || hasTooManyLines(bytes);
  return isLarge ? { form: "folded", bytes } : openDraft(bytes, options.hasLines === true);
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
        {label}: {counted(draft.bytes.length, "byte")}, unchanged
        {hasTooManyLines(draft.bytes) ? (
          <span class="muted">
            More than {counted(editMaxLines, "line")} can't be edited here. Download the value, edit it, and append it
            with the API.
          </span>
        ) : (
          <Button isSmall label={`Edit: ${label}`} onClick={() => onChange(openDraft(draft.bytes, hasLines))}>
            Edit
          </Button>
        )}
      </div>
    );
  }
  function convert(form: "text" | "hex"): void {
    const bytes = parse(draft);
    const converted = bytes && (form === "hex" ? { form, text: hexOf(bytes) } : textDraft(bytes, hasLines));
    if (converted === undefined) setRejected({ ...draft });
    else onChange(converted);
  }
  const isRejected = rejected?.form === "hex" && draft.form === "hex" && rejected.text === draft.text;
  const crlfHint = draft.form === "text" && draft.hasCrlf ? "Lines end with CRLF, as in the original." : undefined;
  return (
    <div class="record-input">
      <Field
        {...size}
        label={label}
        value={draft.text}
        placeholder={draft.form === "hex" ? "00 ff 1a" : ""}
        hint={isRejected ? "These bytes can be edited only as hex." : crlfHint}
        onChange={(text) => onChange({ ...draft, text })}
      />
      <Choice label={`Form: ${label}`} value={draft.form} options={{ text: "Text", hex: "Hex" }} onChange={convert} />
    </div>
  );
}

function hasTooManyLines(bytes: Uint8Array): boolean {
  let lines = 0;
  for (let at = bytes.indexOf(0x0a); at !== -1 && lines <= editMaxLines; at = bytes.indexOf(0x0a, at + 1)) lines++;
  return lines > editMaxLines;
}

function openDraft(bytes: Uint8Array, hasLines: boolean): Draft {
  return (isBinary(bytes) ? undefined : textDraft(bytes, hasLines)) ?? { form: "hex", text: hexOf(bytes) };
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
