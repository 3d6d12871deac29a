/**
 * Live readers of every form. Each collects the marks that it receives: values such as `~12~`, found in any encoding.
 * @module
 */
import assert from "node:assert/strict";
import { create, toBinary } from "@bufbuild/protobuf";
import { TailRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";

export interface LiveReader {
  readonly form: LiveForm;
  /** The numbers of the marks so far. */
  readonly marks: number[];
  /** Ends the reader. Rejects if it has failed. */
  close(): Promise<void>;
}

interface Place {
  readonly url: string;
  readonly stream: string;
  readonly offset: number;
  readonly signal: AbortSignal;
}

/** Each yields the text of whole events, messages or responses. */
const forms = {
  events: (at) => events(`${at.url}/v1/streams/${at.stream}/records?follow=true&from=${at.offset}`, at),
  "Durable Streams events": (at) => events(`${at.url}/v1/stream/${at.stream}?live=sse&offset=${token(at.offset)}`, at),
  "long poll": (at) =>
    polls(at, "tailrace-next-offset", (from) => `streams/${at.stream}/records?wait_ms=30000&values=text&from=${from}`),
  "Durable Streams long poll": (at) =>
    polls(
      at,
      "stream-next-offset",
      (from, cursor) => `stream/${at.stream}?live=long-poll&cursor=${cursor}&offset=${token(from)}`,
    ),
  "gRPC-Web": (at) => messages(at, "application/grpc-web+proto"),
  Connect: (at) => messages(at, "application/connect+proto"),
  "Connect in JSON": (at) => messages(at, "application/connect+json"),
} satisfies Record<string, (place: Place) => AsyncIterable<string>>;

export type LiveForm = keyof typeof forms;
export const liveForms = Object.keys(forms) as LiveForm[];

/** A value with a mark. It has no digits before the mark, and no line break. */
export function marked(number: number, bytes = 0): string {
  return `~${number}~`.padEnd(bytes, "x");
}

export function marksIn(text: string): number[] {
  return [...text.matchAll(/~(\d+)~/g)].map(([, number]) => Number(number));
}

/** Follows a stream from an offset. */
export function readLive(form: LiveForm, place: Omit<Place, "signal">): LiveReader {
  const abort = new AbortController();
  const marks: number[] = [];
  const read = async () => {
    for await (const text of forms[form]({ ...place, signal: abort.signal })) marks.push(...marksIn(text));
  };
  const failure = read().catch((error: unknown) => (abort.signal.aborted ? undefined : error));
  const close = async () => {
    abort.abort();
    assert.ifError(await failure);
  };
  return { form, marks, close };
}

function token(offset: number): string {
  return `${String(offset).padStart(16, "0")}_${"0".repeat(16)}`;
}

async function* events(url: string, { signal }: Place): AsyncGenerator<string> {
  const response = await fetch(url, { signal });
  assert.equal(response.status, 200);
  const isBase64 = response.headers.has("stream-sse-data-encoding");
  let rest = "";
  for await (const chunk of response.body ?? []) {
    const blocks = (rest + Buffer.from(chunk).toString("latin1")).split("\n\n");
    rest = blocks.pop() ?? "";
    for (const block of blocks) yield isBase64 ? decoded(/^event: data\ndata:(.*)/.exec(block)?.[1] ?? "") : block;
  }
}

async function* polls(
  place: Place,
  header: string,
  path: (from: number, cursor: string) => string,
): AsyncGenerator<string> {
  for (let from = place.offset, cursor = ""; ;) {
    const response = await fetch(`${place.url}/v1/${path(from, cursor)}`, { signal: place.signal });
    const text = await response.text();
    assert.ok(response.ok, text);
    from = Number.parseInt(response.headers.get(header) ?? "", 10);
    cursor = response.headers.get("stream-cursor") ?? "";
    yield text;
  }
}

async function* messages({ url, stream, offset, signal }: Place, contentType: string): AsyncGenerator<string> {
  const isJson = contentType.endsWith("json");
  const start = { at: { case: "offset", value: BigInt(offset) } } as const;
  const request = isJson
    ? Buffer.from(JSON.stringify({ streams: [{ stream, start: { offset } }] }))
    : toBinary(TailRequestSchema, create(TailRequestSchema, { streams: [{ stream, start }] }));
  const body = Buffer.concat([Buffer.alloc(5), request]);
  body.writeUInt32BE(request.length, 1);
  const headers = { "content-type": contentType };
  const response = await fetch(`${url}/tailrace.v1.LogService/Tail`, { method: "POST", headers, body, signal });
  let rest = Buffer.alloc(0);
  for await (const chunk of response.body ?? []) {
    rest = Buffer.concat([rest, chunk]);
    while (rest.length >= 5 && rest.length >= 5 + rest.readUInt32BE(1)) {
      const end = 5 + rest.readUInt32BE(1);
      const text = rest.toString("latin1", 5, end);
      rest = rest.subarray(end);
      yield isJson ? [...text.matchAll(/"value":"([^"]*)"/g)].map(([, value = ""]) => decoded(value)).join() : text;
    }
  }
}

function decoded(base64: string): string {
  return Buffer.from(base64, "base64").toString("latin1");
}
