import assert from "node:assert/strict";
import * as http2 from "node:http2";
import * as https from "node:https";
import * as net from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connect } from "node:tls";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { getSecurely, TestAuthority } from "../../test/support/certificates.ts";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { data, frame, headers, number, settings } from "../../test/support/http2-frames.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { until } from "../../test/support/until.ts";
import { Http2Socket } from "../../test/transport/support/http2.ts";
import { type EventLoop, systemClock } from "../host/clock.ts";
import { TlsFiles } from "../host/tls-files.ts";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import type { Exchange } from "./exchange.ts";
import { ErrorCode } from "./http2/errors.ts";
import { FrameType } from "./http2/frames.ts";
import { Port, type PortOptions } from "./port.ts";

const endStream = 1;
const idleTimeoutMs = 75_000;
const pingIntervalMs = 20_000;
const answerStallMaxMs = 30_000;
const windowBytes = 65_535;
const fields: [string, string][] = [
  [":method", "POST"],
  [":scheme", "http"],
  [":path", "/a"],
];

/** Whether nobody listens on a port. */
function isRefused(number: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect(number, "127.0.0.1", () => {
      socket.destroy();
      resolve(false);
    });
    socket.once("error", () => resolve(true));
  });
}

/** Returns the status of the response. */
async function upload(url: string, version: string, body: Uint8Array<ArrayBuffer>): Promise<number> {
  if (version === "1.1") return (await fetch(url, { method: "POST", body })).status;
  const session = http2.connect(url);
  const stream = session.request({ ":method": "POST", ":path": "/" });
  const status = new Promise<number>((resolve) =>
    stream.once("response", (fields) => resolve(Number(fields[":status"]))),
  );
  stream.end(body);
  await status;
  session.destroy();
  return status;
}

/** Runs `body` with a client of a port that passes requests to `listener`. */
async function withClient(
  listener: (exchange: Exchange) => void,
  body: (client: Http2Socket, port: Port) => Promise<void>,
  clock: EventLoop = systemClock,
  options: Pick<PortOptions, "keepsHttp2"> = {},
): Promise<void> {
  const port = new Port({
    ...options,
    clock,
    answerStallMaxMs,
    onRejected: () => {},
    listener,
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs,
      pingIntervalMs,
    },
  });
  const { url } = await port.listen("127.0.0.1", 0);
  const client = new Http2Socket(url);
  await body(client, port);
  client.socket.destroy();
  // close() times its wait for open connections with the port's clock, and a manual clock wouldn't advance.
  if (clock instanceof ManualClock) await until(() => port.connections === 0);
  await port.close();
}

const readAll = (exchange: Exchange) => exchange.read({ data() {}, end: () => void exchange.send(200, {}, []) });

test("a call whose body nobody reads does not hold up the other calls of its connection", async () => {
  const listener = (exchange: Exchange) => {
    if (exchange.header("x-read") !== "no") readAll(exchange);
  };
  await withClient(listener, async (client) => {
    const part = "a".repeat(13_107);
    client.send(headers(1, [...fields, ["x-read", "no"]]), ...Array.from({ length: 5 }, () => data(1, part)));
    client.send(headers(3, fields), ...Array.from({ length: 5 }, (_, i) => data(3, part, i === 4 ? endStream : 0)));
    await until(() => client.ended.has(3));
    assert.deepEqual([client.answers.get(3)?.fields[":status"], client.goAway], ["200", undefined]);
  });
});

test("calls whose reader is behind do not hold up the others of their connection", async () => {
  const listener = (exchange: Exchange) => {
    if (exchange.header("x-read") === undefined) readAll(exchange);
    else exchange.read({ isPaced: true, data: ({ length }) => exchange.claimed(length), end() {} });
  };
  await withClient(listener, async (client) => {
    const part = data(0, "a".repeat(13_107)).subarray(9);
    const parts = (streamId: number) => Array.from({ length: 5 }, () => frame(FrameType.data, 0, streamId, part));
    for (let streamId = 1; streamId < 20; streamId += 2) {
      client.send(headers(streamId, [...fields, ["x-read", "no"]]), ...parts(streamId));
      await client.read();
    }
    client.send(headers(21, fields), ...parts(21), data(21, "", endStream));
    await until(() => client.isClosed || client.ended.has(21));
    assert.deepEqual([client.answers.get(21)?.fields[":status"], client.goAway], ["200", undefined]);
  });
});

