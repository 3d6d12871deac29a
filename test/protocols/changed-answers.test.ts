/**
 * How the client handles responses that a proxy truncates or replaces. Every batch here is stored, so the client must
 * never report that nothing was written. With a producer, each batch is stored once. A read never skips records.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { Transport } from "@connectrpc/connect";
import * as node from "@connectrpc/connect-node";
import * as web from "@connectrpc/connect-web";
import {
  Appender,
  appendBatch,
  createClient,
  RequestError,
  readParts,
  type TailraceClient,
} from "../../src/client/index.ts";
import { Form } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { Http2Session } from "../support/http2-session.ts";
import { type Answer, type ChangingProxy, startChangingProxy } from "./support/changing-proxy.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const timeout = 60_000;
let log: RealNode;
let proxy: ChangingProxy;
let session: Http2Session;
before(async () => {
  log = await startRealNode();
  proxy = await startChangingProxy(log.url);
  session = new Http2Session(proxy.http2Url);
});
after(async () => {
  session.close();
  await proxy.close();
  await log.close();
});

const http1 = () => ({ baseUrl: proxy.http1Url, httpVersion: "1.1" as const });
const http2 = () => ({ baseUrl: proxy.http2Url, httpVersion: "2" as const, sessionManager: session });
const transports: Record<string, () => Transport> = {
  "fetch, Connect with JSON": () => web.createConnectTransport({ baseUrl: proxy.http1Url }),
  "fetch, Connect": () => web.createConnectTransport({ baseUrl: proxy.http1Url, useBinaryFormat: true }),
  "fetch, gRPC-Web": () => web.createGrpcWebTransport({ baseUrl: proxy.http1Url }),
  "Connect over HTTP/1.1": () => node.createConnectTransport(http1()),
  "gRPC-Web over HTTP/1.1": () => node.createGrpcWebTransport(http1()),
  "Connect over HTTP/2": () => node.createConnectTransport(http2()),
  "gRPC-Web over HTTP/2": () => node.createGrpcWebTransport(http2()),
  gRPC: () => node.createGrpcTransport(http2()),
};

const cut = (bytes: number) => (answer: Answer) => ({
  ...answer,
  body: answer.body.subarray(0, bytes < 0 ? answer.body.length + bytes : bytes),
});
/** Truncates the response and drops gRPC's trailers, as when a proxy's connection to the node breaks. */
const cutAll = (bytes: number) => (answer: Answer) => ({ ...cut(bytes)(answer), trailers: {} });
const errorPage = (status: number) => (): Answer => ({
  status,
  headers: { "content-type": "text/html" },
  body: Buffer.from(`<html><body><h1>${status}</h1></body></html>`),
  trailers: {},
});
const changes: Record<string, (answer: Answer) => Answer> = {
  ...Object.fromEntries([0, 1, 4, 5, 6, 7, 8, 20, 60, -1, -20, -40].map((bytes) => [`cut at ${bytes}`, cut(bytes)])),
  ...Object.fromEntries([0, 3, 7, 9, 30].map((bytes) => [`cut at ${bytes}, without trailers`, cutAll(bytes)])),
  ...Object.fromEntries(
    [200, 400, 401, 403, 404, 408, 413, 429, 500, 502, 503, 504].map((status) => [`page ${status}`, errorPage(status)]),
  ),
  "a JSON error that is not Connect's": () => ({
    ...errorPage(503)(),
    headers: { "content-type": "application/json" },
    body: Buffer.from('{"error":"upstream"}'),
  }),
};

const payload = Uint8Array.of(0x0a, 0);
const id = new Uint8Array(16).fill(7);

