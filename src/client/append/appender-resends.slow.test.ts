/** An appender with a producer: how it handles lost connections, and which batches it reports as stored. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport, type Interceptor } from "@connectrpc/connect";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { type AppendStreamRequest, LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { createClient } from "../common/client.ts";
import { NotConnectedError } from "../common/errors.ts";
import { AppendError, Appender, type AppenderOptions } from "./appender.ts";

/** Makes a call fail at request number `at` (from 0), either before or after that request is stored. */
interface Failing {
  readonly at: number;
  readonly isStored: boolean;
  readonly failure: () => ConnectError;
}

/** A node that deduplicates a producer's batches. Its successive calls fail as scripted. */
class ModelNode {
  readonly stored: string[] = [];
  /** Sequence numbers of the requests of each call. */
  readonly calls: number[][] = [];
  /** The stream name and id in each call's first request. */
  readonly named: string[] = [];
  /** Sequence numbers that a forwarding node sends twice. The client gets the second response. */
  readonly sentTwice = new Set<number>();
  readonly #failing: Failing[];

  constructor(...failing: Failing[]) {
    this.#failing = failing;
  }

  get client() {
    const appendStream = (requests: AsyncIterable<AppendStreamRequest>) => this.#append(requests);
    return createClient(createRouterTransport((router) => router.service(LogService, { appendStream })));
  }

  async *#append(requests: AsyncIterable<AppendStreamRequest>) {
    const failing = this.#failing.shift();
    const call: number[] = [];
    this.calls.push(call);
    for await (const { producer, batch, stream, streamId } of requests) {
      const sequence = Number(producer?.sequence);
      if (call.length === 0) this.named.push(`${stream} ${streamId ?? "-"}`);
      const isFailing = call.push(sequence) - 1 === failing?.at;
      if (isFailing && !failing.isStored) throw failing.failure();
      const duplicate = sequence < this.stored.length;
      if (!duplicate) assert.equal(sequence, this.stored.push(Buffer.from(batch).toString()) - 1, "no gap");
      if (isFailing) throw failing.failure();
      const position = { streamId: 2n, startOffset: BigInt(sequence), nextOffset: BigInt(sequence + 1) };
      yield { appended: { ...position, duplicate: duplicate || this.sentTwice.has(sequence) } };
    }
  }
}

const lost = () => new ConnectError("read ECONNRESET", Code.Aborted);
const stale = () =>
  new ConnectError("no", Code.FailedPrecondition, undefined, [
    {
      desc: ErrorDetailSchema,
      value: create(ErrorDetailSchema, { reason: Reason.STALE_EPOCH, fate: Fate.NOTHING_WRITTEN }),
    },
  ]);
const producer = { id: new Uint8Array(16).fill(3) };
const texts = ["a", "b", "c", "d", "e"];

/** Appends the texts. Returns the report for each batch, and how the appender ended. */
async function appendTo(
  node: Pick<ModelNode, "client">,
  options: Partial<AppenderOptions<{ payload: Uint8Array; records: number }>> = {},
) {
  const reports: string[] = [];
  const appender = new Appender(node.client, {
    stream: "s",
    producer,
    ...options,
    onAppended: ({ payload }, { startOffset }, wasThere) => {
      reports.push(`${Buffer.from(payload)}@${startOffset}${wasThere ? " was there" : ""}`);
    },
  });
  const failure = await (async () => {
    for (const text of texts) await appender.send({ payload: Buffer.from(text), records: 1 });
    await appender.finish();
  })().catch((error: unknown) => error);
  assert.ok(failure === undefined || failure instanceof AppendError);
  return { reports, failure };
}

const reportedOnce = ["a@0", "b@1", "c@2", "d@3", "e@4"];

