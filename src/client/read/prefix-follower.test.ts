import assert from "node:assert/strict";
import { test } from "node:test";
import { timestampNow } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService, TailEndReason } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { connect, type PrefixReadOptions } from "../index.ts";

test("following a prefix continues after no node has answered for minutes", async () => {
  const lost = () => new ConnectError("read ECONNRESET", Code.Aborted);
  let lists = 0;
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => {
        lists += 1;
        if (lists > 1 && lists < 50) throw lost();
        return { streams: [{ name: "a/x", id: 1n, highWatermark: lists === 1 ? 0n : 1n }] };
      },
    });
    service(LogService, {
      tail: async function* () {
        if (lists === 1) throw lost();
        // One empty record.
        yield { frame: { case: "batch", value: { recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
        yield { frame: { case: "end", value: { reason: TailEndReason.REACHED_END } } };
      },
    });
  });
  const { value } = await quickly(() => connect("http://a", { transport }).follow("a/").next());
  assert.deepEqual([value?.stream, value?.offset], ["a/x", 0]);
});

test("a stream that the watch reports is read without waiting for the next list", async () => {
  let isCreated = false;
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => ({ streams: isCreated ? [{ name: "a/x", id: 1n, highWatermark: 1n }] : [] }),
      watch: async function* () {
        await new Promise((resolve) => setTimeout(resolve, 50));
        isCreated = true;
        yield { changes: [{ name: "a/x", id: 1n }], caughtUp: true };
      },
    });
    service(LogService, {
      tail: async function* () {
        yield { frame: { case: "batch", value: { recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
      },
    });
  });
  const { setTimeout } = globalThis;
  // The next list is never due.
  globalThis.setTimeout = ((done: () => void, ms: number) =>
    setTimeout(done, ms > 1_500 ? 1e9 : ms)) as typeof setTimeout;
  try {
    for await (const { stream } of connect("http://a", { transport }).follow("a/")) return assert.equal(stream, "a/x");
  } finally {
    globalThis.setTimeout = setTimeout;
  }
});

/** Runs a function with timers sped up by a factor of 1,000. */
async function quickly<T>(run: () => Promise<T>): Promise<T> {
  const { setTimeout } = globalThis;
  globalThis.setTimeout = ((done: () => void, ms: number) => setTimeout(done, ms / 1_000)) as typeof setTimeout;
  try {
    return await run();
  } finally {
    globalThis.setTimeout = setTimeout;
  }
}

test("a stream that initially has no leader is followed from its cursor, or from its end", async () => {
  let lists = 0;
  const transport = createRouterTransport(({ service }) => {
    service(ConsumerService, {
      listCursors: () => ({ cursors: [{ stream: "a/x", streamId: 1n, name: "audit", offset: 3n }] }),
    });
    service(StreamService, {
      listStreams: () => {
        lists += 1;
        if (lists === 1) return { streams: [{ name: "a/x", id: 1n, state: StreamState.UNAVAILABLE }] };
        return { streams: [{ name: "a/x", id: 1n, highWatermark: 5n }] };
      },
    });
    service(LogService, {
      tail: async function* ({ streams }) {
        const at = streams[0]?.start?.at;
        const startOffset = at?.case === "offset" ? at.value : 0n;
        yield { frame: { case: "batch", value: { startOffset, recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
      },
    });
  });
  const first = async (options: PrefixReadOptions) => {
    lists = 0;
    const { value } = await quickly(() => connect("http://a", { transport }).follow("a/", options).next());
    return value?.offset;
  };
  assert.deepEqual([await first({ cursor: "audit" }), await first({ from: "latest" }), await first({})], [3, 5, 0]);
});

test("latest includes the records that an unavailable stream gets before it is listed again", async () => {
  let lists = 0;
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => {
        if (lists++ === 0) return { streams: [{ name: "a/x", id: 1n, state: StreamState.UNAVAILABLE }] };
        return { streams: [{ name: "a/x", id: 1n, highWatermark: 5n, lastAppendTime: timestampNow() }] };
      },
    });
    service(LogService, {
      tail: async function* ({ streams }) {
        const at = streams[0]?.start?.at;
        const startOffset = at?.case === "offset" ? at.value : at?.case === "appendTime" ? 2n : 5n;
        yield { frame: { case: "heartbeat", value: { nextOffset: startOffset } } };
        yield { frame: { case: "batch", value: { startOffset, recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
      },
    });
  });
  const { value } = await quickly(() => connect("http://a", { transport }).follow("a/", { from: "latest" }).next());
  assert.equal(value?.offset, 2);
});

test("a follower waits for a node that is starting", async () => {
  let reads = 0;
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      read: () => {
        reads += 1;
        if (reads < 4) throw new ConnectError("read ECONNRESET", Code.Aborted);
        const batches = [{ recordCount: 1, payload: Uint8Array.of(0x0a, 0) }];
        return { batches, streamId: 1n, nextOffset: 1n, highWatermark: 1n };
      },
    }),
  );
  const { value } = await connect("http://a", { transport }).stream("s").read({ follow: true }).next();
  assert.equal(value?.offset, 0);
});

