import assert from "node:assert/strict";
import * as net from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import * as tls from "node:tls";
import { TestAuthority } from "../../test/support/certificates.ts";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { unless } from "../../test/support/skip.ts";
import { until } from "../../test/support/until.ts";
import { present } from "../base/assert.ts";
import { systemClock } from "../host/clock.ts";
import { TlsFiles } from "../host/tls-files.ts";
import type { Exchange } from "./exchange.ts";
import { framedMaxBytes } from "./http1-chunks.ts";
import { Port } from "./port.ts";

const answerStallMaxMs = 30_000;
const settings = {
  connectionsMax: 10,
  callsPerConnectionMax: 100,
  headersMaxBytes: 10_000,
  windowBytes: 65_535,
  idleTimeoutMs: 75_000,
  pingIntervalMs: 20_000,
};
const get = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
const isDeno = "Deno" in globalThis;

interface Client {
  readonly socket: net.Socket;
  /** All that has arrived, with `<head>` in place of each head. */
  text(): string;
  /** Waits until the response to its next request has been started. */
  next(): Promise<Exchange>;
  readonly exchange: Exchange;
}

type Connect = (requests: string) => Promise<Client>;

const bytesOf = (text: string) => new TextEncoder().encode(text);

for (const isSecure of [false, true]) {
  describe(`a streamed response over HTTP/1.1 ${isSecure ? "with" : "without"} TLS`, () => {
    const folder = temporaryFolder();
    let authority: TestAuthority | undefined;

    async function withPort(body: (connect: Connect, clock: ManualClock) => Promise<void>): Promise<void> {
      authority ??= isSecure ? await TestAuthority.create(path.join(folder, "certs")) : undefined;
      const files =
        authority && (await TlsFiles.open(await authority.server(), { clock: systemClock, onUnusable: () => {} }));
      const clock = new ManualClock();
      const started: Exchange[] = [];
      const listener = (exchange: Exchange) => {
        const start = () => {
          exchange.startStream(200, exchange.url === "/sized" ? { "content-length": "6" } : {});
          started.push(exchange);
        };
        exchange.read({ data() {}, end: start });
      };
      const options = { clock, answerStallMaxMs, settings, listener, onRejected: () => {} };
      const port = new Port({ ...options, tls: files && { files, isRequired: true } });
      const address = { host: "127.0.0.1", port: (await port.listen("127.0.0.1", 0)).port };
      const sockets: net.Socket[] = [];
      const connect: Connect = async (requests) => {
        const socket = authority ? tls.connect({ ...address, ca: authority.pem }) : net.connect(address);
        sockets.push(socket);
        let received = "";
        socket.on("data", (bytes: Buffer) => {
          received += bytes.toString("latin1");
        });
        socket.on("error", () => {});
        socket.write(requests);
        const next = async () => {
          await until(() => started.length > 0);
          return present(started.shift(), "a response was started");
        };
        const text = () => received.replace(/HTTP\/1\.1 200 OK\r\n(.+\r\n)+\r\n/g, "<head>");
        return { socket, text, next, exchange: await next() };
      };
      try {
        await body(connect, clock);
      } finally {
        for (const socket of sockets) socket.destroy();
        await until(() => port.connections === 0);
        await port.close();
        files?.close();
      }
    }

    async function receives(client: Client, expected: string): Promise<void> {
      await until(() => client.text().length >= expected.length);
      assert.equal(client.text(), expected);
    }

    test("sends its head before any data", () => withPort(async (connect) => receives(await connect(get), "<head>")));

    test("frames the same data as each client needs it", () =>
      withPort(async (connect) => {
        const expected = [
          [get, "<head>3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n"],
          [get, "<head>3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n"],
          ["GET /sized HTTP/1.1\r\nhost: a\r\n\r\n", "<head>abcabc"],
          ["GET / HTTP/1.0\r\n\r\n", "<head>abcabc"],
          ["HEAD / HTTP/1.1\r\nhost: a\r\n\r\n", "<head>"],
        ] as const;
        const shared = bytesOf("abc");
        for (const [request, response] of expected) {
          const client = await connect(request);
          for (const data of [shared, bytesOf(""), shared]) await client.exchange.write(data);
          client.exchange.end();
          await receives(client, response);
        }
      }));

    test("keeps small and large writes in order", () =>
      withPort(async (connect) => {
        const client = await connect(get);
        const texts = ["a", "b".repeat(framedMaxBytes + 1), "c", "d".repeat(framedMaxBytes), "e"];
        for (const text of texts) await client.exchange.write(bytesOf(text));
        client.exchange.end(bytesOf("f"));
        const chunks = [...texts, "f", ""].map((text) => `${text.length.toString(16)}\r\n${text}\r\n`);
        await receives(client, `<head>${chunks.join("")}`);
      }));

    test("waits for the response to an earlier pipelined request", () =>
      withPort(async (connect) => {
        const client = await connect(get + get);
        client.exchange.end(bytesOf("a"));
        const second = await client.next();
        await second.write(bytesOf("b"));
        const both = "<head>1\r\na\r\n0\r\n\r\n<head>1\r\nb\r\n";
        await receives(client, both);
        second.end(bytesOf("c"));
        await receives(client, `${both}1\r\nc\r\n0\r\n\r\n`);
      }));

    const canPause = unless(!(isDeno && isSecure), "Deno's TLS client keeps reading when it is paused");
    test("blocks its writer until the client reads, and disconnects a client that doesn't", canPause, () =>
      withPort(async (connect, clock) => {
        const { socket, exchange } = await connect(get);
        const data = new Uint8Array(framedMaxBytes);
        socket.removeAllListeners("data").pause();
        let isBlocked = false;
        let writes = 0;
        const writing = (async () => {
          for (; !exchange.isClosed && writes < 10_000; writes++) {
            const writable = exchange.write(data);
            isBlocked = writable !== undefined;
            await writable;
            isBlocked = false;
          }
        })();
        await until(() => isBlocked);
        const blockedAt = writes;
        socket.on("data", () => writes > blockedAt && socket.pause()).resume();
        await until(() => writes > blockedAt);
        await until(async () => {
          await clock.pass(answerStallMaxMs);
          return exchange.isClosed;
        });
        await writing;
        assert.ok(writes < 10_000);
      }),
    );
  });
}
