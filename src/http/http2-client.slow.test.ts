import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import * as http2 from "node:http2";
import * as net from "node:net";
import { after, describe, test } from "node:test";
import { TestAuthority } from "../../test/support/certificates.ts";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { frame, headers, settings } from "../../test/support/http2-frames.ts";
import { until } from "../../test/support/until.ts";
import { NotReachedError, wasNotProcessed } from "../base/http2-errors.ts";
import { systemClock } from "../host/clock.ts";
import { TlsFiles } from "../host/tls-files.ts";
import type { Exchange } from "./exchange.ts";
import { type ClientRequest, Http2Client, type Http2ClientOptions, type ResponseReader } from "./http2-client.ts";
import { Port, type PortOptions } from "./port.ts";
import type { SecuredConnection } from "./secured-connection.ts";

const closers: (() => unknown)[] = [];
after(async () => {
  for (const close of closers) await close();
});

/** A client that is closed after the test. */
function clientOf(url: string, options: Partial<Http2ClientOptions> = {}): Http2Client {
  const client = new Http2Client(url, { clock: systemClock, ...options });
  closers.unshift(() => client.close());
  return client;
}

async function listen(server: net.Server | http2.Http2Server, host = "127.0.0.1"): Promise<string> {
  server.listen(0, host);
  await once(server, "listening");
  closers.push(() => server.close());
  const address = server.address();
  assert.ok(typeof address === "object" && address);
  return `http://${host.includes(":") ? `[${host}]` : host}:${address.port}`;
}

/** A server that calls `serve` for each connection. */
function listenRaw(serve: (socket: net.Socket) => void): Promise<string> {
  return listen(
    net.createServer((socket) => {
      socket.on("error", () => {});
      closers.unshift(() => socket.destroy());
      serve(socket);
    }),
  );
}

/** Makes a request, and resolves with the status and body of the response. */
function ask(client: Http2Client, body = "", path = "/"): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = "";
    const request = client.request(
      ...(["POST", path, []] as const),
      {
        onResponse: (status) => {
          answer = `${status} `;
        },
        onData: (bytes) => {
          answer += new TextDecoder().decode(bytes);
          request.consumed(bytes.length);
        },
        onEnd: () => resolve(answer),
        onWritable: () => {},
        onFailure: reject,
      },
      new TextEncoder().encode(body),
    );
  });
}

async function certificates(): Promise<TlsFiles> {
  const authority = await TestAuthority.create(temporaryFolder());
  const paths = { ...(await authority.peer("n1")), ca: authority.ca };
  const files = await TlsFiles.open(paths, { clock: systemClock, onUnusable: () => {} });
  closers.push(() => files.close());
  return files;
}

const nobody: ResponseReader = { onResponse() {}, onData() {}, onEnd() {}, onWritable() {}, onFailure() {} };

/** Echo servers: our own, and one built on node:http2, which older versions of tailrace use. */
const servers = {
  "our server": async (tls?: PortOptions["tls"]) => {
    const port = new Port({
      clock: systemClock,
      answerStallMaxMs: 600_000,
      onRejected: () => {},
      tls,
      settings: {
        connectionsMax: 10,
        callsPerConnectionMax: 100,
        headersMaxBytes: 10_000,
        windowBytes: 1 << 20,
        idleTimeoutMs: 10_000,
        pingIntervalMs: 10_000,
      },
      listener: (exchange) => {
        const chunks: Uint8Array[] = [];
        exchange.read({
          data: (chunk) => chunks.push(chunk),
          end: () => {
            void exchange.send(200, {}, chunks);
            exchange.handlerEnded();
          },
        });
      },
    });
    closers.push(() => port.close());
    return (await port.listen("127.0.0.1", 0)).url;
  },
  "node:http2": async () => {
    const server = http2.createServer({ settings: { maxConcurrentStreams: 100 } });
    server.on("stream", (stream: http2.ServerHttp2Stream) => {
      stream.on("error", () => {});
      stream.respond({ ":status": 200 });
      stream.pipe(stream);
    });
    return await listen(server);
  },
};

