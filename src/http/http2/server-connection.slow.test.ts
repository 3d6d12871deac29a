import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { allocatedBy, withFaults } from "../../../test/support/broken-bytes.ts";
import { cutBytes } from "../../../test/support/cut-bytes.ts";
import { Http2Client } from "../../../test/support/http2-client.ts";
import {
  bytesOf,
  data,
  frame,
  headers,
  join,
  number,
  post,
  preface,
  settings,
} from "../../../test/support/http2-frames.ts";
import fc from "../../../test/support/properties.ts";
import { ErrorCode } from "./errors.ts";
import { Flag, FrameType, frameMinMaxBytes } from "./frames.ts";
import { encodeFields, type HeaderFields, responseHeaders } from "./hpack.ts";
import type { ServerConnection } from "./server-connection.ts";

const ok = responseHeaders(200, []);
const okText = "headers :status: 200";
const trailers = encodeFields([["grpc-status", "0"]]);
const end = Flag.endStream;

/** Answers each request when it is complete. */
function answer(connection: ServerConnection, streamId: number, event: string): void {
  if (event === "end") connection.respond(streamId, ok, bytesOf("hello"), trailers);
}

describe("a call", () => {
  test("is answered with headers, body and trailers", () => {
    const client = new Http2Client({}, answer);
    client.send(join(preface, settings(), headers(1), data(1, "hi", end)));
    assert.deepEqual(client.events(), ["1 request POST /a", "1 data hi", "1 end", "1 sent"]);
    assert.deepEqual(client.frames(), [
      "settings",
      `0 window +${(8 << 20) - 65_535}`,
      "settings ack",
      `1 ${okText}`,
      "1 data hello",
      "1 headers grpc-status: 0 end",
    ]);
    assert.equal(client.connection.callCount, 0);
  });

  test("ends with the last data, or with the headers, if nothing follows", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end), headers(3, post, end), headers(5, post, end));
    client.connection.respond(1, ok, bytesOf("hello"));
    client.connection.respond(3, ok, bytesOf(""));
    client.connection.start(5, ok);
    client.connection.write(5, bytesOf("hello"));
    client.connection.end(5);
    assert.deepEqual(client.frames(), [
      `1 ${okText}`,
      "1 data hello end",
      `3 ${okText} end`,
      `5 ${okText}`,
      "5 data hello",
      "5 data  end",
    ]);
  });

  test("has trailers in both directions", () => {
    const client = Http2Client.ready();
    client.send(headers(1), data(1, "hi"), headers(1, [["x", "y"]], end));
    assert.deepEqual(client.events(), ["1 request POST /a", "1 data hi", "1 end x: y"]);
  });

  test("has headers of several frames", () => {
    const client = Http2Client.ready();
    const block = encodeFields(post);
    client.send(
      frame(FrameType.headers, end, 1, block.subarray(0, 3)),
      frame(FrameType.continuation, 0, 1),
      frame(FrameType.continuation, 0, 1, block.subarray(3, 4)),
      frame(FrameType.continuation, Flag.endHeaders, 1, block.subarray(4)),
    );
    client.send(...cutHeaders(3, 5));
    assert.deepEqual(client.events(), ["1 request POST /a end", "3 request POST /a"]);
  });

  test("may have padding and a priority, which are ignored", () => {
    const client = Http2Client.ready();
    client.send(
      frame(FrameType.headers, Flag.endHeaders | Flag.padded | Flag.priority, 1, [
        ...[2, 0, 0, 0, 0, 9],
        ...encodeFields(post),
        ...[0, 0],
      ]),
      frame(FrameType.priority, 0, 7, [0, 0, 0, 0, 9]),
      frame(FrameType.data, Flag.padded | end, 1, [3, 0x68, 0x69, 0, 0, 0]),
      frame(0x77, 0xff, 1, [1, 2, 3]),
    );
    assert.deepEqual(client.events(), ["1 request POST /a", "1 data hi", "1 end"]);
  });

  test("is answered before its request is complete, and the client may keep sending", () => {
    const client = Http2Client.ready();
    client.send(headers(1));
    client.connection.respond(1, ok, bytesOf(""));
    assert.deepEqual(client.frames(), [`1 ${okText} end`]);
    client.send(number(FrameType.windowUpdate, 1, 10), data(1, "late"), headers(1, [["x", "y"]], end));
    assert.deepEqual(client.events(), ["1 request POST /a", "1 answered", "1 data late", "1 end x: y", "1 sent"]);
    assert.deepEqual(client.frames(), []);
  });

  test("is reset if its client keeps sending for too long after the response", () => {
    const client = Http2Client.ready();
    client.send(headers(1));
    client.connection.respond(1, ok, bytesOf(""));
    client.connection.reset(1, ErrorCode.noError);
    client.send(data(1, "late"), headers(1, [["x", "y"]], end));
    assert.deepEqual(client.events(), ["1 request POST /a", "1 answered", "1 closed noError"]);
    assert.deepEqual(client.frames(), [`1 ${okText} end`, "1 reset noError"]);
  });

  test("may wait for 100 Continue before it sends its body", () => {
    const client = Http2Client.ready();
    client.send(headers(1));
    client.connection.sendContinue(1);
    client.connection.respond(1, ok, bytesOf(""));
    client.connection.sendContinue(1);
    assert.deepEqual(client.frames(), ["1 headers :status: 100", `1 ${okText} end`]);
  });

  test("may be answered synchronously by its request handler", () => {
    const client = Http2Client.ready({}, (connection, streamId, event) => {
      if (event === "request") connection.respond(streamId, ok, bytesOf(""));
    });
    client.send(headers(1, post, end));
    assert.deepEqual(client.events(), ["1 request POST /a end", "1 sent"]);
  });

  test("ignores further responses, even if the first one is still waiting for the window", () => {
    const client = Http2Client.ready();
    client.send(settings([4, 3]), headers(1, post, end));
    client.connection.respond(1, ok, bytesOf("hello"));
    client.connection.respond(1, ok, bytesOf("other"), trailers);
    client.connection.write(1, bytesOf("more"));
    client.send(number(FrameType.windowUpdate, 1, 100));
    assert.deepEqual(client.frames().slice(1), [`1 ${okText}`, "1 data hel", "1 data lo end"]);
  });

  test("can't begin its response twice, or end it before it has begun", () => {
    const client = Http2Client.ready();
    client.send(headers(1), headers(3));
    client.connection.start(1, ok);
    assert.throws(() => client.connection.respond(1, ok, bytesOf("")), /begins only once/);
    assert.throws(() => client.connection.end(3, trailers), /has headers before it ends/);
  });

  test("whose headers are too large is answered with 431, which names the limit", () => {
    const client = Http2Client.ready({ headersMaxBytes: 300 });
    client.send(headers(1, [...post, ["x", "y".repeat(300)]], end), headers(3, post, end));
    assert.deepEqual(client.events(), ["3 request POST /a end"]);
    assert.deepEqual(client.frames(), [
      "1 headers :status: 431, content-type: application/json",
      '1 data {"code":"resource_exhausted","message":"Path and headers exceed 300 bytes (headersMaxBytes)"} end',
    ]);
  });
});

