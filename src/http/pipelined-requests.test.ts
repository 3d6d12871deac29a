import assert from "node:assert/strict";
import * as net from "node:net";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { until } from "../../test/support/until.ts";
import type { Exchange } from "./exchange.ts";
import { Port } from "./port.ts";

const settings = {
  connectionsMax: 10,
  callsPerConnectionMax: 10_000,
  headersMaxBytes: 10_000,
  windowBytes: 65_535,
  idleTimeoutMs: 75_000,
  pingIntervalMs: 20_000,
};

const head = (url: string, bytes: number) => `POST ${url} HTTP/1.1\r\nhost: a\r\ncontent-length: ${bytes}\r\n\r\n`;
const post = (url: string, bytes: number) => head(url, bytes) + "x".repeat(bytes);

/** `events` gets the URL of a request when it starts, and the size of its body when it is answered. */
async function withConnection(body: (socket: net.Socket, events: (string | number)[]) => Promise<void>): Promise<void> {
  const events: (string | number)[] = [];
  const listener = (exchange: Exchange) => {
    events.push(exchange.url);
    let bytes = 0;
    const answer = () => {
      events.push(bytes);
      void exchange.send(200, exchange.url === "/close" ? { connection: "close" } : {}, []);
    };
    if (exchange.url === "/reject") void exchange.send(400, {}, []);
    else if (exchange.url !== "/hang") {
      exchange.read({ data: (chunk) => (bytes += chunk.length), end: () => setImmediate(answer) });
    }
  };
  const port = new Port({ clock: new ManualClock(), answerStallMaxMs: 30_000, settings, listener, onRejected() {} });
  const socket = net.connect((await port.listen("127.0.0.1", 0)).port, "127.0.0.1");
  socket.on("error", () => {}).resume();
  try {
    await body(socket, events);
  } finally {
    socket.destroy();
    await until(() => port.connections === 0);
    await port.close();
  }
}

test("pipelined requests run one at a time, until a response closes the connection", () =>
  withConnection(async (socket, events) => {
    socket.write(`${head("/a", 2)}x`);
    await until(() => events.length > 0);
    socket.write(`x${post("/b", 1)}${post("/c", 2_000_000)}${post("/close", 3)}${post("/d", 1)}`);
    await until(() => socket.destroyed);
    assert.deepEqual(events, ["/a", 2, "/b", 1, "/c", 2_000_000, "/close", 3]);
  }));

test("a request doesn't run behind one that was rejected before its body arrived", () =>
  withConnection(async (socket, events) => {
    socket.write(head("/reject", 1));
    await until(() => events.length > 0);
    socket.write(`x${post("/a", 1)}`);
    await until(() => socket.destroyed);
    assert.deepEqual(events, ["/reject"]);
  }));

test("small chunked bodies count by their size", () =>
  withConnection(async (socket, events) => {
    socket.write("POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n".repeat(100));
    await until(() => events.length === 200);
    assert.equal(events.join(""), "/1".repeat(100));
  }));

test("a connection is closed when its waiting requests hold too much memory", () =>
  withConnection(async (socket, events) => {
    socket.write(post("/hang", 0).repeat(5_000));
    await until(() => socket.destroyed);
    assert.deepEqual(events, ["/hang"]);
  }));