for (const [name, start] of Object.entries(servers))
  describe(`with ${name}`, () => {
    test("concurrent requests beyond the server's limit all get responses", async () => {
      const client = clientOf(await start());
      const bodies = Array.from({ length: 500 }, (_, i) => `body ${i}`);
      assert.deepEqual(
        await Promise.all(bodies.map((body) => ask(client, body))),
        bodies.map((body) => `200 ${body}`),
      );
    });

    test("a client that doesn't require TLS falls back to a plain connection", async () => {
      const url = (await start()).replace("http:", "https:");
      const tls = { files: await certificates(), checkServer: () => undefined };
      assert.equal(await ask(clientOf(url, { tls: { ...tls, isRequired: false } }), "plain"), "200 plain");
      const strict = clientOf(url, { tls: { ...tls, isRequired: true } });
      await assert.rejects(ask(strict), { name: "NotReachedError", message: /^https:\S+ does not speak TLS/ });
    });

    test("large bodies arrive whole in both directions", async () => {
      const client = clientOf(await start());
      const body = "0123456789abcdef".repeat(1 << 18);
      const answers = await Promise.all([ask(client, body), ask(client, body), ask(client, body)]);
      assert.ok(answers.every((answer) => answer === `200 ${body}`));
    });

    test("retained response data is a copy", async () => {
      const client = clientOf(await start());
      const data = await new Promise<Uint8Array>((resolve, reject) => {
        const reader = { ...nobody, onData: resolve, onFailure: reject };
        client.request("POST", "/", [], reader, new TextEncoder().encode("hello"));
      });
      assert.notEqual(data.slice().buffer, data.buffer);
    });

    test("a body can be sent in parts, with flow control", async () => {
      const client = clientOf(await start());
      const part = new Uint8Array(100_000);
      let left = 100;
      let received = 0;
      await new Promise<void>((resolve, reject) => {
        const send = (request: ClientRequest) => {
          while (left > 0) {
            left--;
            if (!request.write(part)) return;
          }
          request.end();
        };
        const request = client.request("POST", "/", [], {
          onResponse: () => {},
          onData: (bytes) => {
            received += bytes.length;
            request.consumed(bytes.length);
          },
          onEnd: () => resolve(),
          onWritable: () => send(request),
          onFailure: reject,
        });
      });
      assert.equal(received, 10_000_000);
    });
  });

describe("a server that can't be reached", () => {
  const failure = async (url: string, options: Partial<Http2ClientOptions> = {}) => {
    const error = await ask(clientOf(url, options)).then(assert.fail, (reason: unknown) => reason);
    assert.ok(error instanceof NotReachedError);
    return { says: error.message.replace(`${url} `, ""), isRefused: error.isRefused };
  };

  test("refuses connections", async () => {
    const server = net.createServer();
    const url = await listen(server);
    await new Promise((resolve) => server.close(resolve));
    assert.deepEqual(await failure(url), { says: "refuses connections", isRefused: true });
  });

  test("has a name that is not found", async () => {
    const lookup: net.LookupFunction = (host, _, callback) =>
      callback(Object.assign(new Error(`${host}?`), { code: "ENOTFOUND" }), "");
    const { says } = await failure("http://nowhere.test:1", { lookup });
    assert.equal(says, "has a host name that can't be resolved");
  });

  test("never responds", async () => {
    // On a busy machine, the time to connect would make the server count as far, and give it more time.
    const clock = { ...systemClock, monotonicMs: () => 0 };
    const { says } = await failure(await listenRaw(() => {}), { clock, connectMaxMs: 50 });
    assert.equal(says, "failed: no answer within 0.05 s");
  });

  const http1 = http.createServer();
  const others: Record<string, (socket: net.Socket) => void> = {
    "speaks HTTP/1.1": (socket) => void http1.emit("connection", socket),
    "speaks something else": (socket) => void socket.write("220 mail.test ESMTP\r\n"),
    "closes the connection": (socket) => void socket.end(),
  };
  for (const [name, serve] of Object.entries(others))
    test(name, async () => {
      assert.match((await failure(await listenRaw(serve))).says, /^does not speak HTTP\/2\./);
    });

  test("accepts no requests", async () => {
    const goAway = frame(7, 0, 0, new Uint8Array(8));
    const { says } = await failure(await listenRaw((socket) => void socket.write(Buffer.concat([settings(), goAway]))));
    assert.equal(says, "is not accepting requests");
  });
});