describe("an appender with a producer", () => {
  for (const isStored of [true, false]) {
    test(`resends an unacknowledged batch that was ${isStored ? "stored" : "not stored"} before the connection was lost`, async () => {
      const node = new ModelNode(
        { at: 2, isStored, failure: lost },
        { at: 1, isStored, failure: lost },
        { at: 0, isStored, failure: lost },
      );
      const { reports, failure } = await appendTo(node);
      assert.equal(failure, undefined);
      assert.deepEqual([node.stored, reports], [texts, reportedOnce]);
      assert.deepEqual(
        node.calls.map(([first]) => first),
        [0, 2, 3, 3],
      );
      assert.deepEqual(node.named, ["s -", "s 2", "s 2", "s 2"]);
    });
  }

  test("reports batches of an earlier run as already stored, by the given sequence numbers", async () => {
    const node = new ModelNode();
    node.stored.push("x", "y", "a", "b");
    const { reports } = await appendTo(node, { producer: { ...producer, sequence: 2 } });
    assert.deepEqual(reports, ["a@2 was there", "b@3 was there", "c@4", "d@5", "e@6"]);
  });

  test("once a batch was new, reports later duplicates as new too, since a forwarding node resent them", async () => {
    const node = new ModelNode();
    node.stored.push("a");
    node.sentTwice.add(2).add(4);
    const { reports } = await appendTo(node);
    assert.deepEqual([node.stored, reports], [texts, ["a@0 was there", ...reportedOnce.slice(1)]]);
  });

  test("gives up after triesMax tries, with an unknown outcome", async () => {
    const node = new ModelNode(...Array.from({ length: 9 }, () => ({ at: 0, isStored: false, failure: lost })));
    const { failure } = await appendTo(node, { triesMax: 3 });
    assert.deepEqual([node.calls.length, failure?.nothingWritten, failure?.unacknowledged], [3, false, 5]);
  });

  test("retries at the call limit only after a lost connection, whose calls the node still counts", async () => {
    const tooMany = () =>
      new ConnectError("too many calls", Code.ResourceExhausted, undefined, [
        {
          desc: ErrorDetailSchema,
          value: { reason: Reason.LIMIT, retryAfterMs: 1, limit: { name: "client_calls_max", value: 1n } },
        },
      ]);
    const rejected = { at: 0, isStored: false, failure: tooMany };
    const node = new ModelNode({ at: 1, isStored: true, failure: lost }, rejected, rejected, rejected);
    assert.deepEqual([(await appendTo(node, { triesMax: 2 })).failure, node.stored], [undefined, texts]);
    const { failure } = await appendTo(new ModelNode(rejected));
    assert.deepEqual([failure?.message, failure?.nothingWritten], ["too many calls", true]);
  });

  test("each response resets the count of tries", async () => {
    const node = new ModelNode(...Array.from({ length: 4 }, () => ({ at: 1, isStored: false, failure: lost })));
    const { failure } = await appendTo(node, { triesMax: 2 });
    assert.deepEqual([failure, node.stored], [undefined, texts]);
  });

  test("a node that was never reachable is reported at once", async () => {
    let calls = 0;
    const unreachable: Interceptor = () => () => {
      calls++;
      throw new ConnectError("gone", Code.Unavailable, undefined, undefined, new NotConnectedError("gone"));
    };
    const transport = createRouterTransport(() => {}, { transport: { interceptors: [unreachable] } });
    const appender = new Appender(createClient(transport), { stream: "s", producer });
    await assert.rejects(appender.finish(), { nothingWritten: true });
    assert.equal(calls, 1);
  });

  test("a rejection is final, and reports nothingWritten on the first try", async () => {
    const node = new ModelNode({ at: 1, isStored: false, failure: stale });
    const { failure } = await appendTo(node);
    assert.deepEqual([node.calls.length, failure?.cause.conflict?.kind], [1, "staleEpoch"]);
    assert.deepEqual([failure?.acknowledged, failure?.nothingWritten], [1, true]);
  });

  test("a rejected retry has an unknown outcome", async () => {
    const node = new ModelNode({ at: 1, isStored: true, failure: lost }, { at: 0, isStored: false, failure: stale });
    const { failure } = await appendTo(node);
    assert.deepEqual([failure?.cause.conflict?.kind, failure?.nothingWritten], ["staleEpoch", false]);
  });

  test("a call whose credential is rejected is retried with a new credential, but not twice in a row", async () => {
    const detail = { desc: ErrorDetailSchema, value: { fate: Fate.NOTHING_WRITTEN } };
    const expired = (at: number) => {
      return { at, isStored: false, failure: () => new ConnectError("no", Code.Unauthenticated, undefined, [detail]) };
    };
    const renewed = new ModelNode({ at: 1, isStored: true, failure: lost }, expired(0), expired(1));
    assert.equal((await appendTo(renewed, { renewsCredential: () => true })).failure, undefined);
    const rejected = new ModelNode(expired(0), expired(0));
    const { failure } = await appendTo(rejected, { renewsCredential: () => true });
    assert.deepEqual([rejected.calls.length, failure?.cause.code], [2, Code.Unauthenticated]);
  });

  test("a duplicate with a different number of records is an error", async () => {
    const node = new ModelNode();
    node.stored.push("a");
    const appender = new Appender(node.client, { stream: "s", producer });
    await appender.send({ payload: Buffer.from("a and more"), records: 2 });
    await assert.rejects(appender.finish(), {
      message: "the stream has a different batch 0 of this producer, with 1 records, not 2",
      nothingWritten: false,
    });
    assert.equal(node.calls.length, 1);
  });

  test("close() ends the wait for the next try", async () => {
    const node = new ModelNode({ at: 0, isStored: false, failure: lost });
    const appender: Appender = new Appender(node.client, {
      stream: "s",
      producer,
      onDisconnected: () => appender.close(),
    });
    await appender.send({ payload: Buffer.from("a"), records: 1 });
    await appender.ended;
    assert.equal(node.stored.length, 0);
  });
});

