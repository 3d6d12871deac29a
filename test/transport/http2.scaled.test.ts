/** HTTP/2 clients that cancel, flood or stall harm neither other clients nor their own other calls. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { Flag, FrameType } from "../../src/http/http2/frames.ts";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { envelope } from "../protocols/support/raw-call.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { frame, headers, number, settings } from "../support/http2-frames.ts";
import { variantsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { Http2Socket } from "./support/http2.ts";

const folder = temporaryFolder();
compileForNode();
after(removeCompiled);

const cancel = 8;

function call(method: string): [string, string][] {
  return [
    [":method", "POST"],
    [":scheme", "http"],
    [":path", `/tailrace.v1.LogService/${method}`],
    ["content-type", "application/grpc"],
    ["te", "trailers"],
  ];
}

function body(streamId: number, message: Uint8Array, flags = 0): Uint8Array {
  return frame(FrameType.data, flags, streamId, envelope(message));
}

function append(value: string): Uint8Array {
  return toBinary(
    AppendRequestSchema,
    create(AppendRequestSchema, { stream: "s", records: [{ value: Buffer.from(value) }] }),
  );
}

for (const { runtime, program } of variantsOf(runtimePrograms))
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    test("100,000 cancelled calls disturb neither a tail nor an append", { timeout: 240_000 }, async () => {
      const node = await startNode({ data: path.join(folder, runtime), program });
      const client = new Http2Socket(node.url);
      client.send(headers(1, call("Append")), body(1, append("first"), Flag.endStream));
      await until(() => client.ended.has(1));
      const tail = create(TailRequestSchema, { streams: [{ stream: "s" }] });
      client.send(headers(3, call("Tail")), body(3, toBinary(TailRequestSchema, tail), Flag.endStream));
      const half = envelope(append("second"));
      client.send(headers(5, call("Append")), frame(FrameType.data, 0, 5, half.subarray(0, 10)));

      const read = envelope(toBinary(ReadRequestSchema, create(ReadRequestSchema, { stream: "s", waitMs: 10_000 })));
      const head = headers(0, call("Read")).subarray(9);
      let streamId = 7;
      for (let burst = 0; burst < 20; burst++) {
        const frames: Uint8Array[] = [];
        for (let i = 0; i < 1000; i++, streamId += 2) {
          frames.push(frame(FrameType.headers, Flag.endHeaders, streamId, head));
          // Some have begun to wait for records, some were never read.
          if (i % 10 === 0) frames.push(frame(FrameType.data, Flag.endStream, streamId, read));
          frames.push(number(FrameType.resetStream, streamId, cancel));
        }
        client.send(...frames);
        await client.read();
      }
      // Then 100,000 without a pause, and a call right after that.
      const burst: Uint8Array[] = [];
      for (let i = 0; i < 100_000; i++, streamId += 2) {
        burst.push(
          frame(FrameType.headers, Flag.endHeaders, streamId, head),
          number(FrameType.resetStream, streamId, cancel),
        );
      }
      client.send(
        Buffer.concat(burst),
        headers(streamId, call("Append")),
        body(streamId, append("third"), Flag.endStream),
      );
      await until(() => client.isClosed || client.ended.has(streamId));
      assert.equal(client.answers.get(streamId)?.fields["grpc-status"], "0", client.goAway);
      const before = client.answers.get(3)?.bytes ?? 0;
      client.send(frame(FrameType.data, Flag.endStream, 5, half.subarray(10)));
      await until(() => client.ended.has(5) && (client.answers.get(3)?.bytes ?? 0) > before);
      assert.equal(client.answers.get(5)?.fields["grpc-status"], "0");
      assert.deepEqual([client.isClosed, client.goAway, client.ended.has(3)], [false, undefined, false]);
      client.socket.destroy();

      const halfClosed = new Http2Socket(node.url);
      halfClosed.socket.allowHalfOpen = true;
      halfClosed.send(headers(1, call("Append")), body(1, append("last"), Flag.endStream));
      halfClosed.socket.end();
      await until(() => halfClosed.isClosed);
      assert.equal(halfClosed.answers.get(1)?.fields["grpc-status"], "0");
      assert.equal(await node.end("SIGTERM"), 0, node.output());
    });
  });

describe("a client that breaks a limit", () => {
  const endless = Buffer.alloc(16_000, "a");
  const floods = [
    {
      what: "headers without an end",
      limit: /headersMaxBytes/,
      first: () => frame(FrameType.headers, 0, 1, headers(0, call("Read")).subarray(9)),
      next: () => frame(FrameType.continuation, 0, 1, Buffer.concat([Buffer.from([0, 1, 97, 127, 129, 124]), endless])),
    },
    {
      what: "pings whose acknowledgements it does not read",
      limit: /controlFramesMax/,
      first: () => frame(FrameType.ping, 0, 0, new Uint8Array(8)),
      next: () => Buffer.alloc(17_000_000, frame(FrameType.ping, 0, 0, new Uint8Array(8))),
    },
  ];
  for (const { what, limit, first, next } of floods)
    test(`${what}: its connection ends, and says why`, { timeout: 120_000 }, async () => {
      const node = await startNode({ data: path.join(folder, what.split(" ", 1).join("")) });
      const client = new Http2Socket(node.url);
      client.send(first());
      await until(async () => {
        client.socket.pause();
        await new Promise((resolve) => client.socket.write(next(), resolve));
        client.socket.resume();
        return client.isClosed;
      });
      assert.match(client.goAway ?? "", limit);
      assert.equal((await fetch(`${node.url}/healthz`)).status, 200);
      await node.end("SIGTERM");
    });
});

test("a client that reads nothing of a response is disconnected, whatever it requested", {
  timeout: 60_000,
}, async () => {
  const args = ["--answer-stall-max-ms", "1000"];
  const node = await startNode({ data: path.join(folder, "stalled"), args });
  const first = new Http2Socket(node.url);
  first.send(headers(1, call("Append")), body(1, append("v".repeat(1000)), Flag.endStream));
  await until(() => first.ended.has(1));
  first.socket.destroy();

  const client = new Http2Socket(node.url);
  client.send(settings([4, 0]));
  const read = toBinary(ReadRequestSchema, create(ReadRequestSchema, { stream: "s" }));
  const tail = toBinary(TailRequestSchema, create(TailRequestSchema, { streams: [{ stream: "s" }] }));
  const appendMore = toBinary(
    AppendStreamRequestSchema,
    create(AppendStreamRequestSchema, { stream: "s", records: [{ value: Buffer.from("w") }] }),
  );
  const asJson = (method: string): [string, string][] =>
    call(method).map(([name, value]) => [name, value === "application/grpc" ? "application/grpc+json" : value]);
  const { endStream } = Flag;
  client.send(headers(1, call("Read")), body(1, read, endStream));
  client.send(headers(3, [...call("Read"), ["grpc-accept-encoding", "gzip"]]), body(3, read, endStream));
  client.send(headers(5, asJson("Read")), body(5, Buffer.from('{"stream":"s"}'), endStream));
  client.send(
    headers(
      7,
      [
        [":method", "GET"],
        [":scheme", "http"],
        [":path", "/v1/streams/s/records"],
      ],
      endStream,
    ),
  );
  client.send(headers(9, call("AppendStream")), body(9, appendMore));
  client.send(headers(11, call("Tail")), body(11, tail, endStream));
  const stalled = [1, 3, 5, 7, 9];
  await until(() => client.isClosed || stalled.every((streamId) => client.ended.has(streamId)));
  for (const streamId of stalled) {
    const { isReset, fields } = client.answers.get(streamId) ?? {};
    assert.deepEqual([isReset, fields?.[":status"], fields?.["grpc-status"]], [true, "200", undefined], `${streamId}`);
  }
  assert.deepEqual([client.ended.has(11), client.answers.get(11)?.fields[":status"]], [false, "200"]);
  client.socket.destroy();
  await node.end("SIGTERM");
});

test("hundreds of tails that nobody reads take little memory, and leave time for other calls", {
  timeout: 180_000,
}, async () => {
  const args = ["--answers-max-bytes", "32MiB", "--answer-stall-max-ms", "1000"];
  const node = await startNode({ data: path.join(folder, "unread"), args });
  const post = { method: "POST", body: "v".repeat(900_000), headers: { "content-type": "text/plain" } };
  for (let count = 0; count < 10; count++) {
    assert.equal((await fetch(`${node.url}/v1/streams/s/records`, post)).status, 200);
  }
  const byHttp2 = new Http2Socket(node.url);
  const fromStart = { stream: "s", start: { at: { case: "earliest", value: true } } } as const;
  const message = toBinary(TailRequestSchema, create(TailRequestSchema, { streams: [fromStart] }));
  for (let streamId = 1; streamId < 60; streamId += 2) {
    byHttp2.send(headers(streamId, call("Tail")), body(streamId, message, Flag.endStream));
  }
  const json = envelope(Buffer.from('{"streams":[{"stream":"s","start":{"earliest":true}}]}'));
  const head = `POST /tailrace.v1.LogService/Tail HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/connect+json\r\ncontent-length: ${json.length}\r\n\r\n`;
  const byHttp1 = Array.from({ length: 300 }, () => {
    const socket = net.connect(Number(new URL(node.url).port), "127.0.0.1").pause();
    socket.write(Buffer.concat([Buffer.from(head), json]));
    return socket;
  });
  let [answers, readBytes] = [0, 0];
  while (readBytes < 50e6) {
    for (let count = 0; count < 5; count++, answers++) assert.equal((await fetch(`${node.url}/healthz`)).status, 200);
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    readBytes = Number(/^tailrace_read_bytes_total (\S+)$/m.exec(metrics)?.[1]);
  }
  assert.ok(answers > 10, `the node answered ${answers} calls while tails read ${readBytes} bytes`);
  const peakMiB = Number(/VmHWM:\s+(\d+)/.exec(fs.readFileSync(`/proc/${node.pid}/status`, "utf8"))?.[1]) / 1024;
  assert.ok(peakMiB < 500, `${peakMiB} MiB`);
  for (const socket of [byHttp2.socket, ...byHttp1]) socket.destroy();
  await node.end("SIGTERM");
});
