import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import * as net from "node:net";
import { after, before, describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { errorToJsonBytes } from "@connectrpc/connect/protocol-connect";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { wasNotProcessed } from "../base/http2-errors.ts";
import { systemClock } from "../host/clock.ts";
import { Http2Client } from "../http/http2-client.ts";
import { ErrorDetailSchema, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { AppendRequestSchema, AppendResponseSchema } from "../wire/gen/tailrace/v1/log_pb.ts";
import { PeerClient } from "./peer-client.ts";

const responseMaxBytes = 1_000;

describe("a unary call to another node", () => {
  const server = http2.createServer();
  let connection: Http2Client;
  /** How the server handles the next request. */
  let serve: (stream: http2.ServerHttp2Stream, headers: http2.IncomingHttpHeaders, body: Buffer) => void = () => {};

  before(async () => {
    server.on("stream", (stream: http2.ServerHttp2Stream, headers) => {
      const chunks: Buffer[] = [];
      stream.on("error", () => {});
      stream.on("data", (chunk: Buffer) => chunks.push(chunk));
      stream.on("end", () => serve(stream, headers, Buffer.concat(chunks)));
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = server.address();
    assert.ok(typeof address === "object" && address);
    connection = new Http2Client(`http://127.0.0.1:${address.port}`, { clock: systemClock });
  });

  after(() => {
    connection.close();
    server.close();
  });

  const clock = new ManualClock();
  const call = async (more: { timeoutMs?: number; signal?: AbortSignal; connection?: Http2Client } = {}) => {
    const request = create(AppendRequestSchema, { stream: "s", batch: new Uint8Array([1, 2, 3]) });
    const response = await new PeerClient(more.connection ?? connection, clock).unary(
      "/tailrace.v1.LogService/Append",
      toBinary(AppendRequestSchema, request),
      {
        timeoutMs: 10_000,
        signal: new AbortController().signal,
        responseMaxBytes,
        headers: { "tailrace-forwarded": "n1" },
        ...more,
      },
    );
    return fromBinary(AppendResponseSchema, response);
  };
  const answered = (stream: http2.ServerHttp2Stream, body: Uint8Array) => {
    stream.respond({ ":status": 200, "content-type": "application/proto", "content-length": `${body.length}` });
    stream.end(body);
  };

  test("delivers the request, and returns the response", async () => {
    let path: string | undefined;
    let seen: http2.IncomingHttpHeaders = {};
    serve = (stream, headers, body) => {
      path = headers[":path"];
      seen = headers;
      const { batch } = fromBinary(AppendRequestSchema, body);
      answered(
        stream,
        toBinary(AppendResponseSchema, create(AppendResponseSchema, { nextOffset: BigInt(batch.length) })),
      );
    };
    assert.equal((await call({ timeoutMs: 1234 })).nextOffset, 3n);
    assert.equal(path, "/tailrace.v1.LogService/Append");
    assert.equal(seen["tailrace-forwarded"], "n1");
    assert.equal(seen["connect-timeout-ms"], "1234");
  });

  test("throws the server's error, with its details", async () => {
    serve = (stream) => {
      const error = new ConnectError("Not here", Code.Unavailable, undefined, [
        { desc: ErrorDetailSchema, value: { reason: Reason.NOT_LEADER } },
      ]);
      const body = errorToJsonBytes(error, undefined);
      stream.respond({ ":status": 503, "content-type": "application/json", "content-length": `${body.length}` });
      stream.end(body);
    };
    await assert.rejects(call(), (error: unknown) => {
      assert.ok(error instanceof ConnectError);
      assert.deepEqual([error.code, error.rawMessage], [Code.Unavailable, "Not here"]);
      assert.deepEqual(
        error.findDetails(ErrorDetailSchema).map(({ reason }) => reason),
        [Reason.NOT_LEADER],
      );
      return true;
    });
  });

  test("throws if the response is invalid", async () => {
    serve = (stream) => {
      stream.respond({ ":status": 404, "content-length": "12" });
      stream.end("nothing here");
    };
    await assert.rejects(call(), { code: Code.Unimplemented });
  });

  test("accepts an error without a content-length only if it is whole", async () => {
    const body = JSON.stringify({ code: "unimplemented", message: "No such RPC" });
    const sending = (text: string) => (stream: http2.ServerHttp2Stream) => {
      stream.respond({ ":status": 404, "content-type": "application/json" });
      stream.end(text);
    };
    serve = sending(body);
    await assert.rejects(call(), { code: Code.Unimplemented, rawMessage: "No such RPC" });
    serve = sending(body.slice(0, 20));
    await assert.rejects(call(), { code: Code.Unavailable });
  });

  test("reports that nothing was sent if the connection is refused", async () => {
    const nobody = new Http2Client("http://127.0.0.1:1", { clock: systemClock });
    await assert.rejects(call({ connection: nobody }), (error: unknown) => wasNotProcessed(error));
  });

  test("reports that nothing was sent if it times out before connecting", async () => {
    const silent = net.createServer((socket) => socket.on("error", () => {}));
    silent.listen(0, "127.0.0.1");
    await once(silent, "listening");
    const address = silent.address();
    assert.ok(typeof address === "object" && address);
    const connection = new Http2Client(`http://127.0.0.1:${address.port}`, { clock: systemClock });
    const rejected = assert.rejects(call({ connection, timeoutMs: 50 }), (error: unknown) => wasNotProcessed(error));
    await once(silent, "connection");
    await clock.pass(50);
    await rejected;
    connection.close();
    silent.close();
  });

  test("has an unknown outcome if the connection ends", async () => {
    serve = (stream) => stream.session?.destroy();
    await assert.rejects(call(), (error: unknown) => !wasNotProcessed(error));
    serve = (stream) => stream.close(http2.constants.NGHTTP2_INTERNAL_ERROR);
    await assert.rejects(call(), (error: unknown) => !wasNotProcessed(error));
  });

  test("does not mistake a truncated response for a complete one", async () => {
    const begun = (then: (stream: http2.ServerHttp2Stream) => void) => (stream: http2.ServerHttp2Stream) => {
      stream.respond({ ":status": 200, "content-type": "application/proto", "content-length": "60" });
      // The start of the response is sent before the abort.
      setTimeout(() => then(stream), 20);
    };
    for (const end of [
      (stream: http2.ServerHttp2Stream) => stream.session?.destroy(),
      (stream: http2.ServerHttp2Stream) => stream.destroy(),
      (stream: http2.ServerHttp2Stream) => stream.write(new Uint8Array(10), () => stream.session?.destroy()),
    ]) {
      serve = begun(end);
      await assert.rejects(call(), (error: unknown) => error instanceof Error && !wasNotProcessed(error));
    }
  });

  test("times out, and is cancelled at the server too", async () => {
    const closed = new Promise<void>((resolve) => {
      serve = (stream) => {
        stream.once("close", resolve);
        void clock.pass(50);
      };
    });
    await assert.rejects(call({ timeoutMs: 50 }), { code: Code.DeadlineExceeded });
    await closed;
  });

  test("is cancelled at the server when the caller aborts", async () => {
    const given = new AbortController();
    const closed = new Promise<void>((resolve) => {
      serve = (stream) => {
        stream.once("close", resolve);
        given.abort();
      };
    });
    await assert.rejects(call({ signal: given.signal }), { code: Code.Canceled });
    await closed;
    await assert.rejects(call({ signal: given.signal }), { code: Code.Canceled });
  });

  test("rejects a response that is too large", async () => {
    serve = (stream) => answered(stream, new Uint8Array(responseMaxBytes + 1));
    await assert.rejects(call(), { code: Code.ResourceExhausted });
  });
});