describe("flow control", () => {
  test("a response waits for the client's windows", () => {
    const client = Http2Client.ready();
    client.send(settings([4, 3]), headers(1, post, end));
    client.connection.respond(1, ok, bytesOf("hello"), trailers);
    assert.deepEqual(client.frames(), ["settings ack", `1 ${okText}`, "1 data hel"]);
    client.send(number(FrameType.windowUpdate, 1, 1));
    assert.deepEqual(client.frames(), ["1 data l"]);
    client.send(settings([4, 100]));
    assert.deepEqual(client.frames(), ["settings ack", "1 data o", "1 headers grpc-status: 0 end"]);
    assert.deepEqual(client.events(), ["1 request POST /a end", "1 sent"]);
  });

  test("a writer is told to wait, and when to resume", () => {
    const client = Http2Client.ready();
    client.send(settings([4, 3]), headers(1, post, end));
    client.connection.start(1, ok);
    assert.equal(client.connection.write(1, bytesOf("abc")), true);
    assert.equal(client.connection.write(1, bytesOf("def")), false);
    assert.equal(client.connection.write(1, bytesOf("ghi")), false);
    client.send(number(FrameType.windowUpdate, 1, 5));
    assert.deepEqual(client.events(), ["1 request POST /a end"]);
    client.send(number(FrameType.windowUpdate, 1, 1));
    assert.deepEqual(client.events(), ["1 writable"]);
    assert.deepEqual(client.frames().slice(2), ["1 data abc", "1 data def", "1 data gh", "1 data i"]);
  });

  test("responses share the window of the connection", () => {
    const client = Http2Client.ready();
    client.send(settings([4, 1 << 20]), headers(1, post, end), headers(3, post, end));
    client.connection.respond(1, ok, new Uint8Array(200_000));
    client.connection.respond(3, ok, new Uint8Array(200_000));
    client.frames();
    client.send(number(FrameType.windowUpdate, 0, 131_072));
    const streams = client.frames().map((text) => text.slice(0, 6));
    assert.deepEqual(streams, [...Array(4).fill("1 data"), ...Array(4).fill("3 data")]);
  });

  test("responses wait while the output is full", () => {
    const client = Http2Client.ready({ outputMaxBytes: 50 }, (connection, streamId) => {
      connection.respond(streamId, ok, bytesOf("x".repeat(60)));
    });
    client.send(headers(1, post, end), headers(3, post, end), headers(5, post, end));
    assert.equal(client.connection.callCount, 2);
    const first = client.connection.take();
    assert.equal(join(...first).length, 9 + 2 + 9 + 60);
    assert.equal(client.connection.callCount, 1);
    client.connection.take();
    client.connection.take();
    assert.equal(client.connection.callCount, 0);
    assert.deepEqual(client.connection.take(), []);
  });

  test("the client may send more when the handler has read", () => {
    const windows = { streamWindowBytes: 70_000, streamWindowMaxBytes: 70_000, connectionWindowBytes: 100_000 };
    const client = Http2Client.ready(windows);
    const kib16 = frame(FrameType.data, 0, 1, new Uint8Array(16_000));
    client.send(headers(1), kib16, kib16, kib16);
    client.connection.consumed(1, 34_999);
    assert.deepEqual(client.frames(), []);
    client.connection.consumed(1, 1);
    assert.deepEqual(client.frames(), ["1 window +35000"]);
    // When a call is over, its unread data counts as read.
    client.send(number(FrameType.resetStream, 1, ErrorCode.cancel));
    client.connection.handlerEnded(1);
    client.send(headers(3), frame(FrameType.data, 0, 3, new Uint8Array(2000)));
    client.connection.consumed(3, 2000);
    assert.deepEqual(client.frames(), ["0 window +50000"]);
  });

  test("the window of a call grows if it is read faster than data comes", () => {
    const client = Http2Client.ready({ streamWindowBytes: 70_000, streamWindowMaxBytes: 200_000 });
    const send = (bytes: number) => {
      for (let left = bytes; left > 0; left -= 10_000) client.send(frame(FrameType.data, 0, 1, new Uint8Array(10_000)));
    };
    const read = (bytes: number) => {
      client.connection.consumed(1, bytes);
      return client.frames();
    };
    client.send(headers(1));
    send(60_000);
    assert.deepEqual(read(40_000), ["1 window +40000"]);
    send(10_000);
    assert.deepEqual(read(30_000), []);
    send(10_000);
    assert.deepEqual(read(10_000), ["1 window +110000"]);
    send(70_000);
    assert.deepEqual(read(70_000), ["1 window +130000"]);
    send(100_000);
    assert.deepEqual(read(100_000), ["1 window +100000"]);
  });

  test("data that a handler claims frees the window of the connection, but not the window of the call", () => {
    const windows = { streamWindowBytes: 70_000, streamWindowMaxBytes: 70_000, connectionWindowBytes: 70_000 };
    const client = Http2Client.ready(windows);
    const kib16 = frame(FrameType.data, 0, 1, new Uint8Array(16_000));
    client.send(headers(1), kib16, kib16, kib16);
    client.connection.claimed(1, 40_000);
    assert.deepEqual(client.frames(), ["0 window +40000"]);
    client.connection.consumed(1, 48_000);
    assert.deepEqual(client.frames(), ["1 window +48000"]);
    // Data that was claimed and then consumed extends the connection's window only once.
    client.send(
      headers(3),
      frame(FrameType.data, 0, 3, new Uint8Array(16_000)),
      frame(0, 0, 3, new Uint8Array(10_999)),
    );
    client.connection.consumed(3, 26_999);
    assert.deepEqual(client.frames(), []);
    client.send(frame(FrameType.data, 0, 3, new Uint8Array(1)));
    client.connection.claimed(3, 1);
    assert.deepEqual(client.frames(), ["0 window +35000"]);
  });

  test("padding, and data for closed calls, are returned to the window", () => {
    const windows = { streamWindowBytes: 70_000, streamWindowMaxBytes: 70_000, connectionWindowBytes: 70_000 };
    const client = Http2Client.ready(windows);
    client.send(headers(1), headers(3));
    client.connection.reset(3, ErrorCode.cancel);
    client.frames();
    const padded = frame(FrameType.data, Flag.padded, 1, [255, ...new Uint8Array(255)]);
    for (let i = 0; i < 137; i++) client.send(padded);
    assert.deepEqual(client.frames(), ["0 window +35072", "1 window +35072"]);
    for (let i = 0; i < 137; i++) client.send(frame(FrameType.data, 0, 3, new Uint8Array(256)));
    assert.deepEqual(client.frames(), ["0 window +35072"]);
  });
});

