import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { stalledAfterMs } from "../../src/model/client-share.ts";
import { startTestNode } from "../protocols/support/test-node.ts";
import { all } from "./support/all.ts";

test("a read is repeated if its first response is broken off after a stall", async (context) => {
  const node = await startTestNode();
  context.after(() => node.close());
  await fetch(`${node.url}/v1/streams/s/records`, { method: "POST", body: "value" });
  let responses = 0;
  const proxy = net.createServer((socket) => {
    const upstream = net.connect(Number(new URL(node.url).port), "127.0.0.1").on("error", () => {});
    socket.on("error", () => {}).pipe(upstream);
    upstream.on("data", (chunk: Buffer) => {
      const isBroken = chunk.includes("value") && ++responses === 1;
      socket.write(isBroken ? chunk.subarray(0, -1) : chunk);
      if (isBroken) setTimeout(() => socket.destroy(), stalledAfterMs + 100);
    });
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  const url = `http://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`;
  await using client = connect(url, { picker: "configured", resolver: async function* () {} });
  const records = await all(client.stream("s", { codec: text }).read());
  assert.deepEqual([records.map(({ value }) => value), responses], [["value"], 2]);
});
