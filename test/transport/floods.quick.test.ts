/** HTTP/2 frames that cost the node work and bring no call forward. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ErrorCode } from "../../src/http/http2/errors.ts";
import { Flag, FrameType } from "../../src/http/http2/frames.ts";
import { startTestNode } from "../protocols/support/test-node.ts";
import { frame, headers, number } from "../support/http2-frames.ts";
import { until } from "../support/until.ts";
import { Http2Socket } from "./support/http2.ts";

const count = 20_000;
const health = [
  [":method", "GET"],
  [":scheme", "http"],
  [":path", "/healthz"],
  [":authority", "127.0.0.1"],
] as const;

const floods: Record<string, (streamId: number) => Uint8Array[]> = {
  "calls that are reset": (id) => [headers(id), number(FrameType.resetStream, id, ErrorCode.cancel)],
  "calls that make the node reset them": (id) => [headers(id), number(FrameType.windowUpdate, id, 0)],
  "malformed calls": (id) => [headers(id, [[":method", "GET"]])],
  priorities: (id) => [frame(FrameType.priority, 0, id, [0, 0, 0, 0, 1])],
};

for (const [name, framesOf] of Object.entries(floods)) {
  test(`20,000 ${name} are spread over iterations of the event loop, and the next call is served`, {
    timeout: 60_000,
  }, async () => {
    const node = await startTestNode();
    const stranger = new Http2Socket(node.url);
    await stranger.read();
    const lastId = 2 * count + 1;
    const flood = Buffer.concat(Array.from({ length: count }, (_, i) => framesOf(2 * i + 1)).flat());
    // The node shares this process's event loop. In each iteration, it can serve its other clients.
    let iterations = 0;
    const countIteration = () => {
      iterations++;
      if (!stranger.ended.has(lastId) && !stranger.isClosed) setImmediate(countIteration);
    };
    stranger.send(flood, headers(lastId, health, Flag.endStream));
    // The node pings during a long flood, and a write after the end would destroy this socket.
    stranger.answersPings = false;
    stranger.socket.end();
    countIteration();
    await until(() => stranger.ended.has(lastId));
    assert.equal(stranger.answers.get(lastId)?.fields[":status"], "200");
    assert.ok(iterations >= count / 50, `${iterations} iterations`);
    await node.close();
  });
}