describe("a call that is cancelled", () => {
  test("notifies its handler, and counts until the handler has ended", () => {
    const client = Http2Client.ready({ concurrentStreamsMax: 1 });
    client.send(headers(1), number(FrameType.resetStream, 1, ErrorCode.cancel), headers(3));
    assert.deepEqual(client.events(), ["1 request POST /a", "1 closed cancel"]);
    assert.deepEqual(client.frames(), ["3 reset refusedStream"]);
    client.connection.respond(1, ok, bytesOf("late"));
    client.send(headers(5));
    assert.deepEqual(client.events(), ["5 request POST /a"]);
    assert.deepEqual(client.frames(), []);
  });

  test("gets nothing of a response that waits for the window", () => {
    const client = Http2Client.ready({ outputMaxBytes: 50 });
    client.send(headers(1, post, end), headers(3, post, end));
    client.connection.respond(1, ok, bytesOf("x".repeat(60)));
    client.connection.respond(3, ok, bytesOf("hello"), trailers);
    client.send(number(FrameType.resetStream, 3, ErrorCode.cancel));
    assert.deepEqual(client.frames(), [`1 ${okText}`, `1 data ${"x".repeat(60)} end`]);
    assert.equal(client.connection.callCount, 0);
  });

  test("costs nothing: a client that cancels 100,000 keeps its connection and its other calls", () => {
    const client = Http2Client.ready({ concurrentStreamsMax: 2 }, (connection, streamId, event) => {
      if (event === "closed") connection.handlerEnded(streamId);
    });
    client.send(headers(1));
    for (let streamId = 3; streamId < 200_000; streamId += 2) {
      client.send(headers(streamId), number(FrameType.resetStream, streamId, ErrorCode.cancel));
    }
    client.send(data(1, "hi", end));
    client.connection.respond(1, ok, bytesOf(""));
    assert.deepEqual(client.events().slice(-3), ["1 data hi", "1 end", "1 sent"]);
    assert.deepEqual(client.frames(), [`1 ${okText} end`]);
  });
});

