/**
 * A value as JSON, text or hex. A large value is shown in parts, so that the page never lays out more than one.
 * @module
 */
import { ChevronLeft, ChevronRight, Download } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { findJsonSyntaxError } from "../../base/json-syntax.ts";
import { counted, formatCount } from "../../base/units.ts";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button, CopyButton } from "../ui/button.tsx";
import { Choice } from "../ui/field.tsx";
import { hexOf, isBinary, textOf, utf8Of, wholeCharacters } from "./bytes.ts";
import { layOutJson } from "./json-layout.ts";
import { visible } from "./preview.tsx";
import { saveFile } from "./save-file.ts";

const forms = { json: "JSON", text: "Text", hex: "Hex" };
type Form = keyof typeof forms;

/** In bytes, or for JSON in characters. */
const partLength = 16_384;

export interface ValueViewProps {
  readonly bytes: Uint8Array;
  /** Completes "Copy the …". */
  readonly noun: string;
  /** Without an extension. */
  readonly fileName: string;
}

/** The parameter `as` of the URL overrides the form that suits the bytes. */
export function ValueView({ bytes, noun, fileName }: ValueViewProps): VNode {
  const text = useMemo(() => utf8Of(bytes), [bytes]);
  const fault = useMemo(() => jsonFault(text), [text]);
  const suitable = fault === undefined ? "json" : isBinary(bytes) ? "hex" : "text";
  const param = useStore(route).params.get("as");
  const asked = param === "json" || param === "text" || param === "hex" ? param : suitable;
  const form = asked === "json" && fault !== undefined ? "text" : asked;
  const copied = form === "hex" ? undefined : text;
  const extension = fault === undefined ? "json" : text === undefined || suitable === "hex" ? "bin" : "txt";
  return (
    <div class="record-value">
      <div class="row">
        <Choice
          label={`Show the ${noun} as`}
          value={asked}
          options={forms}
          onChange={(as) => navigate(hrefWith({ as: as === suitable ? undefined : as }), { replace: true })}
        />
        <span class="muted push">{counted(bytes.length, "byte")}</span>
        <CopyButton
          label={`Copy the ${noun}${copied === undefined ? " as hex" : ""}`}
          text={() => copied ?? hexOf(bytes)}
        />
        <Button
          kind="quiet"
          isSmall
          icon={Download}
          label={`Download the ${noun}`}
          onClick={() => saveFile(`${fileName}.${extension}`, [bytes.slice()])}
        />
      </div>
      {form !== asked && <p class="muted">Shown as text, because it {fault}.</p>}
      <Parts key={form} form={form} bytes={bytes} json={text ?? ""} noun={noun} />
    </div>
  );
}

/** Completes "It …". Undefined for valid JSON. */
export function jsonFault(text: string | undefined): string | undefined {
  if (text === undefined) return "is not JSON: some bytes are not UTF-8";
  const error = findJsonSyntaxError(text);
  return error && `is not JSON: it lacks ${error.expected} at line ${error.line}, column ${error.column}`;
}

interface PartsProps {
  readonly form: Form;
  readonly bytes: Uint8Array;
  readonly json: string;
  readonly noun: string;
}

function Parts({ form, bytes, json, noun }: PartsProps): VNode {
  const [part, setPart] = useState(0);
  const parts = Math.ceil((form === "json" ? json : bytes).length / partLength);
  // The same node for the same part spares Preact the comparison of thousands of children.
  const content = useMemo(() => {
    const [start, end] = [part * partLength, (part + 1) * partLength];
    if (form === "json") return <code>{jsonPart(json, start, end)}</code>;
    if (form === "hex") return <code class="record-dump">{hexDump(bytes, start, end)}</code>;
    return <code>{visible(textOf(wholeCharacters(bytes, start, end)), { hasLines: true })}</code>;
  }, [bytes, part]);
  const step = (by: number) => () => setPart((part + by + parts) % parts);
  return (
    <>
      {parts > 1 && (
        <div class="row end">
          <Button isSmall icon={ChevronLeft} label="Previous part" onClick={step(-1)} />
          <select aria-label="Part" value={part} onChange={(event) => setPart(Number(event.currentTarget.value))}>
            {Array.from({ length: parts }, (_, at) => (
              <option key={at} value={at}>
                Part {at + 1} of {formatCount(parts)}
              </option>
            ))}
          </select>
          <Button isSmall icon={ChevronRight} label="Next part" onClick={step(1)} />
        </div>
      )}
      <section key={part} class="record-content" aria-label={`Content of the ${noun}`}>
        {parts === 0 ? <i class="muted">empty</i> : content}
      </section>
    </>
  );
}

function jsonPart(json: string, start: number, end: number): ComponentChildren {
  const afterPair = (at: number) => ((json.codePointAt(at - 1) ?? 0) > 0xffff ? at + 1 : at);
  return layOutJson(json, afterPair(start), afterPair(end)).map(({ kind, text }, at) =>
    kind === "plain" ? (
      text
    ) : (
      <span key={at} class={`record-${kind}`}>
        {visible(text)}
      </span>
    ),
  );
}

function hexDump(bytes: Uint8Array, start: number, end: number): string {
  const lineBytes = matchMedia("(max-width: 600px)").matches ? 8 : 16;
  const lines: string[] = [];
  for (let at = start; at < Math.min(end, bytes.length); at += lineBytes) {
    const line = bytes.subarray(at, at + lineBytes);
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(5, "0")}  ${hexOf(line).padEnd(3 * lineBytes)} ${ascii}`);
  }
  return lines.join("\n");
}
