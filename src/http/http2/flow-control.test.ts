import assert from "node:assert/strict";
import { test } from "node:test";
import { Http2Client } from "../../../test/support/http2-client.ts";
import { bytesOf, frame, headers, number, post, settings } from "../../../test/support/http2-frames.ts";
import fc from "../../../test/support/properties.ts";
import { ErrorCode } from "./errors.ts";
import { Flag, FrameType } from "./frames.ts";
import { encodeFields, responseHeaders } from "./hpack.ts";

const ok = responseHeaders(200, []);
const end = Flag.endStream;
const streamIds = [3, 5, 7];
const anyStream = fc.constantFrom(...streamIds);

/** A client's view of the send windows of the connection (0) and of each stream. */
class Windows {
  readonly #bytes = new Map<number, number>();

  constructor(connectionBytes: number, streamBytes: number) {
    for (const streamId of streamIds) this.#bytes.set(streamId, streamBytes);
    this.#bytes.set(0, connectionBytes);
  }

  get(streamId: number): number {
    return this.#bytes.get(streamId) ?? 0;
  }

  extend(streamId: number, bytes: number): void {
    this.#bytes.set(streamId, this.get(streamId) + bytes);
  }

  /** Subtracts data from the stream's window and the connection's. Returns false if either is too small. */
  use(streamId: number, bytes: number): boolean {
    if (bytes > Math.min(this.get(0), this.get(streamId))) return false;
    this.extend(0, -bytes);
    this.extend(streamId, -bytes);
    return true;
  }
}

const responseSteps = fc.array(
  fc.record({
    kind: fc.constantFrom("write", "write", "write", "end", "extend", "extendAll", "resize"),
    streamId: anyStream,
    bytes: fc.integer({ min: 1, max: 60 }),
  }),
  { maxLength: 40 },
);

test("responses respect the client's windows, and arrive whole once those are large enough", async () => {
  await fc.assert(
    fc.property(responseSteps, fc.integer({ min: 1, max: 100 }), (steps, outputMaxBytes) => {
      const client = Http2Client.ready({ outputMaxBytes });
      // A first response leaves 100 bytes of the connection's window.
      client.send(headers(1, post, end));
      client.connection.respond(1, ok, new Uint8Array(65_535 - 100));
      client.frames();

      let streamWindow = 20;
      const windows = new Windows(100, streamWindow);
      const written = new Map(streamIds.map((streamId) => [streamId, ""]));
      const received = new Map(written);
      const ended = new Set<number>();
      const read = () => {
        for (const text of client.frames()) {
          const [, id, payload = ""] = /^(\d+) data (\w+)/.exec(text) ?? [];
          if (id === undefined) continue;
          assert.ok(windows.use(Number(id), payload.length), `${text} exceeds the window`);
          received.set(Number(id), received.get(Number(id)) + payload);
        }
      };
      const extend = (streamId: number, bytes: number) => {
        windows.extend(streamId, bytes);
        client.send(number(FrameType.windowUpdate, streamId, bytes));
      };

      client.send(settings([4, streamWindow]), ...streamIds.map((streamId) => headers(streamId, post, end)));
      for (const streamId of streamIds) client.connection.start(streamId, ok);
      for (const { kind, streamId, bytes } of steps) {
        if (kind === "write" && !ended.has(streamId)) {
          const before = written.get(streamId) ?? "";
          const text = Array.from({ length: bytes }, (_, i) => ((before.length + i) % 36).toString(36)).join("");
          client.connection.write(streamId, bytesOf(text));
          written.set(streamId, before + text);
        }
        if (kind === "end") {
          client.connection.end(streamId, encodeFields([["x", "y"]]));
          ended.add(streamId);
        }
        if (kind === "extend") extend(streamId, bytes);
        if (kind === "extendAll") extend(0, bytes);
        if (kind === "resize") {
          for (const id of streamIds) windows.extend(id, bytes - streamWindow);
          streamWindow = bytes;
          client.send(settings([4, bytes]));
        }
        read();
      }
      for (const streamId of [0, ...streamIds]) extend(streamId, 5000);
      read();
      assert.deepEqual(received, written);
      assert.equal(client.connection.callCount, streamIds.length - ended.size);
    }),
  );
});

const requestSteps = fc.array(
  fc.record({
    kind: fc.constantFrom("send", "send", "send", "send", "read", "read", "cancel", "answer"),
    streamId: anyStream,
    bytes: fc.nat({ max: 16_000 }),
    padding: fc.nat({ max: 255 }),
  }),
  { maxLength: 60 },
);

test("the windows of requests are restored, however the calls end", async () => {
  await fc.assert(
    fc.property(requestSteps, (steps) => {
      const windowBytes = 70_000;
      const client = Http2Client.ready({ connectionWindowBytes: windowBytes, streamWindowBytes: windowBytes });
      const windows = new Windows(windowBytes, windowBytes);
      const unread = new Map<number, number>();
      const cancelled = new Set<number>();
      client.send(...streamIds.map((streamId) => headers(streamId)));
      for (const { kind, streamId, bytes, padding } of steps) {
        const isSent = kind === "send" && !cancelled.has(streamId) && windows.use(streamId, 1 + bytes + padding);
        if (isSent) {
          client.send(frame(FrameType.data, Flag.padded, streamId, [padding, ...new Uint8Array(bytes + padding)]));
          unread.set(streamId, (unread.get(streamId) ?? 0) + bytes);
        }
        if (kind === "read") {
          const readBytes = Math.min(bytes, unread.get(streamId) ?? 0);
          client.connection.consumed(streamId, readBytes);
          unread.set(streamId, (unread.get(streamId) ?? 0) - readBytes);
        }
        if (kind === "cancel") {
          client.send(number(FrameType.resetStream, streamId, ErrorCode.cancel));
          cancelled.add(streamId);
        }
        if (kind === "answer") client.connection.respond(streamId, ok, bytesOf(""));
        for (const text of client.frames()) {
          const [, id, moreBytes] = /^(\d+) window \+(\d+)/.exec(text) ?? [];
          if (id !== undefined) windows.extend(Number(id), Number(moreBytes));
        }
      }
      for (const streamId of streamIds) {
        client.connection.respond(streamId, ok, bytesOf(""));
        client.connection.reset(streamId, ErrorCode.noError);
      }
      for (const text of client.frames()) {
        const [, moreBytes] = /^0 window \+(\d+)/.exec(text) ?? [];
        if (moreBytes !== undefined) windows.extend(0, Number(moreBytes));
      }
      assert.equal(client.connection.callCount, 0);
      assert.ok(windows.get(0) > windowBytes / 2);
    }),
  );
});
