/** Large reads share recycled buffers. No client may get bytes of another read. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { RecordsWriter } from "../../src/model/records-writer.ts";
import { Form, LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { Http2Session } from "../support/http2-session.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const streams = ["a", "b", "c"];
const batches = 120;
let node: RealNode;
let session: Http2Session;

/** A batch of one record, whose bytes differ from those of nearby batches. */
function payloadOf(stream: string, offset: number): Uint8Array {
  const writer = new RecordsWriter();
  writer.add(new Uint8Array(100_000).fill(offset + 50 * streams.indexOf(stream)));
  return writer.take();
}

function check(stream: string, { payload, startOffset }: Batch): void {
  assert.ok(Buffer.from(payload).equals(payloadOf(stream, Number(startOffset))), `${stream} at ${startOffset}`);
}

function clients() {
  const common = { baseUrl: node.url, acceptCompression: [] };
  return [
    createGrpcTransport({ ...common, sessionManager: session }),
    createConnectTransport({ ...common, httpVersion: "2", sessionManager: session }),
    // This client's flow-control window of 64 KiB makes responses wait in the node.
    createGrpcTransport({ ...common, idleConnectionTimeoutMs: 100 }),
    createConnectTransport({ ...common, httpVersion: "1.1" }),
  ].map((transport) => createClient(LogService, transport));
}

const from = (offset: number) => ({ at: { case: "offset", value: BigInt(offset) } }) as const;

before(async () => {
  node = await startRealNode();
  session = new Http2Session(node.url);
  const [log = assert.fail()] = clients();
  for (const stream of streams) {
    const requests = Array.from({ length: batches }, (_, offset) => ({ stream, batch: payloadOf(stream, offset) }));
    const pipelined = (async function* () {
      yield* requests;
    })();
    for await (const _ of log.appendStream(pipelined));
  }
});
after(async () => {
  session.close();
  await node.close();
});

test("concurrent reads and tails get their own bytes, while others are canceled", { timeout: 120_000 }, async () => {
  const work = clients().flatMap((log) =>
    streams.flatMap((stream) => {
      const read = async () => {
        for (let offset = 0; offset < batches;) {
          const request = { stream, start: from(offset), form: Form.PAYLOAD };
          const canceled = log.read(request, { signal: AbortSignal.timeout(2) }).catch(() => {});
          const response = await log.read(request);
          for (const batch of response.batches) check(stream, batch);
          offset = Number(response.nextOffset);
          await canceled;
        }
      };
      const tail = async () => {
        const request = { streams: [{ stream, start: from(0), endOffset: BigInt(batches) }], form: Form.PAYLOAD };
        let count = 0;
        for await (const { frame } of log.tail(request)) {
          if (frame.case !== "batch") continue;
          check(stream, frame.value);
          count++;
        }
        assert.equal(count, batches);
      };
      return [read(), tail()];
    }),
  );
  await Promise.all(work);
});