describe("control replies count as queued until they are taken", () => {
  const floods = {
    pings: () => [frame(FrameType.ping, 0, 0, new Uint8Array(8))],
    settings: () => [settings()],
    "wrong frames": (streamId: number) => [headers(streamId, [])],
    "requests that get 100 Continue": (streamId: number) => [headers(streamId), reset(streamId)],
  };
  for (const [what, next] of Object.entries(floods))
    test(what, () => {
      const client = Http2Client.ready({ controlFramesMax: 2 }, (connection, streamId, event) => {
        if (event === "request") connection.sendContinue(streamId);
        if (event === "closed") connection.handlerEnded(streamId);
      });
      for (let streamId = 1; streamId < 20; streamId += 2) {
        client.send(join(...next(streamId)));
        assert.ok(client.frames().length > 0);
      }
      for (let streamId = 21; streamId < 29; streamId += 2) client.send(join(...next(streamId)));
      assert.match(client.events().at(-1) ?? "", /^over: .* controlFramesMax \(2\)$/);
    });
});

test("a client that sends requests and reads no responses costs little memory, and is told why it is disconnected", () => {
  const client = Http2Client.ready({}, (connection, streamId) => connection.respond(streamId, ok, new Uint8Array(0)));
  let streamId = 1;
  for (; streamId < 200_000; streamId += 2) client.send(headers(streamId, post, end));
  assert.match(
    client.events().at(-1) ?? "",
    /^over: the client is not reading: unsent replies exceed controlFramesMax/,
  );
  const bytes = client.connection.take().reduce((sum, { length }) => sum + length, 0);
  assert.ok(bytes < 500_000, `${bytes} bytes were kept`);
});

test("a response that is cancelled by the end of another one is not sent", () => {
  const client = Http2Client.ready({ outputMaxBytes: 50 }, (connection, streamId, event) => {
    if (streamId === 3 && event === "sent") connection.reset(5, ErrorCode.cancel);
  });
  client.send(headers(1, post, end), headers(3, post, end), headers(5, post, end));
  for (const streamId of [1, 3, 5]) client.connection.respond(streamId, ok, bytesOf("x".repeat(60)));
  assert.deepEqual(client.frames().slice(2), [`3 ${okText}`, `3 data ${"x".repeat(60)} end`, "5 reset cancel"]);
});