describe("a connection that ends", () => {
  test("is reopened by the next request", async () => {
    let last: http2.ServerHttp2Session | undefined;
    let count = 0;
    const server = http2.createServer();
    server.on("session", (session) => {
      last = session;
      count++;
    });
    server.on("stream", (stream: http2.ServerHttp2Stream) => {
      stream.respond({ ":status": 200 });
      stream.end("hello");
    });
    const client = clientOf(await listen(server));
    assert.equal(await ask(client), "200 hello");
    for (const end of [
      (session: http2.ServerHttp2Session) => session.close(),
      (session: http2.ServerHttp2Session) => session.destroy(),
    ]) {
      assert.ok(last);
      end(last);
      // A request fails if the connection ends while it is being sent.
      await until(async () => (await ask(client).catch(() => "")) === "200 hello");
    }
    assert.equal(count, 3);
  });

  test("reports which requests the server did not process", async () => {
    const url = await listenRaw((socket) => {
      socket.write(settings());
      let received = 0;
      socket.on("data", (bytes) => {
        received += bytes.length;
        // The preface, the settings and two requests have arrived. The server has processed the first one.
        if (received < 150) return;
        socket.end(frame(7, 0, 0, [0, 0, 0, 1, 0, 0, 0, 0]));
      });
    });
    const client = clientOf(url);
    const errors = await Promise.all(
      ["a".repeat(50), "b".repeat(50)].map((body) => ask(client, body).then(assert.fail, (error: unknown) => error)),
    );
    assert.deepEqual(errors.map(wasNotProcessed), [false, true]);
  });

  test("is noticed when pings are not answered", async () => {
    let isServed = false;
    const url = await listenRaw((socket) => {
      socket.write(settings());
      socket.on("data", () => {
        isServed = true;
      });
    });
    await assert.rejects(ask(clientOf(url, { pingIntervalMs: 20 })), /closed before the response was complete/);
    assert.ok(isServed);
  });

  test("because its server is no longer trusted may finish its calls within a grace period", async () => {
    const files = await certificates();
    const connections = new Set<SecuredConnection>();
    const tls = { files, isRequired: true, checkServer: () => undefined, connections };
    const client = clientOf(await servers["our server"]({ files, isRequired: true }), { tls });
    const begin = () => {
      let request: ClientRequest | undefined;
      const status = new Promise<number>((resolve, reject) => {
        request = client.request("POST", "/", [], { ...nobody, onResponse: resolve, onFailure: reject });
      });
      return { status, end: () => request?.end() };
    };
    const calls = [begin(), begin()];
    assert.equal(await ask(client), "200 ");
    const [first] = connections;
    first?.close(60_000);
    assert.equal(await ask(client), "200 ");
    assert.equal(connections.size, 2);
    for (const { end } of calls) end();
    assert.deepEqual(await Promise.all(calls.map(({ status }) => status)), [200, 200]);
    await until(() => connections.size === 1);

    const last = begin();
    assert.equal(await ask(client), "200 ");
    for (const connection of connections) connection.close(1);
    await assert.rejects(last.status, /closed before the response was complete/);
    await until(() => connections.size === 0);
  });

  test("fails all calls when the client closes it", async () => {
    let receivedBytes = 0;
    const url = await listenRaw((socket) => {
      socket.write(settings());
      socket.on("data", (bytes) => {
        receivedBytes += bytes.length;
      });
    });
    const client = clientOf(url);
    const calls = Promise.allSettled([ask(client, "a".repeat(100)), ask(client, "a".repeat(100))]);
    await until(() => receivedBytes > 300);
    client.close();
    assert.deepEqual(
      (await calls).map(({ status }) => status),
      ["rejected", "rejected"],
    );
  });
});

