/**
 * The busiest RPCs bypass Connect's handlers, which Connect's conformance suite checks. These tests compare both paths.
 * A request whose encoding header names gzip goes to Connect's handlers, even if its messages are not compressed.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
  type TailStartSchema,
} from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { detailIn, envelope, rawRequest } from "./support/raw-call.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const requestMaxBytes = 64 << 10;
let node: TestNode;
before(async () => {
  const limits = { requestMaxBytes, batchMaxBytes: 32 << 10, recordMaxBytes: 32 << 10 };
  node = await startTestNode({ limits });
});
after(() => node.close());

/** The tag of field 4 of an AppendRequest. */
const codecTag = 0x20;
const records = [{ value: new Uint8Array(5) }];
const append = (fields: MessageInitShape<typeof AppendRequestSchema>) =>
  toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "s", records, ...fields }));
const appendInStream = (fields: MessageInitShape<typeof AppendStreamRequestSchema>) =>
  toBinary(AppendStreamRequestSchema, create(AppendStreamRequestSchema, { stream: "s", records, ...fields }));
const read = (fields: MessageInitShape<typeof ReadRequestSchema>) =>
  toBinary(ReadRequestSchema, create(ReadRequestSchema, { stream: "s", ...fields }));
const tail = (...streams: MessageInitShape<typeof TailStartSchema>[]) =>
  toBinary(TailRequestSchema, create(TailRequestSchema, { streams }));
const first = { stream: "s", start: { at: { case: "offset", value: 0n } }, endOffset: 1n } as const;

/** Request bodies that any of the calls may get. */
const anyRequests = {
  "no message": [],
  "half a prefix": [Uint8Array.of(0, 0)],
  "half a message": [envelope(append({})).subarray(0, -1)],
  "a byte that is not a message": [envelope(Uint8Array.of(0x0f))],
  "a name that is not UTF-8": [envelope(Uint8Array.of(0x12, 1, 0xff))],
  "an empty message": [envelope(new Uint8Array(0))],
  "a message that claims 4 GiB": [Uint8Array.of(0, 255, 255, 255, 255)],
};

const calls = {
  Append: {
    "one record": [envelope(append({}))],
    "no record": [envelope(append({ records: [] }))],
    "two messages": [envelope(append({})), envelope(append({}))],
    "a wrong offset": [envelope(append({ expectedOffset: 1_000_000n }))],
    "a wrong fence": [envelope(append({ fence: Uint8Array.of(1) }))],
    "a producer without id": [envelope(append({ producer: { id: new Uint8Array(3) } }))],
    "an unknown codec": [envelope(Buffer.concat([append({}), Uint8Array.of(codecTag, 9)]))],
    "the id of another stream": [envelope(append({ streamId: 99n }))],
    "an invalid stream name": [envelope(append({ stream: "a\nb" }))],
    "a record that is too large": [envelope(append({ records: [{ value: new Uint8Array(33 << 10) }] }))],
    ...anyRequests,
  },
  AppendStream: {
    "three records": [
      envelope(appendInStream({})),
      envelope(appendInStream({})),
      envelope(appendInStream({ stream: "" })),
    ],
    "a wrong offset after a good one": [
      envelope(appendInStream({})),
      envelope(appendInStream({ expectedOffset: 1_000_000n })),
    ],
    "another stream after the first": [envelope(appendInStream({})), envelope(appendInStream({ stream: "other" }))],
    "garbage after a good one": [envelope(appendInStream({})), envelope(Uint8Array.of(0x0f))],
    "half a message after a good one": [envelope(appendInStream({})), Uint8Array.of(0, 0, 0, 0, 9, 1)],
    ...anyRequests,
  },
  Read: {
    "all records": [envelope(read({ maxRecords: 3 }))],
    "an offset beyond the end": [envelope(read({ start: { at: { case: "offset", value: 1_000_000n } } }))],
    "a stream that does not exist": [envelope(read({ stream: "none" }))],
    "a wait that is too long": [envelope(read({ waitMs: 2 ** 31 }))],
    ...anyRequests,
  },
  Tail: {
    "the first record": [envelope(tail(first))],
    "two messages": [envelope(tail(first)), envelope(tail(first))],
    "a stream twice": [envelope(tail(first, first))],
    "a stream that does not exist": [envelope(tail({ stream: "none" }))],
    ...anyRequests,
  },
};

const timeouts = { "with a deadline": "500S", "with a malformed deadline": "soon", "with no time left": "0n" };

/** The response as a program sees it. The two paths word their errors for malformed requests differently. */
async function answerTo(method: string, headers: Record<string, string>, parts: readonly Uint8Array[]) {
  const path = `/tailrace.v1.LogService/${method}`;
  const body = Buffer.concat(parts);
  const answer = await rawRequest(node.url, {
    path,
    headers: { "content-type": "application/grpc", te: "trailers", ...headers },
    body,
  });
  const sizes = [];
  for (let at = 0; at + 5 <= answer.body.length; at += 5 + answer.body.readUInt32BE(at + 1)) {
    sizes.push({ flags: answer.body[at], isEmpty: answer.body.readUInt32BE(at + 1) === 0 });
  }
  const { requestId, fate, reason } = detailIn(answer) ?? {};
  const { status, headers: head, trailers } = answer;
  const code = trailers["grpc-status"] ?? /"code":"(\w+)"/.exec(answer.body.toString())?.[1];
  return { status, type: head["content-type"], code, fate, reason, hasRequestId: requestId !== undefined, sizes };
}

for (const [method, requests] of Object.entries(calls)) {
  describe(method, () => {
    before(() => answerTo("Append", {}, [envelope(append({}))]));
    for (const [name, parts] of Object.entries(requests)) {
      test(name, async () => {
        const short = await answerTo(method, {}, parts);
        assert.deepEqual(short, await answerTo(method, { "grpc-encoding": "gzip" }, parts));
      });
    }
    for (const [name, timeout] of Object.entries(timeouts)) {
      test(name, async () => {
        const [parts = []] = Object.values(requests);
        const short = await answerTo(method, { "grpc-timeout": timeout }, parts);
        const long = await answerTo(method, { "grpc-timeout": timeout, "grpc-encoding": "gzip" }, parts);
        assert.deepEqual(short, long);
      });
    }
  });
}

for (const method of ["AppendStream", "Tail"] as const) {
  describe(`${method} by Connect`, () => {
    const connect = { "content-type": "application/connect+proto" };
    const [good = []] = Object.values(calls[method]);
    const cases = [
      ...Object.entries(calls[method]).map(([name, parts]) => ({ name, parts, headers: connect })),
      ...["5000", "soon"].map((timeout) => ({
        name: `with the deadline ${timeout}`,
        parts: good,
        headers: { ...connect, "connect-timeout-ms": timeout },
      })),
    ];
    for (const { name, parts, headers } of cases) {
      test(name, async () => {
        const long = await answerTo(method, { ...headers, "connect-content-encoding": "gzip" }, parts);
        assert.deepEqual(await answerTo(method, headers, parts), long);
      });
    }
  });
}