describe("an appender that resumes", () => {
  const rejection = (code: Code, reason: Reason) =>
    new ConnectError("no", code, undefined, [
      { desc: ErrorDetailSchema, value: create(ErrorDetailSchema, { reason, fate: Fate.NOTHING_WRITTEN }) },
    ]);

  /** Each fault names the text at which it happens. When the node forgets its producers, the stream's end moves. */
  async function appendWith({ losesAt = "", forgetsAt = "", rejectsAt = "", movesBy = 10_000n, maxInFlight = 1 }) {
    let stored = "";
    let end = 0n;
    let hasRejected = false;
    const next = new Map<string, bigint>();
    async function* appendStream(requests: AsyncIterable<AppendStreamRequest>) {
      for await (const { producer, batch } of requests) {
        const text = Buffer.from(batch).toString();
        if (text === rejectsAt && !hasRejected) {
          hasRejected = true;
          throw rejection(Code.Unavailable, Reason.NOT_READY);
        }
        const expected = next.get(`${producer?.id}`) ?? 0n;
        if (producer && producer.sequence > expected) throw rejection(Code.FailedPrecondition, Reason.UNKNOWN_PRODUCER);
        const duplicate = producer !== undefined && producer.sequence < expected;
        if (!duplicate) {
          stored += text;
          end++;
          next.set(`${producer?.id}`, expected + 1n);
          if (text === forgetsAt) next.clear();
          if (text === losesAt) throw lost();
        }
        yield { appended: { streamId: 2n, startOffset: end - 1n, nextOffset: end, duplicate } };
        if (text === forgetsAt) end += movesBy;
      }
    }
    const client = createClient(createRouterTransport((router) => router.service(LogService, { appendStream })));
    const { failure } = await appendTo({ client }, { producer: undefined, resumes: true, maxInFlight });
    return [stored, failure && (failure.nothingWritten ? "rejected" : "unknown")];
  }

  for (const [name, faults, expected] of [
    ["stores a batch once if its response is lost", { losesAt: "c" }, ["abcde", undefined]],
    ["stores its first batch once if the response is lost", { losesAt: "a" }, ["abcde", undefined]],
    ["goes on if the stream forgets its producer", { forgetsAt: "c" }, ["abcde", undefined]],
    ["stops if the stream was rewound", { forgetsAt: "c", movesBy: -3n }, ["abcd", "unknown"]],
    ["stops if others have refilled a rewound stream", { forgetsAt: "c", movesBy: 50n }, ["abcd", "unknown"]],
    ["stops if only its first batch was lost", { forgetsAt: "a", movesBy: -1n }, ["ab", "unknown"]],
    ["resends a first batch that was rejected", { rejectsAt: "a" }, ["abcde", undefined]],
    ["resends batches from before the first response", { losesAt: "b", maxInFlight: 32 }, ["abcde", undefined]],
    ["stops if a forgotten batch may be stored", { losesAt: "c", forgetsAt: "c" }, ["abc", "unknown"]],
  ] as const) {
    test(name, async () => assert.deepEqual(await appendWith(faults), expected));
  }

  for (const idleMs of [0, 60_000]) {
    test(`uses its only retry if the node dies ${idleMs} ms into the wait for a first batch`, async (t) => {
      let nowMs = Date.now();
      t.mock.method(Date, "now", () => nowMs);
      const appendStream = () => {
        nowMs += idleMs;
        throw lost();
      };
      const client = createClient(createRouterTransport((router) => router.service(LogService, { appendStream })));
      const onDisconnected = () => appender.close();
      const appender: Appender = new Appender(client, { stream: "s", resumes: true, triesMax: 2, onDisconnected });
      await appender.ended;
      await assert.doesNotReject(appender.finish());
    });
  }
});
