import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { allocatedBy, withFaults } from "../../../test/support/broken-bytes.ts";
import { cutBytes } from "../../../test/support/cut-bytes.ts";
import { Http2Client } from "../../../test/support/http2-client.ts";
import { bytesOf, data, frame, headers, join, number, post, settings } from "../../../test/support/http2-frames.ts";
import { Http2Server } from "../../../test/support/http2-server.ts";
import fc from "../../../test/support/properties.ts";
import type { ClientOptions } from "./client-connection.ts";
import { ErrorCode } from "./errors.ts";
import { Flag, FrameType, frameMinMaxBytes } from "./frames.ts";
import { type HeaderFields, responseHeaders } from "./hpack.ts";

const end = Flag.endStream;
const ok: HeaderFields = [[":status", "200"]];
const okWith = (...fields: HeaderFields): HeaderFields => [...ok, ...fields];
const requestText = "headers :method: POST, :scheme: http, :path: /a, :authority: here";
const hi = bytesOf("hi");
const goAway = (lastStreamId: number, errorCode: number = ErrorCode.noError, message = "") =>
  frame(FrameType.goAway, 0, 0, [0, 0, 0, lastStreamId, 0, 0, 0, errorCode, ...bytesOf(message)]);

describe("a request", () => {
  test("can be made once the server has shown that it speaks HTTP/2", () => {
    const server = new Http2Server();
    assert.equal(server.connection.canRequest, false);
    server.send(settings());
    assert.equal(server.connection.canRequest, true);
    assert.deepEqual(server.events(), ["settings"]);
    assert.deepEqual(server.frames(), ["preface", "settings", `0 window +${(8 << 20) - 65_535}`, "settings ack"]);
  });

  test("is sent whole, and gets headers, body and trailers", () => {
    const server = Http2Server.ready();
    assert.equal(server.request(hi), 1);
    assert.deepEqual(server.frames(), [`1 ${requestText}`, "1 data hi end"]);
    server.send(headers(1, okWith(["a", "b"])), data(1, "hello"), headers(1, [["grpc-status", "0"]], end));
    assert.deepEqual(server.events(), ["1 response 200 a: b", "1 data hello", "1 end grpc-status: 0", "1 over"]);
    assert.equal(server.connection.callCount, 0);
  });

  test("and its response may both have no body", () => {
    const server = Http2Server.ready();
    server.request(bytesOf(""));
    assert.deepEqual(server.frames(), [`1 ${requestText} end`]);
    server.send(headers(1, ok, end));
    assert.deepEqual(server.events(), ["1 response 200", "1 end", "1 over"]);
  });

  test("may send its body in parts, as the server's window allows", () => {
    const server = Http2Server.ready();
    server.send(settings([4, 3]));
    server.events();
    server.request();
    assert.equal(server.connection.write(1, bytesOf("hello")), false);
    assert.deepEqual(server.frames(), ["settings ack", `1 ${requestText}`, "1 data hel"]);
    server.send(number(FrameType.windowUpdate, 1, 10));
    assert.deepEqual(server.events(), ["1 writable"]);
    server.connection.end(1);
    assert.deepEqual(server.frames(), ["1 data lo", "1 data  end"]);
  });

  test("is stopped when its response is complete", () => {
    const server = Http2Server.ready();
    server.request();
    server.send(headers(1, ok, end));
    assert.deepEqual(server.events(), ["1 response 200", "1 end", "1 over"]);
    assert.equal(server.connection.write(1, hi), true);
    assert.deepEqual(server.frames(), [`1 ${requestText}`, "1 reset noError"]);
  });

  test("that is cancelled resets its stream, and later frames for it are dropped", () => {
    const server = Http2Server.ready({ connectionWindowBytes: 65_535 });
    server.request(hi);
    server.connection.reset(1, ErrorCode.cancel);
    assert.deepEqual(server.events(), ["1 closed cancel"]);
    assert.deepEqual(server.frames(), [`1 ${requestText}`, "1 data hi end", "1 reset cancel"]);
    const kib16 = frame(FrameType.data, 0, 1, new Uint8Array(16_384));
    server.send(headers(1, ok), kib16, kib16, kib16, headers(1, [["x", "y"]], end));
    assert.deepEqual(server.events(), []);
    assert.deepEqual(server.frames(), ["0 window +32768"]);
  });

  test("can't be made at the server's limit of concurrent streams", () => {
    const server = Http2Server.ready();
    server.send(settings([3, 1]));
    server.request(hi);
    assert.equal(server.connection.canRequest, false);
    server.send(headers(1, ok, end));
    assert.equal(server.connection.canRequest, true);
    server.send(settings([3, 0]));
    assert.equal(server.connection.canRequest, false);
  });

  test("that the server did not process is distinguished from one that it may have processed", () => {
    const server = Http2Server.ready();
    for (let i = 0; i < 4; i++) server.request(hi);
    server.send(number(FrameType.resetStream, 1, ErrorCode.refusedStream));
    server.send(number(FrameType.resetStream, 3, ErrorCode.internalError));
    server.send(goAway(5));
    assert.deepEqual(server.events(), ["1 closed refusedStream", "3 closed internalError", "7 closed refusedStream"]);
    server.connection.disconnected();
    assert.deepEqual(server.events(), ["5 closed cancel", "over"]);
  });
});

