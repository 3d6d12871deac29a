/**
 * Finds a group's dead letters. Their stream may be shared with other groups and streams, and only headers tell them
 * apart.
 * @module
 */

import { whenAnswered } from "../../client/common/retry.ts";
import { atOffset } from "../../client/read/reader.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { toMicros } from "../../wire/timestamp.ts";
import type { RequestOptions } from "../core/query.ts";
import { utf8Of } from "../records/bytes.ts";
import { readMaxBytes, readPage } from "../records/read-page.ts";
import type { StreamRecord } from "../records/record.ts";

export interface Route {
  readonly group: string;
  /** The group's stream. Letters go back only to this stream, whatever their headers say. */
  readonly stream: Stream;
  readonly deadLetters: Stream;
}

export interface Letter {
  readonly record: StreamRecord;
  readonly error: string | undefined;
  /** Undefined if the record has no headers that name it, or if they name an earlier stream of the same name. */
  readonly origin: { readonly offset: bigint; readonly deliveries: string | undefined } | undefined;
}

export interface LetterPage {
  /** The newest first. */
  readonly letters: readonly Letter[];
  /** The range of the dead-letter stream that was searched. */
  readonly startOffset: number;
  readonly endOffset: number;
}

const pageLettersMax = 25;
const pageReadsMax = 32;
const readMaxRecords = 1_000;

/** Searches backwards from `endOffset`, until the page is full or has used up its reads. */
export async function findLetters(route: Route, endOffset: number, call: RequestOptions): Promise<LetterPage> {
  const logStart = Number(route.deadLetters.logStart);
  const letters: Letter[] = [];
  let startOffset = endOffset;
  let count = pageLettersMax;
  for (let reads = 0; reads < pageReadsMax && startOffset > logStart && letters.length < pageLettersMax; reads++) {
    const page = await read(route, Math.max(startOffset - count, logStart), startOffset, call);
    if (page.nextOffset < startOffset) {
      // Reads go forward, and large records have ended this one early.
      count = Math.max(Math.min(page.records.length, startOffset - page.nextOffset), 1);
      continue;
    }
    for (const record of [...page.records].reverse()) {
      if (letters.length === pageLettersMax) break;
      const letter = letterOf(route, record.detached());
      if (letter !== undefined) letters.push(letter);
      startOffset = record.offset;
    }
    if (page.bytes < readMaxBytes / 4) count = Math.min(count * 4, readMaxRecords);
  }
  return { letters, startOffset, endOffset };
}

/** The letters that `route` knows of, the oldest first. A letter that fails again meanwhile is not among them. */
export async function* lettersFrom(route: Route, offset: number, call: RequestOptions): AsyncGenerator<Letter> {
  const endOffset = Number(route.deadLetters.highWatermark);
  let next = Math.max(offset, Number(route.deadLetters.logStart));
  while (next < endOffset) {
    const page = await whenAnswered(() => read(route, next, endOffset, call), call.signal);
    yield* page.records.flatMap((record) => letterOf(route, record) ?? []);
    next = page.nextOffset;
  }
}

/** Undefined if there is no such record, or if it belongs to another group. */
export async function letterAt(route: Route, offset: number, call: RequestOptions): Promise<Letter | undefined> {
  const { logStart, highWatermark } = route.deadLetters;
  if (!(Number.isInteger(offset) && offset >= logStart && offset < highWatermark)) return undefined;
  const [record] = (await read(route, offset, offset + 1, call)).records;
  return record && letterOf(route, record);
}

function read({ deadLetters }: Route, offset: number, endOffset: number, call: RequestOptions) {
  return readPage(deadLetters, { start: atOffset(offset), endOffset, maxRecords: readMaxRecords }, call);
}

/** Undefined for a letter of another group. */
function letterOf({ group, stream }: Route, record: StreamRecord): Letter | undefined {
  function header(name: string): string | undefined {
    // A dead letter that has failed again has these headers twice.
    const found = record.fields.headers.findLast((each) => each.name === `tailrace-${name}`);
    return found && utf8Of(found.value);
  }
  const named = { group: header("group") ?? group, stream: header("stream") };
  if (named.group !== group || (named.stream ?? stream.name) !== stream.name) return undefined;
  const [offset, deliveries] = ["offset", "deliveries"].map((name) => /^\d{1,15}$/.exec(header(name) ?? "")?.[0]);
  const { appendTime } = record;
  const isOlder = appendTime && stream.created && toMicros(appendTime, "time") < toMicros(stream.created, "created");
  const isKnown = named.stream !== undefined && offset !== undefined && !isOlder;
  return { record, error: header("error"), origin: isKnown ? { offset: BigInt(offset), deliveries } : undefined };
}
