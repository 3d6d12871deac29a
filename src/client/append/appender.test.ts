import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { type AppendStreamRequest, LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { createClient, type TailraceClient } from "../common/client.ts";
import type { RequestError } from "../common/errors.ts";
import { AppendError, Appender } from "./appender.ts";

type Answer = { appended: { startOffset: bigint; nextOffset: bigint } };

/** A client with this implementation of AppendStream. */
function clientOf(appendStream: (requests: AsyncIterable<AppendStreamRequest>) => AsyncGenerator<Answer>) {
  return createClient(createRouterTransport((router) => router.service(LogService, { appendStream })));
}

const answer = (offset: number): Answer => ({
  appended: { startOffset: BigInt(offset), nextOffset: BigInt(offset + 1) },
});
const batch = (text: string) => ({ payload: Buffer.from(text), records: 1 });
const rejection = (fate: Fate, facts: MessageInitShape<typeof ErrorDetailSchema> = { reason: Reason.DISK_FULL }) =>
  new ConnectError("no room", Code.ResourceExhausted, undefined, [
    { desc: ErrorDetailSchema, value: create(ErrorDetailSchema, { fate, todo: "Wait", ...facts }) },
  ]);

/** Summarizes an appender's failure. */
async function failureOf(client: TailraceClient, sent: readonly string[]) {
  const appender = new Appender(client, { stream: "s" });
  const failure = await (async () => {
    for (const text of sent) await appender.send(batch(text));
    await appender.finish();
  })().catch((error: unknown) => error);
  assert.ok(failure instanceof AppendError);
  const { acknowledged, unacknowledged, nothingWritten } = failure;
  return { kind: failure.cause.kind, acknowledged, unacknowledged, nothingWritten };
}

describe("Appender", () => {
  test("sends in order, names the stream once, and matches each response to its batch", async () => {
    const seen: string[] = [];
    const client = clientOf(async function* (requests) {
      let offset = 0;
      for await (const { stream, batch } of requests) {
        seen.push(`${stream}:${Buffer.from(batch)}`);
        yield answer(offset++);
      }
    });
    const appended: string[] = [];
    const appender = new Appender(client, {
      stream: "s",
      onAppended: ({ payload }, { startOffset }) => appended.push(`${Buffer.from(payload)}@${startOffset}`),
    });
    for (const text of ["a", "b", "c"]) await appender.send(batch(text));
    await appender.finish();
    assert.deepEqual(seen, ["s:a", ":b", ":c"]);
    assert.deepEqual(appended, ["a@0", "b@1", "c@2"]);
    assert.equal(appender.acknowledged, 3);
  });

  test("waits when maxInFlight batches are in flight", async () => {
    let allowResponse = () => {};
    const responseAllowed = new Promise<void>((resolve) => {
      allowResponse = resolve;
    });
    const client = clientOf(async function* (requests) {
      let offset = 0;
      for await (const _ of requests) {
        await responseAllowed;
        yield answer(offset++);
      }
    });
    const appender = new Appender(client, { stream: "s", maxInFlight: 2 });
    await appender.send(batch("a"));
    assert.equal(appender.hasRoom, true);
    await appender.send(batch("b"));
    assert.equal(appender.hasRoom, false);
    let isSent = false;
    const third = appender.send(batch("c")).then(() => {
      isSent = true;
    });
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.equal(isSent, false);
    allowResponse();
    await third;
    await appender.finish();
    assert.equal(appender.acknowledged, 3);
  });

  const failures = [
    {
      name: "a rejection of the second batch",
      fail: () => rejection(Fate.NOTHING_WRITTEN),
      expected: { kind: "refused", acknowledged: 1, unacknowledged: 2, nothingWritten: true },
    },
    {
      name: "a permanent limit error",
      fail: () => rejection(Fate.NOTHING_WRITTEN, { reason: Reason.LIMIT }),
      expected: { kind: "refused", acknowledged: 1, unacknowledged: 2, nothingWritten: true },
    },
    {
      name: "a failure with an unknown outcome",
      fail: () => rejection(Fate.UNKNOWN),
      expected: { kind: "refused", acknowledged: 1, unacknowledged: 2, nothingWritten: false },
    },
    {
      name: "a lost connection",
      fail: () => new ConnectError("read ECONNRESET", Code.Aborted),
      expected: { kind: "lost", acknowledged: 1, unacknowledged: 2, nothingWritten: false },
    },
  ];
  for (const { name, fail, expected } of failures) {
    test(`${name} reports the acknowledged records and the outcome of the rest`, async () => {
      const client = clientOf(async function* (requests) {
        let offset = 0;
        for await (const _ of requests) {
          if (offset === 1) throw fail();
          yield answer(offset++);
        }
      });
      assert.deepEqual(await failureOf(client, ["a", "b", "c"]), expected);
    });
  }

  for (const maxInFlight of [1, 4]) {
    test(`throttling delays batches, with ${maxInFlight} in flight`, async () => {
      const stored: string[] = [];
      const waits: number[] = [];
      let sent = 0;
      let allowance = 3;
      const client = clientOf(async function* (requests) {
        for await (const { batch } of requests) {
          sent++;
          if (allowance-- === 0) {
            allowance = 2;
            throw rejection(Fate.NOTHING_WRITTEN, { reason: Reason.LIMIT, retryAfterMs: 5 });
          }
          yield answer(stored.push(Buffer.from(batch).toString()) - 1);
        }
      });
      const texts = Array.from({ length: 9 }, (_, at) => `${at}`);
      const onThrottled = ({ retryAfterMs }: RequestError) => waits.push(retryAfterMs);
      const appender = new Appender(client, { stream: "s", maxInFlight, onThrottled });
      for (const text of texts) await appender.send(batch(text));
      await appender.finish();
      assert.deepEqual([stored, waits, sent], [texts, [5, 5, 5], texts.length + waits.length]);
    });
  }

  test("a call that ends with unacknowledged batches is a failure", async () => {
    const client = clientOf(async function* (requests) {
      for await (const _ of requests) {
        yield answer(0);
        return;
      }
    });
    const expected = { kind: "lost", acknowledged: 1, unacknowledged: 1, nothingWritten: false };
    assert.deepEqual(await failureOf(client, ["a", "b"]), expected);
  });

  test("a response without a batch is a failure", async () => {
    const client = clientOf(async function* () {
      yield answer(0);
    });
    const expected = { kind: "lost", acknowledged: 0, unacknowledged: 0, nothingWritten: true };
    assert.deepEqual(await failureOf(client, []), expected);
  });

  test("a new credential begins a new call, after all earlier batches are acknowledged", async () => {
    const seen: string[] = [];
    let calls = 0;
    let offset = 0;
    const client = clientOf(async function* (requests) {
      const call = ++calls;
      for await (const { batch } of requests) {
        seen.push(`${Buffer.from(batch)} in call ${call}`);
        // Delay this batch, so that a call that started too early would overtake it.
        await new Promise((resolve) => setImmediate(resolve));
        seen.push(`${Buffer.from(batch)} stored`);
        yield answer(offset++);
      }
    });
    const isNew = [false, true, false, false];
    const appender = new Appender(client, { stream: "s", hasNewCredential: () => isNew.shift() ?? false });
    for (const text of ["a", "b", "c"]) await appender.send(batch(text));
    await appender.finish();
    assert.deepEqual(seen, ["a in call 1", "a stored", "b in call 2", "b stored", "c in call 2", "c stored"]);
  });

  test("a credential that expires while no batch is in flight is replaced", async () => {
    let calls = 0;
    const client = clientOf(async function* (requests) {
      if (++calls === 1) throw new ConnectError("expired", Code.Unauthenticated);
      for await (const _ of requests) yield answer(0);
    });
    const appender = new Appender(client, { stream: "s", hasNewCredential: () => calls === 1 });
    while (calls < 2) await new Promise((resolve) => setImmediate(resolve));
    await appender.send(batch("a"));
    await appender.finish();
    assert.equal(appender.acknowledged, 1);
  });

  test("a credential that expires while a batch is in flight is a failure, since the batch may be stored", async () => {
    let calls = 0;
    const client = clientOf(async function* (requests) {
      calls++;
      for await (const _ of requests) throw new ConnectError("expired", Code.Unauthenticated);
      yield answer(0);
    });
    let isNew = false;
    const appender = new Appender(client, { stream: "s", hasNewCredential: () => isNew && calls === 1 });
    await appender.send(batch("a"));
    isNew = true;
    await assert.rejects(appender.finish(), AppendError);
    assert.equal(calls, 1);
  });

  test("a failure rejects a send that is blocked by maxInFlight", async () => {
    const client = clientOf(async function* (requests) {
      for await (const _ of requests) throw rejection(Fate.NOTHING_WRITTEN);
      yield answer(0);
    });
    const appender = new Appender(client, { stream: "s", maxInFlight: 1 });
    await appender.send(batch("a"));
    await assert.rejects(appender.send(batch("b")), AppendError);
    await appender.ended;
    await assert.rejects(appender.send(batch("c")), AppendError);
    await assert.rejects(appender.finish(), AppendError);
  });
});