describe("a response", () => {
  test("may follow informational responses", () => {
    const server = Http2Server.ready();
    server.request(hi);
    server.send(headers(1, [[":status", "100"]]), headers(1, [[":status", "103"]]), headers(1, ok, end));
    assert.deepEqual(server.events(), ["1 response 200", "1 end", "1 over"]);
  });

  test("has the length that was announced", () => {
    const server = Http2Server.ready();
    for (const [body, length] of [
      ["hello", "5"],
      ["hello", "6"],
      ["hello", "4"],
    ] as const) {
      const streamId = server.request(hi);
      server.send(headers(streamId, okWith(["content-length", length])), data(streamId, body, end));
    }
    assert.deepEqual(
      server.events().filter((event) => !event.includes("response")),
      ["1 data hello", "1 end", "1 over", "3 data hello", "3 closed protocolError", "5 closed protocolError"],
    );
  });

  for (const { name, frames } of [
    { name: "data before its headers", frames: [data(1, "hi", end)] },
    { name: "no status", frames: [headers(1, [["a", "b"]], end)] },
    { name: "an invalid status", frames: [headers(1, [[":status", "20"]], end)] },
    { name: "two statuses", frames: [headers(1, [...ok, ...ok], end)] },
    { name: "a request's headers", frames: [headers(1, post, end)] },
    { name: "a header of HTTP/1.1", frames: [headers(1, okWith(["connection", "close"]), end)] },
    { name: "two lengths", frames: [headers(1, okWith(["content-length", "1"], ["content-length", "2"]))] },
    { name: "a length and no body", frames: [headers(1, okWith(["content-length", "1"]), end)] },
    { name: "END_STREAM before the final status", frames: [headers(1, [[":status", "100"]], end)] },
    { name: "headers twice", frames: [headers(1, ok), headers(1, ok)] },
    { name: "a status in its trailers", frames: [headers(1, ok), headers(1, ok, end)] },
  ])
    test(`with ${name} ends its call only`, () => {
      const server = Http2Server.ready();
      server.request(hi);
      server.frames();
      server.send(...frames);
      assert.deepEqual(server.frames(), ["1 reset protocolError"]);
      assert.equal(server.events().at(-1), "1 closed protocolError");
      assert.equal(server.connection.canRequest, true);
    });

  test("that is malformed doesn't shrink the window of other calls", () => {
    const server = Http2Server.ready({ connectionWindowBytes: 65_535 });
    for (let i = 0; i < 10; i++) server.send(frame(FrameType.data, 0, server.request(hi), new Uint8Array(16_000)));
    assert.ok(server.events().every((event) => event.endsWith("closed protocolError")));
    assert.equal(server.connection.canRequest, true);
  });

  test("with headers that are too large ends its call only", () => {
    const server = Http2Server.ready({ headersMaxBytes: 100 });
    server.request(hi);
    server.send(headers(1, okWith(["a", "b".repeat(100)])));
    assert.deepEqual(server.events(), ["1 closed enhanceYourCalm"]);
  });
});

