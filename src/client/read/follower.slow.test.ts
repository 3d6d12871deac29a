import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import {
  LogService,
  type ReadRequest,
  TailEndReason,
  type TailRequest,
  type TailResponseSchema,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { createClient } from "../common/client.ts";
import { RequestError } from "../common/errors.ts";
import { followParts } from "./follower.ts";
import { atOffset, type ReadPart, readParts } from "./reader.ts";

type Frame = MessageInitShape<typeof TailResponseSchema>;

/** Batches of a stream, by start offset and count. */
type Batches = readonly (readonly [start: number, count: number])[];

const batchOf = ([start, count]: readonly [number, number], skip = 0) => ({
  startOffset: BigInt(start),
  recordCount: count,
  skip,
});
const frameOf = (batch: readonly [number, number]): Frame => ({ frame: { case: "batch", value: batchOf(batch) } });
const endOf = (reason: TailEndReason): Frame => ({ frame: { case: "end", value: { reason } } });

/** A node that returns one batch per read, and serves tails as scripted. `held[n]` is its log after n tails. */
function nodeOf(held: Batches[], tails: ((request: TailRequest) => AsyncGenerator<Frame>)[] = []) {
  const reads: string[] = [];
  let tailNumber = 0;
  const client = createClient(
    createRouterTransport((router) =>
      router.service(LogService, {
        read(request: ReadRequest) {
          const at = request.start?.at;
          reads.push(`${at?.case} ${at?.value}${request.endOffset === undefined ? "" : ` to ${request.endOffset}`}`);
          const batches = held[Math.min(tailNumber, held.length - 1)] ?? [];
          const high = batches.reduce((end, [start, count]) => Math.max(end, start + count), 0);
          const from = at?.case === "offset" ? Number(at.value) : 0;
          const found = batches.find(([start, count]) => start + count > from);
          const next = found ? found[0] + found[1] : from;
          return {
            batches: found ? [batchOf(found, Math.max(0, from - found[0]))] : [],
            streamId: 5n,
            nextOffset: BigInt(next),
            highWatermark: BigInt(high),
          };
        },
        async *tail(request: TailRequest) {
          const tail = tails[tailNumber++];
          if (tail) yield* tail(request);
        },
      }),
    ),
  );
  return { client, reads };
}

/** Start and end of each part that has records. */
async function ranges(parts: AsyncIterable<ReadPart>): Promise<string[]> {
  const seen: string[] = [];
  for await (const { startOffset, nextOffset } of parts) {
    if (nextOffset > startOffset) seen.push(`${startOffset}-${nextOffset}`);
  }
  return seen;
}

/** Like `ranges`, but appends the error that ends the iteration. */
async function rangesAndFailure(parts: AsyncIterable<ReadPart>): Promise<string[]> {
  const seen: string[] = [];
  try {
    for await (const { startOffset, nextOffset } of parts) {
      if (nextOffset > startOffset) seen.push(`${startOffset}-${nextOffset}`);
    }
    return seen;
  } catch (error) {
    assert.ok(error instanceof RequestError);
    return [...seen, `${error.kind}: ${error.message}`];
  }
}

const lost = () => new ConnectError("read ECONNRESET", Code.Aborted);
const held: Batches = [
  [0, 2],
  [2, 3],
  [5, 1],
];
const stream = "s";

describe("readParts()", () => {
  test("reads to the high watermark of the first response", async () => {
    const { client, reads } = nodeOf([held]);
    assert.deepEqual(await ranges(readParts(client, { stream, start: atOffset(0) })), ["0-2", "2-5", "5-6"]);
    assert.deepEqual(reads, ["offset 0", "offset 2 to 6", "offset 5 to 6"]);
  });

  test("asks for small responses after a timeout, until one is fast", async () => {
    const asked: number[] = [];
    const read = ({ maxBytes }: ReadRequest) => {
      if (asked.push(maxBytes) === 1) throw new ConnectError("too slow", Code.DeadlineExceeded);
      const start = asked.length - 2;
      return { batches: [batchOf([start, 1])], streamId: 5n, nextOffset: BigInt(start + 1), highWatermark: 2n };
    };
    const client = createClient(createRouterTransport((router) => router.service(LogService, { read })));
    assert.deepEqual(await ranges(readParts(client, { stream, start: atOffset(0) })), ["0-1", "1-2"]);
    assert.deepEqual(asked, [0, 65_536, 0]);
  });

  test("begins inside a batch", async () => {
    const { client } = nodeOf([held]);
    assert.deepEqual(await ranges(readParts(client, { stream, start: atOffset(3) })), ["3-5", "5-6"]);
  });

  test("an empty stream gives one part without records", async () => {
    const { client } = nodeOf([[]]);
    const parts: number[] = [];
    for await (const { nextOffset } of readParts(client, { stream, start: atOffset(0) })) parts.push(nextOffset);
    assert.deepEqual(parts, [0]);
  });

  test("an empty response before the end is an error, not an endless loop", async () => {
    const client = createClient(
      createRouterTransport((router) => router.service(LogService, { read: () => ({ highWatermark: 9n }) })),
    );
    assert.deepEqual(await rangesAndFailure(readParts(client, { stream, start: atOffset(0) })), [
      "refused: the node sent no records from offset 0 to 9",
    ]);
  });
});

describe("followParts()", () => {
  test("continues where the reads ended and where each tail broke, without duplicates", async () => {
    const tailed: string[] = [];
    const note = ({ streams }: TailRequest) => {
      const [first] = streams;
      tailed.push(`${first?.start?.at.value} of ${first?.streamId}`);
    };
    const { client, reads } = nodeOf(
      [[[0, 2]], [...held]],
      [
        async function* (request) {
          note(request);
          yield frameOf([2, 3]);
          throw lost();
        },
        async function* (request) {
          note(request);
          yield frameOf([6, 1]);
          yield endOf(TailEndReason.RECONNECT);
        },
        async function* (request) {
          note(request);
          yield frameOf([6, 1]);
          yield endOf(TailEndReason.DELETED);
        },
      ],
    );
    const events: string[] = [];
    const parts = followParts(client, {
      stream,
      start: { case: "earliest", value: true },
      onDisconnected: (why) => events.push(why.message),
      onReconnected: (offset) => events.push(`back at ${offset}`),
    });
    // The last tail repeats a batch of the previous one.
    assert.deepEqual(await rangesAndFailure(parts), [
      "0-2",
      "2-5",
      "5-6",
      "6-7",
      "refused: the node sent records from offset 6 instead of 7",
    ]);
    assert.deepEqual(tailed, ["2 of 5", "6 of 5", "7 of 5"]);
    assert.deepEqual(reads, ["earliest true", "offset 5", "offset 7"]);
    assert.deepEqual(events, ["read ECONNRESET", "back at 5", "the node is stopping", "back at 7"]);
  });

  test("keeps its connection while the caller takes long to process a part", async () => {
    const { setTimeout } = globalThis;
    const { client } = nodeOf(
      [held],
      [
        async function* () {
          yield frameOf([6, 1]);
          yield frameOf([7, 1]);
          yield endOf(TailEndReason.DELETED);
        },
      ],
    );
    // Speed up timers by a factor of 1,000.
    globalThis.setTimeout = ((run: () => void, ms: number) => setTimeout(run, ms / 1_000)) as typeof setTimeout;
    try {
      const parts = followParts(client, {
        stream,
        start: atOffset(5),
        onDisconnected: ({ message }) => assert.fail(message),
      });
      await assert.rejects(async () => {
        for await (const _ of parts) await new Promise((resolve) => setTimeout(resolve, 50));
      }, /was deleted/);
    } finally {
      globalThis.setTimeout = setTimeout;
    }
  });

  test("ends with a clear error when the stream is deleted", async () => {
    const { client } = nodeOf(
      [held],
      [
        async function* () {
          yield endOf(TailEndReason.DELETED);
        },
      ],
    );
    assert.deepEqual(await rangesAndFailure(followParts(client, { stream, start: atOffset(5) })), [
      "5-6",
      'refused: Stream "s" was deleted',
    ]);
  });

  test("retries once if a node can't read its copy, since another node may have an intact copy", async () => {
    const damaged = create(ErrorDetailSchema, { reason: Reason.DAMAGED });
    const fail = async function* () {
      yield* [];
      throw new ConnectError("corrupt", Code.DataLoss, undefined, [{ desc: ErrorDetailSchema, value: damaged }]);
    };
    const { client } = nodeOf(
      [held],
      [
        fail,
        async function* () {
          yield frameOf([6, 1]);
          yield endOf(TailEndReason.DELETED);
        },
      ],
    );
    assert.deepEqual(await rangesAndFailure(followParts(client, { stream, start: atOffset(5) })), [
      "5-6",
      "6-7",
      'refused: Stream "s" was deleted',
    ]);
  });

  test("ends on a rejection, also after reconnecting", async () => {
    const gone = create(ErrorDetailSchema, { reason: Reason.BELOW_LOG_START, logStart: 9n });
    const { client } = nodeOf(
      [held],
      [
        async function* () {
          yield frameOf([6, 1]);
          throw new ConnectError("gone", Code.OutOfRange, undefined, [{ desc: ErrorDetailSchema, value: gone }]);
        },
      ],
    );
    assert.deepEqual(await rangesAndFailure(followParts(client, { stream, start: atOffset(5) })), [
      "5-6",
      "6-7",
      "refused: gone",
    ]);
  });

  test("ends when its credential expires, unless there is a newer one", async () => {
    const expires = async function* () {
      yield frameOf([6, 1]);
      throw new ConnectError("expired", Code.Unauthenticated);
    };
    const newer = [true, false];
    const { client } = nodeOf([held, [[0, 9]]], [expires, expires]);
    const events: string[] = [];
    const parts = followParts(client, {
      stream,
      start: atOffset(6),
      hasNewCredential: () => newer.shift() ?? false,
      onDisconnected: ({ message }) => events.push(message),
    });
    assert.deepEqual(await rangesAndFailure(parts), [
      "6-7",
      "7-9",
      "refused: the node sent records from offset 6 instead of 9",
    ]);
    assert.deepEqual([events, newer], [[], [false]]);
  });

  test("ends if the newer credential is rejected too", async () => {
    let reads = 0;
    const read = () => {
      if (reads++ > 0) throw new ConnectError("rejected", Code.Unauthenticated);
      return { streamId: 5n, nextOffset: 9n, highWatermark: 9n };
    };
    const tail = async function* (): AsyncGenerator<Frame> {
      yield frameOf([9, 1]);
      throw new ConnectError("expired", Code.Unauthenticated);
    };
    const client = createClient(createRouterTransport((router) => router.service(LogService, { read, tail })));
    // Even without `hasNewCredential`, the transport may have a newer credential.
    for (const hasNewCredential of [() => reads < 10, undefined]) {
      reads = 0;
      const parts = followParts(client, { stream, start: atOffset(9), hasNewCredential });
      assert.deepEqual(await rangesAndFailure(parts), ["9-10", "refused: rejected"]);
      assert.equal(reads, 2);
    }
  });

  test("a node that cannot be reached at the first try is an error", async () => {
    const fails = () => {
      throw lost();
    };
    const client = createClient(createRouterTransport((router) => router.service(LogService, { read: fails })));
    assert.deepEqual(await rangesAndFailure(followParts(client, { stream, start: atOffset(0) })), [
      "lost: read ECONNRESET",
    ]);
  });

  test("retries a node that is not ready, unless the node has already waited for atLeastOffset", async () => {
    const notReady = (facts: MessageInitShape<typeof ErrorDetailSchema>, code = Code.Unavailable) =>
      new ConnectError("not yet", code, undefined, [
        { desc: ErrorDetailSchema, value: { reason: Reason.NOT_READY, retryAfterMs: 1, ...facts } },
      ]);
    const limited = notReady({ reason: Reason.LIMIT }, Code.ResourceExhausted);
    const failures = [
      notReady({}),
      notReady({ nextOffset: 0n }),
      limited,
      new ConnectError("bad token", Code.Unauthenticated),
    ];
    const read = () => {
      throw failures.shift();
    };
    const client = createClient(createRouterTransport((router) => router.service(LogService, { read })));
    const events: string[] = [];
    const options = { stream, start: atOffset(0), onDisconnected: (why: RequestError) => events.push(why.message) };
    assert.deepEqual(await rangesAndFailure(followParts(client, options)), ["refused: bad token"]);
    assert.deepEqual(events, ["not yet", "not yet", "not yet"]);
    failures.push(notReady({ nextOffset: 0n }));
    assert.deepEqual(await rangesAndFailure(followParts(client, { ...options, atLeastOffset: 1 })), [
      "refused: not yet",
    ]);
  });

  test("retries at the tail limit only after a lost connection, whose tails the node still counts", async () => {
    const tooMany = async function* () {
      yield* [];
      const value = { reason: Reason.LIMIT, retryAfterMs: 1, limit: { name: "client_tails_max", value: 1n } };
      throw new ConnectError("too many tails", Code.ResourceExhausted, undefined, [{ desc: ErrorDetailSchema, value }]);
    };
    const follows = async function* () {
      yield frameOf([6, 1]);
      throw lost();
    };
    const ends = async function* () {
      yield endOf(TailEndReason.DELETED);
    };
    const events: string[] = [];
    const options = {
      stream,
      start: atOffset(6),
      onDisconnected: ({ message }: RequestError) => events.push(message),
      onReconnected: (offset: number) => events.push(`back at ${offset}`),
    };
    const parts = (tails: Parameters<typeof nodeOf>[1]) => followParts(nodeOf([held], tails).client, options);
    assert.deepEqual(await rangesAndFailure(parts([tooMany])), ["refused: too many tails"]);
    assert.deepEqual(await rangesAndFailure(parts([follows, tooMany, tooMany, ends])), [
      "6-7",
      'refused: Stream "s" was deleted',
    ]);
    assert.deepEqual(events, ["read ECONNRESET", "back at 7"]);
  });

  test("ends without an error when it is aborted", async () => {
    const abort = new AbortController();
    const { client } = nodeOf(
      [held],
      [
        async function* () {
          yield frameOf([6, 1]);
          await new Promise(() => {});
        },
      ],
    );
    const parts = followParts(client, { stream, start: atOffset(6), signal: abort.signal });
    for await (const { nextOffset } of parts) if (nextOffset === 7) setTimeout(() => abort.abort(), 10);
  });
});