test("a client sends no faster than the reader consumes, over either version of HTTP", async () => {
  const bodyBytes = 4 << 20;
  for (const version of ["1.1", "2.0"]) {
    let [heldBytes, takenBytes, heldMaxBytes] = [0, 0, 0];
    let exchange: Exchange | undefined;
    const listener = (begun: Exchange) => {
      assert.equal(begun.httpVersion, version);
      exchange = begun;
      begun.read({
        isPaced: true,
        data({ length }) {
          heldBytes += length;
          heldMaxBytes = Math.max(heldMaxBytes, heldBytes);
        },
        end: () => void begun.send(200, {}, []),
      });
    };
    await withClient(listener, async ({ url }) => {
      const answer = upload(url, version, new Uint8Array(bodyBytes));
      let isAnswered = false;
      void answer.then(() => {
        isAnswered = true;
      });
      await until(() => {
        const bytes = heldBytes;
        heldBytes = 0;
        takenBytes += bytes;
        exchange?.taken(bytes);
        return isAnswered;
      });
      assert.equal(await answer, 200);
    });
    assert.deepEqual([takenBytes + heldBytes, heldMaxBytes < 1 << 20], [bodyBytes, true], `${heldMaxBytes}`);
  }
});

test("a client may keep sending after an early response, because some clients lose the response on a reset", async () => {
  const listener = (exchange: Exchange) => void exchange.send(413, {}, []);
  await withClient(listener, async (client) => {
    client.send(headers(1, fields));
    await until(() => client.ended.has(1));
    // More than the client may send before the server reads.
    const part = "a".repeat(13_107);
    for (let i = 0; i < 20; i++) {
      client.send(data(1, part, i === 19 ? endStream : 0));
      await client.read();
    }
    const { fields: answered, isReset } = client.answers.get(1) ?? {};
    assert.deepEqual([answered?.[":status"], isReset, client.goAway], ["413", false, undefined]);
    assert.ok(Math.abs(Date.parse(answered?.["date"] ?? "") - Date.now()) < 120_000, answered?.["date"]);
  });
});

test("an early response that waits for the client to read is not cut off", async () => {
  const clock = new ManualClock();
  const listener = (exchange: Exchange) => void exchange.send(413, {}, [new Uint8Array(1000)]);
  const body = async (client: Http2Socket) => {
    client.send(settings([4, 0]), headers(1, fields));
    await until(() => client.answers.has(1));
    // The client sends nothing more, so the server no longer waits for the rest of the request.
    await clock.pass(5_000);
    client.send(settings([4, windowBytes]));
    await until(() => client.answers.get(1)?.isReset === true);
    assert.equal(client.answers.get(1)?.bytes, 1000);
  };
  await withClient(listener, body, clock);
});

test("each response over HTTP/2 has its own status, and the current date to the second", async () => {
  const answers = [
    { status: 200, second: 0 },
    { status: 404, second: 0 },
    { status: 200, second: 0 },
    { status: 200, second: 1 },
  ];
  let second = 0;
  const listener = (exchange: Exchange) => void exchange.send(Number(exchange.header("x-status")), {}, []);
  const body = async (client: Http2Socket) => {
    for (const [i, answer] of answers.entries()) {
      second = answer.second;
      const streamId = 2 * i + 1;
      client.send(headers(streamId, [...fields, ["x-status", String(answer.status)]], endStream));
      await until(() => client.ended.has(streamId));
      const { ":status": status, date } = client.answers.get(streamId)?.fields ?? {};
      assert.deepEqual(
        { status, date },
        { status: String(answer.status), date: `Thu, 01 Jan 1970 00:00:0${second} GMT` },
      );
    }
  };
  await withClient(listener, body, { ...systemClock, nowMicros: () => second * 1e6 });
});

