import assert from "node:assert/strict";
import * as net from "node:net";
import { type TestContext, test } from "node:test";
import { pino } from "pino";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { until } from "../../test/support/until.ts";
import { systemClock as clock } from "../host/clock.ts";
import { Http2Client } from "../http/http2-client.ts";
import { ThrottledLog } from "../membership/throttled-log.ts";
import type { StreamEnd } from "../stream/stream-ends.ts";
import { createPeerPort } from "./peer-port.ts";
import { watchPeerEnds } from "./watch-ends.ts";

const host = "127.0.0.1";
const clusterId = "ours";

/** A peer port with a stream of one record, behind a proxy whose open connections can go silent. */
async function scene(t: TestContext) {
  const folder = new MemoryFolder();
  const streams = await streamsOf(folder);
  const stream = await streams.getForAppend("orders");
  const first = await stream.append(payloadOf("a"));
  const logger = pino({ level: "silent" });
  const absent = () => undefined;
  const port = createPeerPort({
    members: absent,
    sessions: absent,
    health: absent,
    copies: async () => undefined,
    ends: (id) => (id === clusterId ? { folder, streams } : undefined),
    throttledLog: new ThrottledLog(logger, clock),
    clock,
    logger,
  });
  const address = await port.listen({ host, port: 0 });
  const sockets: net.Socket[] = [];
  const proxy = net.createServer((near) => {
    const far = net.connect(address.port, host);
    for (const socket of [near, far]) sockets.push(socket.on("error", () => {}));
    near.pipe(far).pipe(near);
    near.on("close", () => far.destroy());
  });
  await new Promise<void>((resolve) => proxy.listen(0, host, resolve));
  const url = `http://${host}:${(proxy.address() as net.AddressInfo).port}`;
  const ends: StreamEnd[] = [];
  const connection = new Http2Client(url, { clock, pingIntervalMs: 200 });
  const stop = watchPeerEnds({ connection, clusterId, patterns: ["*"], listener: (more) => ends.push(...more), clock });
  t.after(async () => {
    stop();
    for (const socket of sockets) socket.destroy();
    proxy.close();
    await port.close();
    streams.stop();
  });
  await until(() => ends.length > 0);
  const silence = () => {
    for (const socket of sockets) socket.unpipe();
  };
  return { folder, stream, first, ends, stop, silence };
}

test("another node reports its ends, then their changes, until the watch is stopped", async (t) => {
  const { folder, stream, first, ends, stop } = await scene(t);
  const { streamId, appendTimeMicros } = first;
  assert.deepEqual(ends[0], { streamId, name: "orders", endOffset: 1, appendTimeMicros });
  await stream.append(payloadOf("b", "c"));
  await until(() => ends.at(-1)?.endOffset === 3);
  stop();
  await until(() => folder.commitListeners.size === 0);
});

test("an end whose report was lost on a silent connection arrives on the next one", async (t) => {
  const { stream, ends, silence } = await scene(t);
  silence();
  await stream.append(payloadOf("b"));
  await until(() => ends.at(-1)?.endOffset === 2);
});
