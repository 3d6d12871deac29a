/**
 * Reads and writes PEM. The reader accepts text around the blocks, CRLF, and lines of any length.
 * @module
 */
import { barePem } from "../base/credential-text.ts";

export interface PemBlock {
  /** Such as `CERTIFICATE`. */
  readonly label: string;
  /** Undefined if the block is truncated, or is not pure base64. */
  readonly bytes: Uint8Array<ArrayBuffer> | undefined;
}

export function pemBlocks(pem: string): readonly PemBlock[] {
  const text = barePem(pem);
  const lines = [...text.matchAll(/-----(BEGIN|END) ([A-Z0-9 ]+)-----/g)];
  return lines.flatMap((line, at) => {
    const [begin, kind, label = ""] = line;
    if (kind !== "BEGIN") return [];
    const end = lines[at + 1];
    const isWhole = end?.[1] === "END" && end[2] === label;
    return [{ label, bytes: isWhole ? fromBase64(text.slice(line.index + begin.length, end.index)) : undefined }];
  });
}

export function toPem(label: string, bytes: ArrayBuffer): string {
  const base64 = btoa(String.fromCharCode(...new Uint8Array(bytes)));
  const lines = base64.match(/.{1,64}/g) ?? [];
  return [`-----BEGIN ${label}-----`, ...lines, `-----END ${label}-----`, ""].join("\n");
}

function fromBase64(text: string): Uint8Array<ArrayBuffer> | undefined {
  try {
    return Uint8Array.from(atob(text.replace(/\s+/g, "")), (character) => character.charCodeAt(0));
  } catch {
    return undefined;
  }
}
