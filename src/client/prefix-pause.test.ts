import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { connect } from "./index.ts";

test("a follower that was suspended during a listing finds new streams within seconds", async () => {
  const { now } = Date;
  const { setTimeout } = globalThis;
  let skippedMs = 0;
  const listedAtMs: number[] = [];
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => {
        if (listedAtMs.length === 0) skippedMs += 60_000;
        listedAtMs.push(Date.now());
        return { streams: listedAtMs.length === 1 ? [] : [{ name: "a/x", id: 1n, highWatermark: 1n }] };
      },
    });
    service(LogService, {
      tail: async function* () {
        yield { frame: { case: "batch", value: { recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
      },
    });
  });
  // Time passes a hundred times as fast.
  const beginMs = now();
  Date.now = () => beginMs + 100 * (now() - beginMs) + skippedMs;
  globalThis.setTimeout = ((done: () => void, ms: number) => setTimeout(done, ms / 100)) as typeof setTimeout;
  try {
    for await (const _ of connect("http://a", { transport }).follow("a/")) break;
  } finally {
    Date.now = now;
    globalThis.setTimeout = setTimeout;
  }
  const [first = 0, second = Number.POSITIVE_INFINITY] = listedAtMs;
  assert.ok(second - first < 200_000, `the second listing came ${second - first} ms after the first`);
});