test("retained request data is a copy, over either version of HTTP", async () => {
  const areCopies: [version: string, isCopy: boolean][] = [];
  const listener = (exchange: Exchange) =>
    exchange.read({
      data: (chunk) => areCopies.push([exchange.httpVersion, chunk.slice().buffer !== chunk.buffer]),
      end: () => void exchange.send(200, {}, []),
    });
  await withClient(listener, async (client) => {
    client.send(headers(1, fields), data(1, "hello", endStream));
    await until(() => client.ended.has(1));
    await fetch(client.url, { method: "POST", body: "hello" });
  });
  assert.deepEqual(areCopies, [
    ["2.0", true],
    ["1.1", true],
  ]);
});

test("many large concurrent responses arrive whole", async () => {
  const body = new Uint8Array(300_000).fill(1);
  const listener = (exchange: Exchange) => void exchange.send(200, {}, [body.slice(), body.slice()]);
  await withClient(listener, async ({ url }) => {
    // The windows are never used up, so only the output buffer can be full.
    const session = http2.connect(url, { settings: { initialWindowSize: 64 << 20 } });
    await new Promise<void>((resolve) => session.once("connect", () => resolve()));
    session.setLocalWindowSize(64 << 20);
    const answers = Array.from({ length: 60 }, async () => {
      let bytes = 0;
      for await (const chunk of session.request({ ":path": "/a" })) bytes += chunk.length;
      return bytes;
    });
    assert.deepEqual(new Set(await Promise.all(answers)), new Set([600_000]));
    session.destroy();
  });
});

test("100,000 calls that are opened and cancelled in one write disturb no others", async () => {
  await withClient(readAll, async (client) => {
    client.send(headers(1, fields));
    const lastId = 200_003;
    const frames: Uint8Array[] = [];
    for (let streamId = 3; streamId < lastId; streamId += 2) {
      frames.push(headers(streamId, fields), number(FrameType.resetStream, streamId, ErrorCode.cancel));
    }
    client.send(Buffer.concat([...frames, headers(lastId, fields, endStream), data(1, "a", endStream)]));
    await until(() => client.isClosed || (client.ended.has(1) && client.ended.has(lastId)));
    const statuses = [1, lastId].map((streamId) => client.answers.get(streamId)?.fields[":status"]);
    assert.deepEqual([statuses, client.goAway], [["200", "200"], undefined]);
  });
});

test("a client that reads may send any number of pings", async () => {
  await withClient(readAll, async (client) => {
    const ping = frame(FrameType.ping, 0, 0, new Uint8Array(8));
    client.send(Buffer.concat([...Array(100_000).fill(ping), headers(1, fields, endStream)]));
    await until(() => client.isClosed || client.ended.has(1));
    assert.equal(client.goAway, undefined);
  });
});

test("a client that has half-closed still gets its responses, but a disconnect ends its calls", async () => {
  const waiting: Exchange[] = [];
  const ended: boolean[] = [];
  const listener = (exchange: Exchange) => {
    waiting.push(exchange);
    exchange.whenClosed((isComplete) => ended.push(isComplete));
  };
  await withClient(listener, async (client) => {
    client.send(headers(1, fields, endStream), headers(3, fields, endStream));
    client.socket.allowHalfOpen = true;
    client.socket.end();
    await until(() => client.goAway !== undefined);
    for (const exchange of waiting) void exchange.send(200, {}, [new Uint8Array(1000)]);
    await until(() => client.isClosed);
    assert.deepEqual([client.answers.get(1)?.bytes, client.answers.get(3)?.bytes], [1000, 1000]);

    const gone = new Http2Socket(client.url);
    gone.send(headers(1, fields, endStream));
    await until(() => waiting.length === 3);
    gone.socket.destroy();
    await until(() => ended.length === 3);
    assert.deepEqual(ended, [true, true, false]);
  });
});

test("an HTTP/1.1 client that disconnects ends its call, and its pipelined requests never start", async () => {
  let begun = 0;
  let ended = 0;
  const listener = (exchange: Exchange) => {
    exchange.whenClosed(() => ended++);
    exchange.read({ data() {}, end: () => begun++ });
  };
  await withClient(listener, async ({ url }) => {
    const socket = net.connect(Number(new URL(url).port), "127.0.0.1");
    socket.write("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\na".repeat(20));
    await until(() => begun === 1);
    socket.destroy();
    await until(() => ended === 1);
    assert.equal(begun, 1);
  });
});