describe("a connection", () => {
  test("that the server drains takes no more requests, and ends with its last call", () => {
    const server = Http2Server.ready();
    server.request(hi);
    server.send(frame(FrameType.goAway, 0, 0, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]));
    assert.equal(server.connection.canRequest, false);
    assert.equal(server.connection.isDraining, true);
    server.send(goAway(1));
    assert.deepEqual(server.events(), []);
    server.send(headers(1, ok, end));
    assert.deepEqual(server.events(), ["1 response 200", "1 end", "1 over", "over"]);
  });

  test("ends when it has used up its stream ids", () => {
    const server = Http2Server.ready({ streamIdMax: 3 });
    server.request(hi);
    assert.equal(server.connection.canRequest, true);
    server.request(hi);
    assert.equal(server.connection.canRequest, false);
    server.send(headers(3, ok, end), headers(1, ok, end));
    assert.equal(server.events().at(-1), "over");
  });

  test("keeps the message of the server's GOAWAY", () => {
    const server = Http2Server.ready();
    server.send(goAway(0, ErrorCode.enhanceYourCalm, "too many pings"));
    assert.equal(server.connection.goAwayMessage, "too many pings");
  });

  test("answers pings, and sends its own", () => {
    const server = Http2Server.ready();
    server.connection.ping();
    assert.deepEqual(server.frames(), ["ping"]);
    server.send(frame(FrameType.ping, 0, 0, bytesOf("12345678")), frame(FrameType.ping, 1, 0, bytesOf("  alive?")));
    assert.deepEqual(server.frames(), ["ping ack"]);
  });

  test("adds repeated fields to the server's table, if it has one", () => {
    const fields = (i: number): HeaderFields => [...post, ["from", "n1"], ["content-length", String(100 + i)]];
    const sizes = (server: Http2Server) =>
      Array.from({ length: 20 }, (_, i) => {
        server.request(bytesOf(""), fields(i));
        const sent = server.connection.take();
        return sent.reduce((sum, { length }) => sum + length, 0);
      });
    const withTable = sizes(Http2Server.ready());
    assert.deepEqual([withTable[0], withTable.at(-1)], [9 + 21, 9 + 11]);

    const small = Http2Server.ready();
    small.send(settings([1, 100]));
    small.frames();
    const without = sizes(small);
    // The first block also says that the table is not used.
    assert.deepEqual([without[0], without.at(-1)], [9 + 24, 9 + 23]);
  });
});

const reset = (streamId: number) => number(FrameType.resetStream, streamId, ErrorCode.cancel);