describe("the end of a connection", () => {
  test("drain() serves open calls and those in flight, and no others", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end));
    client.connection.drain("idle");
    assert.deepEqual(client.frames(), ["goAway 2147483647 noError: idle", "ping"]);
    client.send(headers(3, post, end), frame(FrameType.ping, Flag.acknowledge, 0, bytesOf("  drain ")));
    assert.deepEqual(client.frames(), ["goAway 3 noError: idle"]);
    // The client sent these before it saw the GOAWAY. The last header block refers to the previous one.
    client.send(headers(5), data(5, "hi"), headers(5, [["x", "y"]], end));
    client.send(frame(FrameType.headers, 4, 7, bytesOf("@\x01x\x01y")), frame(FrameType.headers, 4, 9, [0xbe]));
    client.connection.respond(3, ok, bytesOf(""));
    client.connection.respond(1, ok, bytesOf(""));
    assert.deepEqual(client.events(), ["1 request POST /a end", "3 request POST /a end", "3 sent", "1 sent", "over"]);
    assert.deepEqual(client.frames(), [`3 ${okText} end`, `1 ${okText} end`]);
  });

  for (const closes of [false, true]) {
    const said = closes ? ["goAway 2147483647 noError: ", "ping"] : ["goAway 2147483647 noError: "];
    const what = closes ? "that the connection closes" : "to go elsewhere";

    test(`a client is told ${what} with its last response, because some clients fail all open calls on GOAWAY`, () => {
      const client = Http2Client.ready();
      client.connection.leave({ closes, isOverdue: false });
      assert.deepEqual(client.frames(), []);
      client.send(headers(1, post, end), headers(3, post, end));
      client.connection.respond(1, ok, bytesOf(""));
      client.connection.respond(3, ok, bytesOf(""));
      assert.deepEqual(client.frames(), [`1 ${okText} end`, `3 ${okText} end`, ...said]);
    });

    test(`a gRPC client is told ${what} at once, and any other client when that is overdue`, () => {
      for (const [type, isOverdue] of [
        ["application/grpc", false],
        ["application/proto", true],
      ] as const) {
        const client = Http2Client.ready();
        client.send(headers(1, [...post, ["content-type", type]], end));
        client.connection.leave({ closes, isOverdue });
        client.connection.leave({ closes, isOverdue });
        assert.deepEqual(client.frames(), said);
      }
    });

    test(`connect-node is told ${what} during a call, because a GOAWAY between calls makes it fail the next call`, () => {
      const client = Http2Client.ready();
      const fields: HeaderFields = [...post, ["user-agent", "connect-es/2.1.2"], ["content-type", "application/grpc"]];
      client.send(headers(1, fields, end));
      client.connection.respond(1, ok, bytesOf(""));
      client.connection.leave({ closes, isOverdue: false });
      assert.deepEqual(client.frames(), [`1 ${okText} end`]);
      client.send(headers(3, fields, end));
      assert.deepEqual(client.frames(), said);
    });
  }

  test("never raises the last stream id of an earlier GOAWAY", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end), frame(FrameType.goAway, 0, 0, new Uint8Array(8)));
    assert.deepEqual(client.frames(), ["goAway 1 noError: "]);
    client.connection.leave({ closes: false, isOverdue: true });
    client.connection.drain();
    assert.deepEqual(client.frames(), ["goAway 1 noError: ", "ping"]);
  });

  test("comes after the last response when the client sends GOAWAY", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end), frame(FrameType.goAway, 0, 0, new Uint8Array(8)));
    assert.deepEqual(client.events(), ["1 request POST /a end"]);
    client.connection.respond(1, ok, bytesOf(""));
    assert.deepEqual(client.events(), ["1 sent", "over"]);
    assert.deepEqual(client.frames(), ["goAway 1 noError: ", `1 ${okText} end`]);
  });

  test("ends all calls", () => {
    for (const [finish, said] of [
      [(connection: ServerConnection) => connection.disconnected(), []],
      [(connection: ServerConnection) => connection.goAway("silent"), ["goAway 3 noError: silent"]],
    ] as const) {
      const client = Http2Client.ready();
      client.send(headers(1, post, end), headers(3));
      client.events();
      finish(client.connection);
      assert.deepEqual(client.events().slice(0, 2), ["1 closed cancel", "3 closed cancel"]);
      client.connection.respond(1, ok, bytesOf("late"));
      client.connection.write(3, bytesOf("late"));
      client.send(headers(5));
      assert.deepEqual(client.events(), []);
      assert.deepEqual(client.frames(), said);
    }
  });

  test("comes after the last response when the client has half-closed, which cancels incomplete requests", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end), headers(3));
    client.connection.inputEnded();
    client.connection.handlerEnded(3);
    assert.deepEqual(client.events(), ["1 request POST /a end", "3 request POST /a", "3 closed cancel"]);
    client.connection.respond(1, ok, bytesOf(""));
    assert.deepEqual(client.events(), ["1 sent", "over"]);
    assert.deepEqual(client.frames(), ["goAway 3 noError: ", `1 ${okText} end`]);
  });

  test("comes at once when the client sends GOAWAY and half-closes", () => {
    const client = Http2Client.ready();
    client.send(headers(1, post, end), frame(FrameType.goAway, 0, 0, new Uint8Array(8)));
    client.connection.inputEnded();
    assert.deepEqual(client.events(), ["1 request POST /a end", "1 closed cancel", "over"]);
  });

  test("pings are acknowledged, and acknowledgements get no reply", () => {
    const client = Http2Client.ready();
    client.send(frame(FrameType.ping, 0, 0, bytesOf("12345678")));
    client.connection.ping();
    client.send(frame(FrameType.ping, Flag.acknowledge, 0, bytesOf("  alive?")));
    assert.deepEqual(client.frames(), ["ping ack", "ping"]);
  });
});

const withField = (name: string, value: string): HeaderFields => [...post, [name, value]];
const without = (name: string): HeaderFields => post.filter(([field]) => field !== name);