describe("an HTTP/2 client", () => {
  test("that reads slowly is alive, whether it answers pings or not", async () => {
    const clock = new ManualClock();
    const partBytes = 1 << 20;
    let exchange: Exchange | undefined;
    await withClient(
      (begun) => {
        exchange = begun;
        begun.startStream(200, {});
      },
      async (client) => {
        client.send(settings([4, 0x7fff_ffff]), number(FrameType.windowUpdate, 0, 0x7fff_0000));
        client.send(headers(1, fields, endStream));
        await until(() => client.answers.has(1));
        // This client acknowledges no ping.
        client.socket.pause();
        const write = async () => {
          for (;;) {
            const writable = exchange?.write(new Uint8Array(partBytes));
            if (writable !== undefined) await writable;
            if (exchange?.isClosed) return;
          }
        };
        void write();
        for (let i = 0; i < 10; i++) {
          await clock.pass(pingIntervalMs);
          const before = client.socket.bytesRead;
          client.socket.resume();
          await until(() => client.socket.bytesRead > before + 16 * partBytes);
          client.socket.pause();
        }
        assert.equal(exchange?.isClosed, false);
        client.socket.resume();
      },
      clock,
    );
  });

  test("that shows no sign of life is disconnected, and told why", async () => {
    const clock = new ManualClock();
    await withClient(
      () => {},
      async (client) => {
        client.answersPings = false;
        client.send(headers(1, fields, endStream));
        await client.read();
        for (let i = 0; i < 3; i++) await clock.pass(pingIntervalMs);
        client.send(frame(FrameType.priority, 0, 1, [0, 0, 0, 0, 1]));
        await client.read();
        for (let i = 0; i < 3; i++) await clock.pass(pingIntervalMs);
        assert.equal(client.goAway, undefined);
        await clock.pass(pingIntervalMs);
        await until(() => client.isClosed);
        assert.equal(client.goAway, "no response to 3 pings (silentPingsMax)");
      },
      clock,
    );
  });

  test("that makes no call for a while is disconnected, and told why", async () => {
    const clock = new ManualClock();
    let exchange: Exchange | undefined;
    await withClient(
      (begun) => {
        exchange = begun;
      },
      async (client) => {
        client.send(headers(1, fields, endStream));
        await until(() => exchange !== undefined);
        await clock.pass(2 * idleTimeoutMs);
        void exchange?.send(200, {}, []);
        await until(() => client.ended.has(1));
        await clock.pass(idleTimeoutMs - 5_000);
        await client.read();
        assert.equal(client.goAway, undefined);
        await clock.pass(10_000);
        await until(() => client.isClosed);
        assert.equal(client.goAway, "the connection was idle for 75 s (idleTimeoutMs)");
      },
      clock,
    );
  });

  test("that makes no call for a while stays connected to a port that keeps connections", async () => {
    const clock = new ManualClock();
    await withClient(
      readAll,
      async (client) => {
        const unused = new Http2Socket(client.url);
        client.send(headers(1, fields, endStream));
        await until(() => client.ended.has(1));
        await unused.read();
        await clock.pass(2 * idleTimeoutMs);
        await until(() => unused.isClosed);
        client.send(headers(3, fields, endStream));
        await until(() => client.ended.has(3));
        assert.deepEqual(
          [client.goAway, unused.goAway],
          [undefined, "the connection was idle for 75 s (idleTimeoutMs)"],
        );
      },
      clock,
      { keepsHttp2: true },
    );
  });

  test("that takes too long for the headers of its first call is disconnected, and told why", async () => {
    const clock = new ManualClock();
    await withClient(
      () => {},
      async (client) => {
        client.answersPings = false;
        const head = headers(1, [...fields, ["x", "y".repeat(100)]]);
        for (let at = 0; at < head.length - 1 && !client.isClosed; at++) {
          client.send(head.subarray(at, at + 1));
          await clock.pass(10_000);
        }
        await until(() => client.isClosed);
        assert.equal(client.goAway, "the connection was idle for 75 s (idleTimeoutMs)");
      },
      clock,
    );
  });
});

