/**
 * Reads a range of records into the lines of a file.
 * @module
 */
import { base64Encode } from "@bufbuild/protobuf/wire";
import { joinBytes } from "../../base/bytes.ts";
import { atOffset, readParts } from "../../client/read/reader.ts";
import { api } from "../core/api.ts";
import { utf8Of } from "./bytes.ts";
import type { Matcher } from "./filter.ts";
import type { StreamName } from "./read-page.ts";
import { exactTime, recordsIn, type StreamRecord } from "./record.ts";

/** The browser holds the whole file before it saves it. */
export const downloadMaxBytes = 250_000_000;

const lineFeed = 0x0a;
const lineEnd = Uint8Array.of(lineFeed);

export interface DownloadOptions {
  readonly start: number;
  readonly end: number;
  /** `records` is the format of `tailrace read --json`. `values` is the input of `tailrace append`. */
  readonly format: "records" | "values";
  readonly matches: Matcher | undefined;
  readonly signal: AbortSignal;
  readonly onProgress: (progress: Progress) => void;
}

export interface Progress {
  /** The offset after the last record that was read. */
  readonly next: number;
  readonly records: number;
  readonly bytes: number;
}

/** Ends early when the file has reached `downloadMaxBytes`. */
export async function download(stream: StreamName, options: DownloadOptions): Promise<Progress & { parts: Blob[] }> {
  const { start, end, format, matches, signal, onProgress } = options;
  const request = { stream: stream.name, streamId: stream.id, start: atOffset(start), maxRecords: end - start };
  const parts: Blob[] = [];
  let progress: Progress = { next: start, records: 0, bytes: 0 };
  for await (const { batches, nextOffset } of readParts(api, { ...request, isPatient: true, signal })) {
    const records = recordsIn(batches).filter((record) => matches?.(record.fields) ?? true);
    const part = new Blob([
      format === "records" ? records.map(jsonLine).join("") : joinBytes(records.flatMap(valueLine)),
    ]);
    parts.push(part);
    progress = { next: nextOffset, records: progress.records + records.length, bytes: progress.bytes + part.size };
    onProgress(progress);
    if (progress.bytes >= downloadMaxBytes) break;
  }
  signal.throwIfAborted();
  return { ...progress, parts };
}

/** `wire/record-json.ts` describes the members. Its code needs `Buffer`, which browsers lack. */
function jsonLine({ offset, appendTime, fields: { key, value, headers, time } }: StreamRecord): string {
  const appended = appendTime && exactTime(appendTime);
  const line = {
    offset,
    time: time ? exactTime(time) : appended,
    appendTime: time && appended,
    ...(key && member("key", key)),
    ...member("value", value),
    headers:
      headers.length === 0 ? undefined : headers.map((one) => ({ name: one.name, ...member("value", one.value) })),
  };
  return `${JSON.stringify(line)}\n`;
}

function member(name: string, bytes: Uint8Array): Record<string, string> {
  const text = utf8Of(bytes);
  return text === undefined ? { [`${name}Base64`]: base64Encode(bytes) } : { [name]: text };
}

function valueLine({ offset, fields: { value } }: StreamRecord): Uint8Array[] {
  if (!value.includes(lineFeed)) return [value, lineEnd];
  throw new Error(`Cannot write one value on each line: record ${offset} has a line break. Download whole records.`);
}