/** Errors that end only one call. Each is sent on stream 1. */
const streamErrors: readonly { name: string; frames: readonly Uint8Array[]; code?: string }[] = [
  { name: "a name in upper case", frames: [headers(1, withField("Accept", "x"))] },
  { name: "a name with a space", frames: [headers(1, withField("a b", "x"))] },
  { name: "a path with a space at its end", frames: [headers(1, [[":path", "/a "], ...without(":path")])] },
  { name: "an unknown pseudo-header", frames: [headers(1, [[":x", "y"], ...post])] },
  { name: "a response's pseudo-header", frames: [headers(1, [[":status", "200"], ...post])] },
  { name: "a pseudo-header after regular headers", frames: [headers(1, [["accept", "x"], ...post])] },
  ...[":method", ":scheme", ":path"].map((field) => ({
    name: `no ${field}`,
    frames: [headers(1, without(field))],
  })),
  ...post.map(([field, value]) => ({ name: `two ${field}`, frames: [headers(1, [[field, value], ...post])] })),
  { name: "an empty path", frames: [headers(1, [[":path", ""], ...without(":path")])] },
  { name: "a path that is an absolute URL", frames: [headers(1, [[":path", "http://a/"], ...without(":path")])] },
  { name: "a user in the authority", frames: [headers(1, [[":authority", "me@here"], ...without(":authority")])] },
  { name: "CONNECT with a path", frames: [headers(1, [[":method", "CONNECT"], ...without(":method")])] },
  ...["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"].map((field) => ({
    name: `the field ${field}`,
    frames: [headers(1, withField(field, "x"))],
  })),
  { name: "te other than trailers", frames: [headers(1, withField("te", "gzip"))] },
  { name: "a content-length that is not a number", frames: [headers(1, withField("content-length", "1x"))] },
  {
    name: "two values of content-length",
    frames: [headers(1, [...withField("content-length", "1"), ["content-length", "2"]])],
  },
  { name: "less than content-length, without a body", frames: [headers(1, withField("content-length", "1"), end)] },
  { name: "less than content-length", frames: [headers(1, withField("content-length", "3")), data(1, "hi", end)] },
  { name: "more than content-length", frames: [headers(1, withField("content-length", "1")), data(1, "hi")] },
  { name: "a second header block that doesn't end the stream", frames: [headers(1), headers(1)] },
  { name: "a pseudo-header in the trailers", frames: [headers(1), headers(1, post, end)] },
  { name: "DATA after END_STREAM", frames: [headers(1, post, end), data(1, "hi")], code: "streamClosed" },
  { name: "trailers after END_STREAM", frames: [headers(1, post, end), headers(1, [], end)], code: "streamClosed" },
  { name: "a window extended by 0", frames: [headers(1), number(FrameType.windowUpdate, 1, 0)] },
  {
    name: "a window that is too large",
    frames: [headers(1), number(FrameType.windowUpdate, 1, 0x7fff_ffff)],
    code: "flowControlError",
  },
  {
    name: "more data than the window",
    frames: [headers(1), ...Array(5).fill(frame(FrameType.data, 0, 1, new Uint8Array(16_000)))],
    code: "flowControlError",
  },
  {
    name: "PRIORITY of a wrong length",
    frames: [headers(1), frame(FrameType.priority, 0, 1, [1])],
    code: "frameSizeError",
  },
];

describe("an error in a call ends only that call", () => {
  for (const { name, frames, code = "protocolError" } of streamErrors)
    test(name, () => {
      const client = Http2Client.ready({ streamWindowBytes: 70_000 });
      client.send(...frames, headers(3));
      assert.deepEqual(client.frames(), [`1 reset ${code}`]);
      const events = client.events();
      assert.equal(events.at(-1), "3 request POST /a");
      if (events.length > 1) assert.ok(events.includes(`1 closed ${code}`));
    });
});

const reset = (streamId: number) => number(FrameType.resetStream, streamId, ErrorCode.cancel);
const kib16 = frame(FrameType.data, 0, 1, new Uint8Array(16_000));