describe("a client that reads nothing of its response", () => {
  const answers: Record<string, (exchange: Exchange) => unknown> = {
    "a short one": (exchange) => exchange.send(200, {}, [new Uint8Array(1000)]),
    "a long one": (exchange) => exchange.send(200, {}, [new Uint8Array(1 << 20), new Uint8Array(10)]),
    "one with trailers": (exchange) => {
      exchange.writeHead(200, {});
      exchange.end(new Uint8Array(1000), { "grpc-status": "0" });
    },
    "one that is sent while it is produced": (exchange) =>
      exchange.stream(200, {}, [new Uint8Array(9), new Uint8Array(9)]),
  };
  for (const [name, answer] of Object.entries(answers))
    test(`is disconnected: ${name}`, async () => {
      const clock = new ManualClock();
      let isComplete: boolean | undefined;
      const listener = (exchange: Exchange) => {
        exchange.whenClosed((isWhole) => {
          isComplete = isWhole;
        });
        void Promise.resolve(answer(exchange)).then(() => exchange.handlerEnded());
      };
      const body = async (client: Http2Socket) => {
        client.send(settings([4, 0]), headers(1, fields, endStream));
        await until(() => client.answers.has(1));
        await clock.pass(answerStallMaxMs - 1);
        assert.equal(isComplete, undefined);
        await clock.pass(1);
        await until(() => client.ended.has(1));
        assert.deepEqual([isComplete, client.answers.get(1)?.isReset, client.goAway], [false, true, undefined]);
      };
      await withClient(listener, body, clock);
    });

  test("stays connected if it may pause", async () => {
    const clock = new ManualClock();
    const listener = (exchange: Exchange) => {
      exchange.mayPause = true;
      void exchange.stream(200, {}, [new Uint8Array(9), new Uint8Array(9)]);
    };
    const body = async (client: Http2Socket) => {
      client.send(settings([4, 0]), headers(1, fields, endStream));
      await until(() => client.answers.has(1));
      await clock.pass(10 * answerStallMaxMs);
      client.send(settings([4, 1000]));
      await until(() => client.ended.has(1));
      assert.deepEqual([client.answers.get(1)?.bytes, client.answers.get(1)?.isReset], [18, false]);
    };
    await withClient(listener, body, clock);
  });
});

test("an HTTP/1.1 client that is too slow with its headers gets a response, but an idle one doesn't", async () => {
  const clock = new ManualClock();
  const listener = (exchange: Exchange) => void exchange.send(204, {}, []);
  await withClient(
    listener,
    async ({ url }) => {
      const request = "GET / HTTP/1.1\r\nhost: x\r\n\r\n";
      const clients = ["GET / HTTP/1.1\r\n", request, `${request}GET`].map((sent) => {
        const client = { answer: "", isClosed: false, isServed: !sent.startsWith(request) };
        const socket = net.connect(Number(new URL(url).port), "127.0.0.1", () => socket.write(sent));
        socket.on("data", (bytes) => {
          client.answer += bytes;
        });
        socket.on("close", () => {
          client.isClosed = true;
        });
        return client;
      });
      await until(() => clients.filter(({ answer }) => answer.startsWith("HTTP/1.1 204")).length === 2);
      await clock.pass(idleTimeoutMs + 5_000);
      await until(() => clients.every(({ isClosed }) => isClosed));
      const message = "The request headers did not arrive within 75 s (idleTimeoutMs)";
      const why = JSON.stringify({ code: "deadline_exceeded", message });
      const [slow, idle] = clients.map(({ answer }) => answer.split("\r\n"));
      assert.deepEqual([slow?.[0], slow?.at(-1)], ["HTTP/1.1 408 Request Timeout", why]);
      assert.equal(idle?.at(-1), "");
    },
    clock,
  );
});

test("a client that expects 100 Continue gets it when its body is read", async () => {
  const expecting: [string, string][] = [...fields, ["expect", "100-continue"]];
  await withClient(readAll, async (client) => {
    client.send(headers(1, expecting));
    await until(() => client.answers.get(1)?.fields[":status"] === "100");
    client.send(data(1, "a", endStream));
    await until(() => client.ended.has(1));
    assert.equal(client.answers.get(1)?.fields[":status"], "200");
  });
  await withClient(
    (exchange) => void exchange.send(413, {}, []),
    async (client) => {
      client.send(headers(1, expecting));
      await until(() => client.ended.has(1));
      assert.equal(client.answers.get(1)?.fields[":status"], "413");
    },
  );
});