const oneRecord = { case: "batch", value: { recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } as const;
const never = new Promise<never>(() => {});

test("a lost tail is opened again while a listing waits for a stream without a leader", {
  timeout: 10_000,
}, async () => {
  let [lists, tails] = [0, 0];
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, { listStreams: () => (lists++ === 0 ? { streams: [{ name: "a/x", id: 1n }] } : never) });
    service(LogService, {
      tail: async function* () {
        yield { frame: { case: "heartbeat", value: {} } };
        if (tails++ === 0) throw new ConnectError("read ECONNRESET", Code.Aborted);
        yield { frame: oneRecord };
      },
    });
  });
  await using client = connect("http://a", { transport });
  assert.equal((await client.follow("a/").next()).value?.stream, "a/x");
});

test("streams that fit into the tails are not read by a call that waits for all of them", {
  timeout: 10_000,
}, async () => {
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => ({ streams: [1n, 2n].map((id) => ({ name: `a/${id}`, id, highWatermark: 1n })) }),
    });
    service(LogService, {
      tail: async function* ({ streams }) {
        if (streams[0]?.endOffset !== undefined) await never;
        yield { stream: 1, frame: oneRecord };
      },
    });
  });
  await using client = connect("http://a", { transport });
  assert.equal((await client.follow("a/").next()).value?.stream, "a/2");
});

test("the streams of a rejected tail are polled while another tail works", { timeout: 20_000 }, async () => {
  const listed = Array.from({ length: 101 }, (_, at) => ({ name: `a/${at}`, id: BigInt(at + 1) }));
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      listStreams: () => ({
        streams: listed.map((stream, at) => ({ ...stream, highWatermark: at === 100 ? 1n : 0n })),
      }),
    });
    service(LogService, {
      tail: async function* ({ streams }) {
        if (streams[0]?.endOffset !== undefined) return yield { frame: oneRecord };
        if (streams.length === 1) throw new ConnectError("too many tails", Code.ResourceExhausted);
        for (;;) {
          await new Promise((resolve) => setTimeout(resolve, 10));
          yield { frame: { case: "heartbeat", value: {} } };
        }
      },
    });
  });
  await using client = connect("http://a", { transport });
  const { value } = await client.follow("a/", { tailsMax: 2 }).next();
  assert.equal(value?.stream, "a/100");
});

test("a follower learns that no node begins to serve its stream", async () => {
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, { listStreams: () => ({ streams: [{ name: "a/x", id: 1n }] }) });
    service(LogService, {
      tail: async function* () {
        yield await never;
      },
    });
  });
  await using client = connect("http://a", { transport });
  const told = await quickly(
    () =>
      new Promise((resolve) => void client.follow("a/", { onStaleness: (name, why) => why && resolve(name) }).next()),
  );
  assert.equal(told, "a/x");
});