/** Errors that end the connection: the error code, and a part of the message for the client. */
const connectionErrors: readonly { name: string; frames: readonly Uint8Array[]; says: string }[] = [
  { name: "a frame that is too large", frames: [Uint8Array.of(0, 0x40, 1, 0, 0, 0, 0, 0, 1)], says: "frameSizeError" },
  {
    name: "PUSH_PROMISE from the client",
    frames: [frame(FrameType.pushPromise, 4, 1, [0, 0, 0, 2])],
    says: "protocolError",
  },
  { name: "an even stream id", frames: [headers(2)], says: "protocolError: a client can't open stream 2" },
  { name: "headers on stream 0", frames: [headers(0)], says: "protocolError" },
  {
    name: "a stream id below an earlier one",
    frames: [headers(5), headers(3)],
    says: "protocolError: stream 3 comes after stream 5",
  },
  { name: "headers for a closed stream", frames: [headers(1), reset(1), headers(1)], says: "streamClosed" },
  { name: "data on stream 0", frames: [data(0, "hi")], says: "protocolError" },
  { name: "data for an idle stream", frames: [data(1, "hi")], says: "protocolError" },
  { name: "RST_STREAM for an idle stream", frames: [reset(1)], says: "protocolError" },
  { name: "RST_STREAM on stream 0", frames: [reset(0)], says: "protocolError" },
  { name: "a short RST_STREAM", frames: [headers(1), frame(FrameType.resetStream, 0, 1)], says: "frameSizeError" },
  { name: "a window for an idle stream", frames: [number(FrameType.windowUpdate, 1, 1)], says: "protocolError" },
  { name: "a window extended by 0", frames: [number(FrameType.windowUpdate, 0, 0)], says: "protocolError" },
  { name: "a window that is too large", frames: [number(8, 0, 0x7fff_ffff)], says: "flowControlError" },
  { name: "a short WINDOW_UPDATE", frames: [frame(FrameType.windowUpdate, 0, 0, [1])], says: "frameSizeError" },
  { name: "PRIORITY on stream 0", frames: [frame(FrameType.priority, 0, 0, [0, 0, 0, 1, 1])], says: "protocolError" },
  { name: "a stream that depends on itself", frames: [frame(2, 0, 1, [0, 0, 0, 1, 1])], says: "protocolError" },
  { name: "a short PRIORITY", frames: [frame(FrameType.priority, 0, 1, [1])], says: "frameSizeError" },
  { name: "a short PING", frames: [frame(FrameType.ping, 0, 0, [1])], says: "frameSizeError" },
  { name: "PING on a stream", frames: [frame(FrameType.ping, 0, 1, new Uint8Array(8))], says: "protocolError" },
  { name: "a short GOAWAY", frames: [frame(FrameType.goAway, 0, 0, [1])], says: "frameSizeError" },
  { name: "GOAWAY on a stream", frames: [frame(FrameType.goAway, 0, 1, new Uint8Array(8))], says: "protocolError" },
  { name: "settings on a stream", frames: [frame(FrameType.settings, 0, 1)], says: "protocolError" },
  { name: "settings of a wrong length", frames: [frame(FrameType.settings, 0, 0, [1])], says: "frameSizeError" },
  {
    name: "a SETTINGS acknowledgement with a payload",
    frames: [frame(FrameType.settings, 1, 0, [1])],
    says: "frameSizeError",
  },
  { name: "SETTINGS_ENABLE_PUSH of 2", frames: [settings([2, 2])], says: "protocolError" },
  { name: "a window setting that is too large", frames: [settings([4, 0x8000_0000])], says: "flowControlError" },
  { name: "a frame size that is too small", frames: [settings([5, 16_383])], says: "protocolError" },
  { name: "a frame size that is too large", frames: [settings([5, 0x100_0000])], says: "protocolError" },
  {
    name: "a setting that makes a window too large",
    frames: [headers(1), number(FrameType.windowUpdate, 1, 0x7fff_0000), settings([4, 0x7fff_ffff])],
    says: "flowControlError",
  },
  { name: "more padding than payload", frames: [headers(1), frame(0, 8, 1, [2, 0])], says: "protocolError" },
  { name: "padding without its length", frames: [headers(1), frame(0, 8, 1)], says: "frameSizeError" },
  { name: "a bad header block", frames: [frame(1, 4, 1, [0x80])], says: "compressionError" },
  { name: "headers that are interrupted", frames: [frame(1, 0, 1), data(1, "hi")], says: "protocolError" },
  { name: "CONTINUATION on another stream", frames: [frame(1, 0, 1), frame(9, 4, 3)], says: "protocolError" },
  { name: "CONTINUATION alone", frames: [headers(1), frame(9, 4, 1)], says: "protocolError" },
  {
    name: "headers that never end",
    frames: [frame(1, 0, 1), ...Array(20_000).fill(frame(9, 0, 1))],
    says: "enhanceYourCalm: the headers of a call are much larger than headersMaxBytes (65536)",
  },
  {
    name: "more data than the window",
    frames: [headers(1), kib16, kib16, kib16, kib16, kib16],
    says: "flowControlError",
  },
  {
    name: "pings whose acknowledgements are not read",
    frames: Array(10_002).fill(frame(FrameType.ping, 0, 0, new Uint8Array(8))),
    says: "enhanceYourCalm: the client is not reading: unsent replies exceed controlFramesMax (10000)",
  },
];

describe("an error of the connection ends it", () => {
  for (const { name, frames, says } of connectionErrors)
    test(name, () => {
      const client = Http2Client.ready({ connectionWindowBytes: 65_535 });
      client.send(...frames);
      const last = client.frames().at(-1) ?? "";
      assert.match(last, /^goAway \d+ /);
      assert.equal(last.replace(/^goAway \d+ /, "").slice(0, says.length), says);
      assert.match(client.events().at(-1) ?? "", /^over: ./);
    });

  test("a client that speaks another protocol", () => {
    const client = new Http2Client();
    client.send(bytesOf("GET / HTTP/1.1\r\n"));
    assert.match(client.frames().at(-1) ?? "", /^goAway 0 protocolError: the client does not speak HTTP\/2/);
  });

  test("a client that does not begin with its settings", () => {
    for (const first of [headers(1), frame(FrameType.settings, Flag.acknowledge, 0)]) {
      const client = new Http2Client();
      client.send(preface, first);
      assert.match(client.frames().at(-1) ?? "", /^goAway 0 protocolError: the first frame/);
    }
  });
});