describe("a server at its limit of calls for a connection", () => {
  /** Starts a server and its client. The server holds requests for `/held` until `release` is called. */
  const start = async (connectionsMax: number) => {
    const held: Exchange[] = [];
    let rejected = 0;
    const respond = (exchange: Exchange) => {
      void exchange.send(200, {}, []);
      exchange.handlerEnded();
    };
    const port = new Port({
      clock: systemClock,
      answerStallMaxMs: 600_000,
      onRejected: () => rejected++,
      settings: {
        connectionsMax,
        callsPerConnectionMax: 100,
        headersMaxBytes: 10_000,
        windowBytes: 1 << 20,
        idleTimeoutMs: 10_000,
        pingIntervalMs: 10_000,
      },
      listener: (exchange) => (exchange.url === "/held" ? void held.push(exchange) : respond(exchange)),
    });
    closers.push(() => port.close());
    const client = clientOf((await port.listen("127.0.0.1", 0)).url);
    const hold = (count: number) => Promise.all(Array.from({ length: count }, () => ask(client, "", "/held")));
    return { port, client, held, hold, rejected: () => rejected, release: () => held.splice(0).forEach(respond) };
  };

  test("gets another connection, and no request waits behind long ones", async () => {
    const { port, client, held, hold, release } = await start(10);
    const long = hold(250);
    await until(() => held.length === 250);
    assert.equal(await ask(client), "200 ");
    assert.equal(port.connections, 3);
    release();
    await long;
  });

  test("gets the waiting requests when it has capacity, if it rejects another connection", async () => {
    const { client, held, hold, rejected, release } = await start(1);
    const long = hold(100);
    await until(() => held.length === 100);
    const waiting = [ask(client), ask(client)];
    await until(() => rejected() === 1);
    release();
    assert.deepEqual(await Promise.all(waiting), ["200 ", "200 "]);
    await long;
  });
});

test("a request that is cancelled before there is a connection is never sent", async () => {
  const paths: string[] = [];
  const server = http2.createServer();
  server.on("stream", (stream: http2.ServerHttp2Stream, { ":path": path }) => {
    paths.push(path ?? "");
    stream.respond({ ":status": 200 });
    stream.end();
  });
  const client = clientOf(await listen(server));
  const request = client.request("POST", "/cancelled", [], nobody, new Uint8Array(1));
  const other = ask(client, "", "/other");
  request.cancel();
  await other;
  assert.deepEqual(paths, ["/other"]);
});

test("a client without TLS is told that the server requires it", async () => {
  const url = await servers["our server"]({ files: await certificates(), isRequired: true });
  const plain = clientOf(url.replace("https:", "http:"));
  await assert.rejects(ask(plain), {
    name: "NotReachedError",
    message: /^http:\S+ accepts only connections with TLS$/,
  });
});

test("an invalid header throws, and other requests are not affected", async () => {
  const client = clientOf(await servers["our server"]());
  const request = (value: string) => client.request("POST", "/", [["from", value]], nobody, new Uint8Array(0));
  for (const value of ["a\nb", "a\0b", "\u20ac"]) assert.throws(() => request(value), TypeError);
  assert.equal(await ask(client, "hello"), "200 hello");
});

test("an IPv6 address is written in brackets", async () => {
  const server = http2.createServer();
  server.on("stream", (stream: http2.ServerHttp2Stream, { ":authority": authority }) => {
    stream.respond({ ":status": 200 });
    stream.end(authority);
  });
  const url = await listen(server, "::1");
  assert.equal(await ask(clientOf(url)), `200 ${new URL(url).host}`);
});

test("a response whose length is not as announced fails", async () => {
  const url = await listenRaw((socket) => {
    socket.write(settings());
    socket.once("data", () => {
      const answer = headers(1, [
        [":status", "200"],
        ["content-length", "5"],
      ]);
      socket.once("data", () => socket.write(Buffer.concat([answer, frame(0, 1, 1, [1, 2])])));
    });
  });
  await assert.rejects(ask(clientOf(url)), (error: unknown) => !wasNotProcessed(error));
});
