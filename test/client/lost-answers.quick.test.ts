/** Appends whose responses are lost in transit are stored once, and in order. */
import assert from "node:assert/strict";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import { http2 } from "../../src/client/http2.ts";
import { connect, text } from "../../src/client/index.ts";
import { producerLimits } from "../../src/stream/producers.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";

let node: TestNode;
let proxy: http.Server;
let proxyUrl: string;
let appends = 0;
let beforeLoss = async () => {};
/** Later requests wait for this, because the client sends a copy of an overdue append. */
let losing = Promise.resolve();

before(async () => {
  node = await startTestNode();
  // The proxy forwards every append, but drops every second response.
  proxy = http.createServer(async (request, response) => {
    await losing;
    const isAppend = request.url?.endsWith("/Append") === true;
    const isLost = isAppend && appends++ % 2 === 0;
    const options = { method: request.method ?? "POST", headers: request.headers };
    const forwarded = http.request(`${node.url}${request.url}`, options, (answer) => {
      if (isLost) {
        answer.resume().once("end", () => {
          losing = beforeLoss().then(() => void response.destroy());
        });
        return;
      }
      response.writeHead(answer.statusCode ?? 502, answer.headers);
      answer.pipe(response);
    });
    // On a slow machine, the client sends probes and abandons them.
    forwarded.on("error", () => response.destroy());
    request.pipe(forwarded);
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  proxyUrl = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
});

after(async () => {
  proxy.closeAllConnections();
  proxy.close();
  await node.close();
});

test("each record is stored once, in the order of the calls", async () => {
  await using tailrace = connect(proxyUrl);
  const stream = tailrace.stream("once", { codec: text });
  const expected: string[] = [];
  for (let round = 0; round < 6; round++) {
    const values = Array.from({ length: 3 }, (_, i) => `${round}.${i}`);
    const answers = await Promise.all(values.map((value) => stream.append(value)));
    assert.deepEqual(
      answers.map(({ offset }) => offset),
      values.map((_, i) => expected.length + i),
    );
    expected.push(...values);
  }
  const read: string[] = [];
  for await (const { value } of connect(node.url).stream("once", { codec: text }).read()) read.push(value);
  assert.deepEqual(read, expected);
  assert.ok(appends > 6, "responses were lost");
});

test("a first append whose producer is forgotten before the retry is stored once", async (t) => {
  // With the real limit, the other producers would take most of the time for which the client retries.
  const { producersMax } = producerLimits;
  Object.assign(producerLimits, { producersMax: 50 });
  t.after(() => Object.assign(producerLimits, { producersMax }));
  const { log } = connect(node.url, { http: http2() }).services;
  async function* others() {
    for (let i = 0; i < 2 * producerLimits.producersMax; i++) {
      yield { stream: "forgotten", records: [{}], producer: { id: crypto.getRandomValues(new Uint8Array(16)) } };
    }
  }
  appends = 0;
  beforeLoss = async () => {
    beforeLoss = async () => {};
    for await (const _ of log.appendStream(others()));
  };
  const stream = connect(proxyUrl).stream("forgotten", { codec: text });
  await assert.rejects(stream.append("first"), { reason: "UNKNOWN_PRODUCER", nothingWritten: false });
  let stored = 0;
  for await (const { value } of stream.read()) if (value === "first") stored += 1;
  assert.equal(stored, 1);
});
