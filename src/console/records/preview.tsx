import type { ComponentChildren, VNode } from "preact";
import { None } from "../ui/values.tsx";
import { hexOf, invalidByteBase, isBinary, textOf, wholeCharacters } from "./bytes.ts";
import "./records.css";

const previewMaxBytes = 240;

/** The first bytes on one line, as text or as hex. It is cut off at the width of its parent. */
export function Preview({ bytes }: { readonly bytes: Uint8Array | undefined }): VNode {
  if (bytes === undefined) return <None />;
  if (bytes.length === 0) return <i class="muted">empty</i>;
  const first = wholeCharacters(bytes, 0, previewMaxBytes);
  return (
    <span class="record-preview mono">
      {isBinary(first) ? <span class="record-hex">{hexOf(first)}</span> : visible(textOf(first))}
      {first.length < bytes.length && "…"}
    </span>
  );
}

/** Runs of characters that have no glyph or that reorder text. The joiner inside an emoji is not one of them. */
const invisible = /((?:(?!(?<=[\p{ExtPict}\p{EMod}]\ufe0f?)\u200d\p{ExtPict})[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}])+)/u;

/**
 * Text in which invisible characters and invalid bytes are marked escapes.
 * @param text From `textOf`.
 * @param options.hasLines Line feeds and tabs stay as they are.
 */
export function visible(text: string, options: { readonly hasLines?: boolean } = {}): ComponentChildren[] {
  const pieces = options.hasLines ? text.split(/([\n\t]+)/) : [text];
  return pieces.flatMap((piece, at) => (at % 2 === 1 ? piece : piece.split(invisible).map(marked)));
}

function marked(piece: string, at: number): ComponentChildren {
  return at % 2 === 0 ? piece : <span class="record-escape">{Array.from(piece, escapeOf).join("")}</span>;
}

const shortEscapes: Readonly<Record<string, string>> = { "\0": "\\0", "\t": "\\t", "\n": "\\n", "\r": "\\r" };

function escapeOf(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  if (/\p{Cs}/u.test(character)) return `\\x${(code - invalidByteBase).toString(16)}`;
  return shortEscapes[character] ?? `\\u{${code.toString(16)}}`;
}