test("a port that closes answers open calls over HTTP/1.1 first", async () => {
  const begun: Exchange[] = [];
  const port = new Port({
    clock: systemClock,
    answerStallMaxMs,
    onRejected: () => {},
    listener: (exchange) => begun.push(exchange),
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs: 10_000,
      pingIntervalMs: 10_000,
    },
  });
  const { url, port: number } = await port.listen("127.0.0.1", 0);
  const answer = fetch(url);
  await until(() => begun.length === 1);
  const closed = port.close();
  await until(() => isRefused(number));
  void begun[0]?.send(200, {}, [new Uint8Array(5)]);
  assert.equal((await (await answer).arrayBuffer()).byteLength, 5);
  await closed;
});

test("a stopping port notifies clients with their next response, or after 1 s if calls overlap", async () => {
  const clock = new ManualClock();
  const port = new Port({
    clock,
    answerStallMaxMs,
    onRejected: () => {},
    listener: readAll,
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs,
      pingIntervalMs,
    },
  });
  const { url, port: number } = await port.listen("127.0.0.1", 0);
  const slow = net.connect(number, "127.0.0.1");
  slow.write("GET");
  const [active, uploading] = [new Http2Socket(url), new Http2Socket(url)];
  active.send(headers(1, fields, endStream));
  uploading.send(headers(1, fields), headers(3, fields, endStream));
  await until(() => active.ended.has(1) && uploading.ended.has(3) && port.connections === 3);

  port.askAllToReconnect();
  await Promise.all([active.read(), uploading.read()]);
  assert.deepEqual([active.goAway, uploading.goAway], [undefined, undefined]);
  active.send(headers(3, fields, endStream));
  uploading.send(headers(5, fields, endStream));
  await until(() => active.ended.has(3) && uploading.ended.has(5));
  await Promise.all([active.read(), uploading.read()]);
  assert.deepEqual([active.goAway, uploading.goAway, port.connections], ["", undefined, 3]);

  await clock.pass(1_000);
  await until(() => uploading.goAway !== undefined);
  slow.write(" / HTTP/1.1\r\n\r\n");
  assert.match(String(await new Promise((resolve) => slow.once("data", resolve))), /200 OK.*connection: close/is);
  uploading.send(data(1, "", endStream));
  await until(() => uploading.ended.has(1));
  assert.equal(uploading.answers.get(1)?.fields[":status"], "200");
  for (const { socket } of [active, uploading]) socket.destroy();
  await until(() => port.connections === 0);
  const closed = port.close();
  await clock.pass(100);
  await closed;
});

test("connect-node loses no call when it is told to reconnect", { timeout: 60_000 }, async () => {
  const listener = (exchange: Exchange) =>
    exchange.read({ data() {}, end: () => void exchange.send(200, { "content-type": "application/proto" }, []) });
  const body = async ({ url }: Http2Socket, port: Port) => {
    port.askAllToReconnect();
    const client = createClient(LogService, createConnectTransport({ baseUrl: url, httpVersion: "2" }));
    for (let i = 0; i < 30; i++) {
      await client.append({ stream: "s" });
      await clock.pass(3_000);
    }
  };
  const clock = new ManualClock();
  await withClient(listener, body, clock);
});

test("clients that ignore their idle connections don't hold up a stopping port", async () => {
  const clock = new ManualClock();
  const body = async (http2: Http2Socket, port: Port) => {
    http2.answersPings = false;
    http2.send(headers(1, fields, endStream));
    const http1 = net.connect({ port: Number(new URL(http2.url).port), host: "127.0.0.1", allowHalfOpen: true });
    await new Promise((resolve) => http1.once("data", resolve).write("GET / HTTP/1.1\r\n\r\n"));
    await until(() => http2.ended.has(1));
    void port.dismissClients(20_000, true);
    await until(async () => {
      await clock.pass(100);
      return port.connections === 0;
    });
    assert.ok(clock.monotonicMs() - startMs < 10_000);
    http1.destroy();
  };
  const startMs = clock.monotonicMs();
  await withClient(readAll, body, clock);
});