describe("an append whose response was changed in transit", () => {
  for (const [name, createTransport] of Object.entries(transports)) {
    test(`never counts as not written: ${name}`, { timeout }, async () => {
      const client = createClient(createTransport());
      const stream = `single/${name.replace(/\W+/g, "-")}`;
      let stored = 0;
      for (const [what, change] of Object.entries(changes)) {
        proxy.changeNext(change);
        const outcome = await appendBatch(client, { stream, payload }).catch((error: unknown) => error);
        stored++;
        // If the offsets survived the truncation, the batch is acknowledged.
        if (!(outcome instanceof RequestError)) {
          assert.ok(outcome !== null && typeof outcome === "object" && "nextOffset" in outcome, what);
          assert.equal(outcome.nextOffset, BigInt(stored), what);
        } else assert.equal(outcome.nothingWritten, false, `${what}: ${outcome.message}`);
      }
      const { nextOffset } = await appendBatch(client, { stream, payload });
      assert.equal(nextOffset, BigInt(stored + 1), "all of them were written");
    });

    test(`is sent again with a producer, and stored once: ${name}`, { timeout }, async () => {
      const client = createClient(createTransport());
      const stream = `producer/${name.replace(/\W+/g, "-")}`;
      const passing = [cut(0), cut(7), cut(-1), cutAll(9), errorPage(200), errorPage(502), errorPage(504)];
      for (const [sequence, change] of passing.entries()) {
        proxy.changeNext(change);
        const { nextOffset } = await appendBatch(client, { stream, payload, producer: { id, sequence } });
        assert.equal(nextOffset, BigInt(sequence + 1));
      }
    });
  }

  for (const name of ["Connect over HTTP/2", "gRPC"] as const) {
    test(`in a stream of appends: ${name}`, { timeout }, async () => {
      const client = createClient(transports[name]?.() ?? assert.fail());
      for (const [number, change] of [
        cutAll(0),
        cutAll(3),
        cutAll(5),
        cutAll(9),
        errorPage(200),
        errorPage(503),
      ].entries()) {
        const stream = `stream/${name.replace(/\W+/g, "-")}/${number}`;
        proxy.changeNext(change);
        const once = new Appender(client, { stream });
        await once.send({ payload, records: 1 });
        await assert.rejects(once.finish(), { name: "AppendError", nothingWritten: false });
        proxy.changeNext(change);
        const producer = new Appender(client, { stream, producer: { id } });
        await producer.send({ payload, records: 1 });
        await producer.finish();
        assert.equal((await client.streams.getStream({ name: stream })).stream?.highWatermark, 2n);
      }
    });
  }
});

test("a read whose response was truncated returns all records or fails", { timeout }, async () => {
  for (const [name, createTransport] of Object.entries(transports)) {
    const client = createClient(createTransport());
    await appendBatch(client, { stream: "read", payload });
    const { length } = (await wholeResponse(client)).body;
    // A response that is truncated between two fields still parses. The other protocols frame the same bytes.
    const step = name === "fetch, Connect" ? 1 : 17;
    for (let bytes = 0; bytes < length; bytes += step) {
      proxy.changeNext(cut(bytes));
      let next = 0;
      try {
        const parts = readParts(client, { stream: "read", start: { case: "earliest", value: true } });
        for await (const { startOffset, nextOffset } of parts) {
          assert.equal(startOffset, next, `${name}, cut at ${bytes}`);
          next = nextOffset;
        }
      } catch (error) {
        assert.ok(error instanceof RequestError && error.kind === "lost", `${name}, cut at ${bytes}: ${error}`);
        continue;
      }
      assert.equal(BigInt(next), (await client.streams.getStream({ name: "read" })).stream?.highWatermark);
    }
  }
});

/** The response to a read of all records, as the proxy sees it. */
async function wholeResponse(client: TailraceClient): Promise<Answer> {
  return new Promise((resolve, reject) => {
    proxy.changeNext((answer) => {
      resolve(answer);
      return answer;
    });
    client.log.read({ stream: "read", form: Form.PAYLOAD }).catch(reject);
  });
}

describe("Retry-After of a proxy is obeyed", () => {
  const inSeconds = () => "1";
  // A date has no milliseconds, so it may be up to a second earlier.
  const asDate = () => new Date(Date.now() + 2000).toUTCString();
  for (const [form, value] of Object.entries({ inSeconds, asDate })) {
    test(form, { timeout }, async () => {
      const client = createClient(web.createConnectTransport({ baseUrl: proxy.http1Url }));
      proxy.changeNext(() => ({
        ...errorPage(503)(),
        headers: { "content-type": "text/html", "retry-after": value() },
      }));
      const begin = performance.now();
      await appendBatch(client, { stream: `retry-after/${form}`, payload, producer: { id, sequence: 0 } });
      assert.ok(performance.now() - begin > 950);
    });
  }
});