describe("an error of the server ends the connection", () => {
  for (const { name, frames, says } of [
    { name: "a response in HTTP/1.1", frames: [bytesOf("HTTP/1.1 400 Bad Request\r\n\r\n")], says: "frameSizeError" },
    {
      name: "PUSH_PROMISE",
      frames: [frame(FrameType.pushPromise, 4, 1, [0, 0, 0, 2])],
      says: "protocolError: a server",
    },
    { name: "a stream that the server opens", frames: [headers(2, ok)], says: "protocolError" },
    { name: "headers for an idle stream", frames: [headers(3, ok)], says: "protocolError: HEADERS for stream 3" },
    { name: "data for an idle stream", frames: [data(3, "hi")], says: "protocolError" },
    { name: "RST_STREAM for an idle stream", frames: [reset(3)], says: "protocolError" },
    { name: "a bad header block", frames: [frame(1, 4, 1, [0x80])], says: "compressionError" },
    {
      name: "pings whose acknowledgements the server does not read",
      frames: Array(10_002).fill(frame(FrameType.ping, 0, 0, new Uint8Array(8))),
      says: "enhanceYourCalm: the server is not reading: unsent replies exceed controlFramesMax (10000)",
    },
    {
      name: "headers that never end",
      frames: [frame(1, 0, 1), ...Array(20_000).fill(frame(9, 0, 1))],
      says: "enhanceYourCalm: the headers of a call are much larger than headersMaxBytes (65536)",
    },
    {
      name: "more data than the window",
      frames: [headers(1, ok), ...Array(5).fill(frame(FrameType.data, 0, 1, new Uint8Array(16_000)))],
      says: "flowControlError",
    },
  ])
    test(name, () => {
      const server = Http2Server.ready({ connectionWindowBytes: 65_535 });
      server.request(hi);
      server.frames();
      server.send(...frames);
      const last = server.frames().at(-1) ?? "";
      assert.equal(last.slice(0, 9 + says.length), `goAway 0 ${says}`);
      const [closed, over] = server.events().slice(-2);
      assert.match(closed ?? "", /^1 closed ./);
      assert.match(over ?? "", /^over: ./);
    });

  test("a first frame that is not its settings", () => {
    const server = new Http2Server();
    server.send(frame(FrameType.ping, 0, 0, new Uint8Array(8)));
    assert.match(server.frames().at(-1) ?? "", /^goAway 0 protocolError: the first frame/);
  });
});

/** Frames that are mostly valid, for calls that are mostly open, so that few runs end early with an error. */
const anyStream = fc.nat({ max: 4 }).map((i) => 2 * i + 1);
const anyEnd = fc.constantFrom(0, end);
const anyFrames = fc.array(
  fc.oneof(
    { weight: 5, arbitrary: fc.tuple(anyStream, anyEnd).map(([id, flags]) => headers(id, ok, flags)) },
    { weight: 5, arbitrary: fc.tuple(anyStream, anyEnd).map(([id, flags]) => data(id, "hi", flags)) },
    anyStream.map(reset),
    fc.tuple(fc.oneof(anyStream, fc.constant(0)), fc.nat({ max: 5 })).map(([id, more]) => number(8, id, more)),
    fc.tuple(fc.constantFrom(1, 3, 4), fc.nat({ max: 20 })).map((setting) => settings(setting)),
    fc.constant(frame(FrameType.ping, 0, 0, bytesOf("12345678"))),
    fc.nat({ max: 9 }).map((id) => goAway(id)),
    fc
      .tuple(fc.nat({ max: 10 }), fc.nat({ max: 255 }), anyStream, fc.uint8Array({ maxLength: 12 }))
      .map(([type, flags, id, payload]) => frame(type, flags, id, payload)),
  ),
  { maxLength: 30 },
);

