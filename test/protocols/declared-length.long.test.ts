/** A node, run as a separate process, checks the length prefix of a message before it buffers any of it. */
import assert from "node:assert/strict";
import http2 from "node:http2";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { defaultLimits } from "../../src/model/limits.ts";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { Metrics } from "../support/metrics.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { rawCall } from "./support/raw-call.ts";
import { passed } from "./support/slow-streams.ts";

const timeout = 120_000;
const data = path.join(temporaryFolder(), "data");
let node: NodeProcess;
before(
  async () => {
    node = await startNode({ data });
  },
  { timeout },
);
after(async () => assert.equal(await node.end("SIGTERM"), 0));

/** Claims 4 GiB - 1, then sends a byte each second. Resolves with the status and how long it took. */
function claim(session: http2.ClientHttp2Session): Promise<{ status: unknown; tookMs: number }> {
  const headers = { ":method": "POST", ":path": "/tailrace.v1.LogService/Append", "content-type": "application/grpc" };
  const beginMs = performance.now();
  const stream = session.request(headers);
  stream.write(Uint8Array.of(0, 0xff, 0xff, 0xff, 0xff));
  const timer = setInterval(() => stream.writable && stream.write(Uint8Array.of(0)), 1000);
  stream.resume().on("close", () => clearInterval(timer));
  return new Promise((resolve, reject) => {
    stream.on("error", reject);
    stream.on("trailers", (sent) => resolve({ status: sent["grpc-status"], tookMs: performance.now() - beginMs }));
  });
}

test("C032: 100 slow senders that claim 4 GiB are rejected at the prefix, and take no memory", {
  timeout,
}, async () => {
  const residentBytes = async () => (await Metrics.of(node.url)).get("process_resident_memory_bytes");
  const beforeBytes = await residentBytes();
  const sessions = Array.from({ length: 100 }, () => http2.connect(node.url));
  // Retry, because a busy machine may miss the time limit. A node that waits for the message always misses it.
  await until(async () => {
    const answers = await Promise.all(sessions.map(claim));
    assert.deepEqual(new Set(answers.map(({ status }) => status)), new Set(["8"]));
    return answers.every(({ tookMs }) => tookMs < 1000);
  });
  await passed(2100);
  const grownBytes = (await residentBytes()) - beforeBytes;
  assert.ok(grownBytes < 64 << 20, `the node grew by ${grownBytes} bytes`);
  for (const session of sessions) session.destroy();
  await until(async () => (await Metrics.of(node.url)).get("tailrace_connections") <= 2);
  assert.equal((await Metrics.of(node.url)).get("tailrace_open_calls"), 0);
  assert.doesNotMatch(node.output(), /"level":[56]0/);
});

/** A valid append of exactly this size: an unknown field fills it. */
function appendOf(bytes: number): Uint8Array {
  const request = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "s", records: [{}] }));
  // Its tag takes 2 bytes, and its length 4.
  const filling = new Uint8Array(bytes - request.length - 6);
  const message = new BinaryWriter().raw(request).tag(99, WireType.LengthDelimited).bytes(filling).finish();
  assert.equal(message.length, bytes);
  return message;
}

for (const type of ["application/grpc", "application/grpc-web", "application/proto"])
  test(`C032: ${type} accepts exactly request_max_bytes, and no byte more`, { timeout }, async () => {
    const append = (bytes: number) => rawCall(node.url, "LogService/Append", type, appendOf(bytes));
    assert.equal((await append(defaultLimits.requestMaxBytes)).error, undefined);
    const { error = "" } = await append(defaultLimits.requestMaxBytes + 1);
    assert.match(error, /grpc-status[": ]+8\b|resource_exhausted/);
  });