test("a stopping port serves a pool that turns to its idle connection", async () => {
  const clock = new ManualClock();
  const body = async ({ url }: Http2Socket, port: Port) => {
    const connect = () => net.connect(Number(new URL(url).port), "127.0.0.1");
    const get = (socket: net.Socket) =>
      new Promise((resolve) => socket.once("data", resolve).once("close", resolve).write("GET / HTTP/1.1\r\n\r\n"));
    const [busy, idle] = [connect(), connect()];
    await get(idle);
    await clock.pass(1_000);
    await get(busy);
    void port.dismissClients(20_000, true);
    await clock.pass(100);
    await get(busy);
    await clock.pass(100);
    assert.equal(idle.destroyed, false);
    assert.match(String(await get(idle)), /^HTTP\/1.1 200/);
  };
  await withClient(readAll, body, clock);
});

test("a closing port gives HTTP/2 clients time to read their responses", async () => {
  const clock = new ManualClock();
  const port = new Port({
    clock,
    answerStallMaxMs,
    onRejected: () => {},
    listener: () => {},
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs,
      pingIntervalMs,
    },
  });
  const { url } = await port.listen("127.0.0.1", 0);
  const [reader, slow] = [new Http2Socket(url), new Http2Socket(url)];
  // The acknowledgement of the ping after the GOAWAY shows that the client has read everything before it.
  slow.answersPings = false;
  for (const client of [reader, slow]) {
    client.send(headers(1, fields, endStream));
    await client.read();
  }
  const closed = port.close(20_000, 10_000);
  await clock.pass(100);
  await until(() => reader.goAway !== undefined && slow.goAway !== undefined);
  await reader.read();
  await clock.pass(2_500);
  await until(() => reader.isClosed);
  await slow.read();
  assert.equal(slow.isClosed, false);
  await clock.pass(7_500);
  await until(() => slow.isClosed);
  await closed;
});

test("unfinished handshakes count as connections, and the port serves again when they are gone", async () => {
  const authority = await TestAuthority.create(path.join(temporaryFolder(), "certs"));
  const files = await TlsFiles.open(await authority.server(), { clock: systemClock, onUnusable: () => {} });
  let rejected = 0;
  const port = new Port({
    clock: systemClock,
    answerStallMaxMs,
    listener: readAll,
    tls: { files, isRequired: true },
    onRejected: () => rejected++,
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs: 10_000,
      pingIntervalMs: 10_000,
    },
  });
  const { port: number, url } = await port.listen("127.0.0.1", 0);
  const begin = () => {
    const socket = net.connect(number, "127.0.0.1").on("error", () => {});
    socket.write(Uint8Array.of(0x16, 3, 1));
    return socket;
  };
  const sockets = Array.from({ length: 10 }, begin);
  await until(() => port.connections === 10);
  await assert.rejects(getSecurely(url, { ca: authority.pem }));
  assert.equal(rejected, 1);
  for (const socket of sockets) socket.destroy();
  await until(() => port.connections === 0);
  assert.equal((await getSecurely(url, { ca: authority.pem })).status, 200);
  files.close();
  await port.close();
});

test("a client that tries to resume its TLS session presents its renewed certificate", {
  timeout: 60_000,
}, async () => {
  const authority = await TestAuthority.create(path.join(temporaryFolder(), "certs"));
  const server = { ...(await authority.server()), ca: authority.ca };
  const files = await TlsFiles.open(server, { clock: systemClock, onUnusable: () => {} });
  const seen: (string | undefined)[] = [];
  const listener = (exchange: Exchange) => {
    seen.push(exchange.certificate?.commonName);
    readAll(exchange);
  };
  const port = new Port({
    clock: systemClock,
    answerStallMaxMs,
    onRejected: () => {},
    listener,
    tls: { files, isRequired: true },
    settings: {
      connectionsMax: 10,
      callsPerConnectionMax: 100,
      headersMaxBytes: 10_000,
      windowBytes,
      idleTimeoutMs,
      pingIntervalMs,
    },
  });
  const { port: number } = await port.listen("127.0.0.1", 0);
  for (const version of ["TLSv1.2", "TLSv1.3"] as const) {
    let session: Buffer | undefined;
    for (const name of ["first", "second", "third"]) {
      const { certificate: cert, key } = await authority.make({ kind: "client", name, roles: [] });
      const options = { host: "127.0.0.1", port: number, ca: authority.pem, cert, key, minVersion: version };
      const socket = connect({ ...options, maxVersion: version, ...(session && { session }) });
      socket.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
      await new Promise((resolve) => socket.once("data", resolve));
      session = socket.getSession();
      socket.destroy();
    }
  }
  assert.deepEqual(seen, ["first", "second", "third", "first", "second", "third"]);
  files.close();
  await port.close();
});