/** Frames that are mostly valid, for calls that are mostly open, so that few runs end early with an error. */
const anyFrames = fc.array(
  fc.oneof(
    {
      weight: 5,
      arbitrary: fc.tuple(anyStream(), fc.constantFrom(0, end)).map(([id, flags]) => headers(id, post, flags)),
    },
    {
      weight: 5,
      arbitrary: fc.tuple(anyStream(), fc.constantFrom(0, end)).map(([id, flags]) => data(id, "hi", flags)),
    },
    anyStream().map(reset),
    fc.tuple(fc.oneof(anyStream(), fc.constant(0)), fc.nat({ max: 5 })).map(([id, more]) => number(8, id, more)),
    fc.nat({ max: 20 }).map((window) => settings([4, window])),
    fc.constant(frame(FrameType.ping, 0, 0, bytesOf("12345678"))),
    fc.tuple(anyStream(), fc.nat({ max: 40 })).map(([id, at]) => join(...cutHeaders(id, at))),
    fc
      .tuple(fc.nat({ max: 10 }), fc.nat({ max: 255 }), anyStream(), fc.uint8Array({ maxLength: 12 }))
      .map(([type, flags, id, payload]) => frame(type, flags, id, payload)),
  ),
  { maxLength: 30 },
);

function anyStream() {
  return fc.nat({ max: 6 }).map((i) => 2 * i + 1);
}

function cutHeaders(streamId: number, at: number): Uint8Array[] {
  const block = encodeFields(post);
  return [
    frame(FrameType.headers, 0, streamId, block.subarray(0, at)),
    frame(FrameType.continuation, Flag.endHeaders, streamId, block.subarray(at)),
  ];
}

describe("whatever a client sends", () => {
  const options = { concurrentStreamsMax: 3, outputMaxBytes: 200 };

  test("the result doesn't depend on how the bytes are chunked", async () => {
    await fc.assert(
      fc.property(anyFrames, fc.array(fc.nat({ max: 100 })), (frames, lengths) => {
        const bytes = join(preface, settings(), ...frames);
        const results = [[bytes], cutBytes(bytes, lengths)].map((pieces) => {
          const client = new Http2Client(options, answer);
          client.send(...pieces);
          return { frames: client.frames(), events: client.events(), calls: client.connection.callCount };
        });
        assert.deepEqual(results[1], results[0]);
      }),
    );
  });

  test("any bytes, in any chunks, get responses or an error, and need little memory", async () => {
    const begun = anyFrames.map((frames) => join(preface, settings(), ...frames));
    const noise = fc.uint8Array({ maxLength: 300 });
    const anyBytes = fc.oneof(
      { weight: 5, arbitrary: withFaults(begun) },
      { weight: 3, arbitrary: fc.tuple(begun, noise).map((parts) => join(...parts)) },
      noise,
    );
    await fc.assert(
      fc.property(anyBytes, fc.array(fc.nat({ max: 60 })), (bytes, lengths) => {
        const client = new Http2Client(options, (connection, streamId, event) => {
          answer(connection, streamId, event);
          if (event === "closed") connection.handlerEnded(streamId);
        });
        const pieces = cutBytes(bytes, lengths);
        const allocated = allocatedBy(() => client.send(...pieces));
        // An incomplete frame needs room for its payload, and replies may be longer than the frames that cause them.
        assert.ok(allocated < 2 * frameMinMaxBytes + 20 * bytes.length, `${allocated} bytes for ${bytes.length}`);
        assert.ok(client.connection.callCount <= options.concurrentStreamsMax);
        const error = client.events().find((event) => event.startsWith("over: "));
        const last = client.frames().at(-1) ?? "";
        if (error !== undefined) assert.match(last, /^goAway \d+ [a-zA-Z]+: ./);
        client.connection.disconnected();
        assert.equal(client.connection.callCount, 0);
      }),
      { numRuns: 2_000 },
    );
  });

  test("it gets responses or an error, and each call ends once", async () => {
    await fc.assert(
      fc.property(anyFrames, (frames) => {
        const client = new Http2Client(options, (connection, streamId, event) => {
          answer(connection, streamId, event);
          if (event === "closed") connection.handlerEnded(streamId);
        });
        client.send(preface, settings(), ...frames);
        assert.ok(client.connection.callCount <= options.concurrentStreamsMax);
        client.frames();
        client.connection.disconnected();
        assert.equal(client.connection.callCount, 0);
        const events = client.events();
        const count = (pattern: RegExp) => events.filter((event) => pattern.test(event)).length;
        assert.equal(count(/^\d+ (?:sent|closed)/), count(/^\d+ request/));
        assert.equal(count(/^over/), 1);
      }),
    );
  });
});