describe("whatever a server sends", () => {
  const serve = (pieces: readonly Uint8Array[], options: Partial<ClientOptions> = {}) => {
    const server = Http2Server.ready(options);
    for (let i = 0; i < 4; i++) server.request(bytesOf("a body"));
    server.send(...pieces);
    return { server, frames: server.frames(), events: server.events() };
  };

  test("the result doesn't depend on how the bytes are chunked", async () => {
    await fc.assert(
      fc.property(anyFrames, fc.array(fc.nat({ max: 100 })), (frames, lengths) => {
        const bytes = join(...frames);
        const whole = serve([bytes]);
        const cut = serve(cutBytes(bytes, lengths));
        assert.deepEqual([cut.frames, cut.events], [whole.frames, whole.events]);
      }),
    );
  });

  test("any bytes, in any chunks, give responses or an error, and need little memory", async () => {
    const anyBytes = withFaults(anyFrames.map((frames) => join(...frames)));
    await fc.assert(
      fc.property(anyBytes, fc.array(fc.nat({ max: 60 })), (bytes, lengths) => {
        const server = Http2Server.ready();
        for (let i = 0; i < 4; i++) server.request(bytesOf("a body"));
        const pieces = cutBytes(bytes, lengths);
        const allocated = allocatedBy(() => server.send(...pieces));
        assert.ok(allocated < 2 * frameMinMaxBytes + 20 * bytes.length, `${allocated} bytes for ${bytes.length}`);
        server.connection.disconnected();
        assert.equal(server.events().filter((event) => /^\d+ (?:over|closed)/.test(event)).length, 4);
      }),
      { numRuns: 2_000 },
    );
  });

  test("each request ends exactly once", async () => {
    await fc.assert(
      fc.property(anyFrames, (frames) => {
        const { server, events } = serve(frames);
        server.connection.disconnected();
        const all = [...events, ...server.events()];
        for (const streamId of [1, 3, 5, 7]) {
          const isLast = (event: string) => event === `${streamId} over` || event.startsWith(`${streamId} closed`);
          assert.equal(all.filter(isLast).length, 1);
        }
        assert.equal(all.filter((event) => event.startsWith("over")).length, 1);
        assert.equal(server.connection.callCount, 0);
      }),
    );
  });

  test("bytes that are not HTTP/2 cause an error within one frame", async () => {
    const anyBytes = fc.uint8Array({ minLength: 9, maxLength: 200 }).filter((bytes) => bytes[3] !== FrameType.settings);
    await fc.assert(
      fc.property(anyBytes, fc.array(fc.nat({ max: 30 })), (bytes, lengths) => {
        const server = new Http2Server();
        server.send(...cutBytes(join(bytes, new Uint8Array(frameMinMaxBytes)), lengths));
        assert.equal(server.connection.isClosed, true);
      }),
    );
  });
});

test("calls between both sides arrive whole, with any windows and any chunks", async () => {
  const anyCall = fc.record({ bytes: fc.nat({ max: 300 }), isWhole: fc.boolean() });
  const sizes = fc.record({ output: fc.integer({ min: 1, max: 400 }), window: fc.integer({ min: 1, max: 100 }) });
  await fc.assert(
    fc.property(fc.array(anyCall, { maxLength: 8 }), sizes, fc.array(fc.nat({ max: 50 })), (calls, size, cuts) => {
      const bodies = new Map<number, string>();
      const client = new Http2Server({ outputMaxBytes: size.output });
      const server = new Http2Client({ outputMaxBytes: size.output }, (connection, streamId, event) => {
        if (event === "end")
          connection.respond(streamId, responseHeaders(200, []), bytesOf(bodies.get(streamId) ?? ""));
      });
      const move = () => {
        for (let isMoving = true; isMoving;) {
          const up = client.connection.take();
          for (const bytes of up) for (const piece of cutBytes(bytes, cuts)) server.connection.receive(piece);
          const down = server.connection.take();
          for (const bytes of down) for (const piece of cutBytes(bytes, cuts)) client.connection.receive(piece);
          isMoving = up.length > 0 || down.length > 0;
        }
      };
      move();
      client.events();
      for (const { bytes, isWhole } of calls) {
        const text = "x".repeat(bytes) + bytes;
        const streamId = client.request(isWhole ? bytesOf(text) : undefined);
        bodies.set(streamId, text);
        if (isWhole) continue;
        client.connection.write(streamId, bytesOf(text));
        client.connection.end(streamId);
      }
      move();
      const events = client.events();
      for (const [streamId, text] of bodies) {
        const start = `${streamId} data `;
        const received = events.filter((event) => event.startsWith(start)).map((event) => event.slice(start.length));
        assert.equal(received.join(""), text);
        assert.equal(events.filter((event) => event === `${streamId} over`).length, 1);
      }
    }),
  );
});