describe("a client whose certificate expires soon", () => {
  /** Runs `body` with the address of a port and a certificate that it accepts for a minute. */
  async function withMinute(
    body: (
      url: string,
      tls: Pick<https.AgentOptions, "ca" | "cert" | "key">,
      clock: ManualClock,
      port: Port,
    ) => Promise<void>,
  ) {
    const authority = await TestAuthority.create(path.join(temporaryFolder(), "certs"));
    const server = { ...(await authority.server()), ca: authority.ca };
    const files = await TlsFiles.open(server, { clock: systemClock, onUnusable: () => {} });
    const clock = new ManualClock(Date.now() * 1_000);
    const port = new Port({
      clock,
      answerStallMaxMs,
      onRejected: () => {},
      listener: readAll,
      tls: { files, isRequired: true },
      closesBeforeExpiry: true,
      settings: {
        connectionsMax: 10,
        callsPerConnectionMax: 100,
        headersMaxBytes: 10_000,
        windowBytes,
        idleTimeoutMs,
        pingIntervalMs: idleTimeoutMs,
      },
    });
    const { url } = await port.listen("127.0.0.1", 0);
    const request = { kind: "client", name: "a", roles: [] } as const;
    const { certificate: cert, key } = await authority.make(request, "valid", 62_000);
    await body(url, { ca: authority.pem, cert, key }, clock, port);
    await until(() => port.connections === 0);
    files.close();
    await port.close();
  }

  test("is told with its next HTTP/1.1 response that the connection closes, so it loses no call", {
    timeout: 60_000,
  }, async () => {
    await withMinute(async (url, tls, clock) => {
      const agent = new https.Agent({ ...tls, keepAlive: true, maxSockets: 1 });
      const connectionHeader = () =>
        new Promise((resolve, reject) => {
          const get = https.get(url, { agent }, (answer) => {
            answer.resume().on("end", () => resolve(answer.headers.connection));
          });
          get.on("error", reject);
        });
      assert.equal(await connectionHeader(), "keep-alive");
      await clock.pass(45_000);
      assert.equal(await connectionHeader(), "keep-alive");
      await clock.pass(5_000);
      assert.deepEqual([await connectionHeader(), await connectionHeader()], ["close", "keep-alive"]);
      agent.destroy();
    });
  });

  test("is disconnected over HTTP/1.1 if it makes no call, and later requests are not served", {
    timeout: 60_000,
  }, async () => {
    await withMinute(async (url, tls, clock, port) => {
      const { port: number } = new URL(url);
      const options = { ...tls, host: "127.0.0.1", port: Number(number), ALPNProtocols: ["http/1.1"] };
      const socket = connect(options).on("error", () => {});
      let answers = "";
      socket.on("data", (bytes) => {
        answers += bytes;
      });
      const request = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
      socket.write(request);
      await until(() => answers.includes("\r\n\r\n"));
      await clock.pass(50_000);
      const passed = clock.pass(5_000);
      socket.write(request);
      await passed;
      await until(() => port.connections === 0 && socket.destroyed);
      assert.equal(answers.split("HTTP/1.1 200").length, 2);
    });
  });

  test("is told over HTTP/2 that the connection closes, although a call is open", { timeout: 60_000 }, async () => {
    await withMinute(async (url, tls, clock) => {
      const session = http2.connect(url, tls);
      let isLeaving = false;
      session.on("goaway", () => {
        isLeaving = true;
      });
      const status = () =>
        new Promise((resolve, reject) => {
          const stream = session.request({ ":path": "/" }).on("error", reject);
          stream.on("response", (answer) => resolve(answer[":status"])).resume();
        });
      assert.equal(await status(), 200);
      const upload = session.request({ ":method": "POST", ":path": "/" }).resume();
      await clock.pass(50_000);
      assert.deepEqual([isLeaving, await status()], [false, 200]);
      await clock.pass(5_000);
      await until(() => isLeaving);
      upload.end();
    });
  });
});
