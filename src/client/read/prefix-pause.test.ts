import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { silenceMaxMs } from "../common/retry.ts";
import { connect } from "../index.ts";

test("a follower that was suspended during a listing lists again within seconds", async () => {
  assert.equal(await pauseAfterListing({ streams: 1, listingMs: 60_000 }), 10);
});

test("an idle follower of very many streams lists them for a sixth of the time", async () => {
  assert.equal(await pauseAfterListing({ streams: 13_000, listingMs: 2_400 }), 12);
});

/** The seconds for which a follower pauses after its first listing. */
async function pauseAfterListing({ streams, listingMs }: { streams: number; listingMs: number }): Promise<number> {
  const { now } = Date;
  const { setTimeout } = globalThis;
  let nowMs = now();
  let pauseMs = 0;
  const stop = new AbortController();
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => {
        nowMs += listingMs;
        return { streams: Array.from({ length: streams }, (_, at) => ({ name: `a/${at}`, id: BigInt(at + 1) })) };
      },
    });
  });
  Date.now = () => nowMs;
  globalThis.setTimeout = ((done: () => void, ms: number) => {
    // The follower's other timers are shorter or longer.
    if (ms >= 10_000 && ms < silenceMaxMs) {
      pauseMs = ms;
      stop.abort();
    }
    return setTimeout(done, ms);
  }) as typeof setTimeout;
  try {
    await connect("http://a", { transport }).follow("a/", { signal: stop.signal }).next();
  } finally {
    Date.now = now;
    globalThis.setTimeout = setTimeout;
  }
  return pauseMs / 1_000;
}
