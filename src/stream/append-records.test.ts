/** Conditions of appends: producers, fences and offsets, checked in this order, at the append's position in the log. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { defaultLimits } from "../model/limits.ts";
import type { AppendOptions, AppendResult, Stream } from "./types.ts";

const id = new Uint8Array(16).fill(5);
const other = new Uint8Array(16).fill(6);
const token = new Uint8Array([1, 2, 3]);

async function newStream(folder = new MemoryFolder()): Promise<{ folder: MemoryFolder; stream: Stream }> {
  const streams = await streamsOf(folder);
  const stream = await streams.getForAppend("a");
  return { folder, stream };
}

function send(stream: Stream, sequence: number, more: AppendOptions = {}, epoch = 0): Promise<AppendResult> {
  return stream.append(payloadOf(`${epoch}.${sequence}`), { ...more, producer: { id, epoch, sequence } });
}

describe("appends of a producer", () => {
  test("a retry is stored once and answered with the first receipt", async () => {
    const { stream } = await newStream();
    const first = await send(stream, 0);
    const second = await send(stream, 1);
    assert.deepEqual(await send(stream, 0), { ...first, duplicate: true });
    assert.deepEqual(await send(stream, 1), { ...second, duplicate: true });
    assert.equal(stream.highWatermark, 2);
  });

  test("a retry is answered only when the first append is durable", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    folder.hold = true;
    let answered = 0;
    const both = [send(stream, 1), send(stream, 1)].map((append) =>
      append.then((answer) => {
        answered += 1;
        return answer;
      }),
    );
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.equal(answered, 0);
    folder.release();
    const [first, again] = await Promise.all(both);
    assert.deepEqual(again, { ...first, duplicate: true });
    assert.equal(stream.highWatermark, 2);
  });

  test("a retry is rejected together with the first append", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    folder.refuse = 1;
    const both = [send(stream, 1), send(stream, 1)];
    await Promise.all(both.map((rejected) => assertRejectsWith(rejected, { reason: "disk_full" })));
    assert.equal((await send(stream, 1)).startOffset, 1);
  });

  test("a retry of a rejected append is not a duplicate, even if a fence, trim or update has its index by now", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    const changes = [() => stream.fence(token), () => stream.trim(1), () => stream.update({ retentionAgeS: 3600 })];
    for (const [at, change] of changes.entries()) {
      folder.refuse = 1;
      await assertRejectsWith(send(stream, at + 1, { fence: at === 0 ? new Uint8Array(0) : token }), {
        reason: "disk_full",
      });
      await change();
      const answer = await send(stream, at + 1, { fence: token });
      assert.equal(answer.duplicate, undefined);
      assert.equal(stream.highWatermark, at + 2);
    }
  });

  test("a retry is answered even if the disk is full", async () => {
    const { folder, stream } = await newStream();
    const first = await send(stream, 0);
    folder.isFull = true;
    assert.deepEqual(await send(stream, 0), { ...first, duplicate: true });
    await assertRejectsWith(send(stream, 1), { reason: "disk_full" });
  });

  test("a retry is answered even if the disk rejects the batch before it", async () => {
    const { folder, stream } = await newStream();
    const first = await send(stream, 0);
    folder.refuse = 1;
    const rejected = assertRejectsWith(stream.append(payloadOf("a")), { reason: "disk_full" });
    assert.deepEqual(await send(stream, 0), { ...first, duplicate: true });
    await rejected;
  });

  for (const [limit, limits] of [
    ["stored_max_bytes", { storedMaxBytes: 1 }],
    ["record_max_bytes", { recordMaxBytes: 1 }],
    ["batch_max_bytes", { batchMaxBytes: 1 }],
  ] as const) {
    test(`a retry is answered after a restart, even if ${limit} rejects new appends`, async () => {
      const { folder, stream } = await newStream();
      const receipts = [await send(stream, 0), await send(stream, 1)];
      const again = (await streamsOf(folder.reopen(), { limits })).get("a");
      const pipeline = { isBroken: false };
      const answers = [0, 1].map((sequence) => send(again, sequence, { pipeline }));
      const behind = assertRejectsWith(send(again, 2, { pipeline }), {
        reason: "limit",
        facts: { fate: "nothing_written" },
      });
      assert.deepEqual(
        await Promise.all(answers),
        receipts.map((first) => ({ ...first, duplicate: true })),
      );
      await behind;
      assert.equal(again.highWatermark, 2);
    });
  }

  test("a retry waits for its first append, even if a limit rejects new appends", async () => {
    const folder = new MemoryFolder();
    const stream = await (await streamsOf(folder, { limits: { storedMaxBytes: 4000 } })).getForAppend("a");
    await send(stream, 0);
    const large = payloadOf("x".repeat(2000));
    const producer = { id, epoch: 0, sequence: 1 };
    const [first, again] = await Promise.all([1, 2].map(() => stream.append(large, { producer })));
    assert.deepEqual(again, { ...first, duplicate: true });
    await assertRejectsWith(stream.append(large), { reason: "limit" });
  });

  test("a retry of an old batch is answered even if the disk is full", async () => {
    const { folder, stream } = await newStream();
    for (let sequence = 0; sequence < 70; sequence++) await send(stream, sequence);
    folder.isFull = true;
    assert.deepEqual(await send(stream, 0), { streamId: stream.id, duplicate: true });
  });

  test("a gap, an old epoch and an unknown producer are rejected with the expected sequence", async () => {
    const { stream } = await newStream();
    await send(stream, 0);
    const expected = (epoch: number, sequence: number) => ({ facts: { producer: { id, epoch, sequence } } });
    await assertRejectsWith(send(stream, 2), { reason: "sequence_gap", ...expected(0, 1) });
    await send(stream, 0, {}, 3);
    await assertRejectsWith(send(stream, 1), { reason: "stale_epoch", ...expected(3, 1) });
    await assertRejectsWith(send(stream, 1, {}, 4), { reason: "sequence_gap", ...expected(4, 0) });
    const stranger = stream.append(payloadOf("x"), { producer: { id: other, epoch: 1, sequence: 2 } });
    const facts = { producer: { id: other, epoch: 1, sequence: 0 } };
    await assertRejectsWith(stranger, { reason: "unknown_producer", facts });
    assert.equal(stream.highWatermark, 2);
  });

  test("duplicates are recognized after a restart, with receipts since the last checkpoint", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 4;
    const { stream } = await newStream(folder);
    const receipts: AppendResult[] = [];
    for (let sequence = 0; sequence < 7; sequence++) receipts.push(await send(stream, sequence));
    const again = (await streamsOf(folder.reopen())).get("a");
    // For batches before the second-to-last checkpoint, the stream knows only that they are duplicates.
    assert.deepEqual(await send(again, 0), { streamId: stream.id, duplicate: true });
    for (const sequence of [5, 6])
      assert.deepEqual(await send(again, sequence), { ...receipts[sequence], duplicate: true });
    await assertRejectsWith(send(again, 8), { reason: "sequence_gap" });
    assert.equal((await send(again, 7)).startOffset, 7);
  });

  test("appends that a full disk rejected are accepted when they are sent again", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    folder.refuse = 1;
    const rejected = [1, 2, 3].map((sequence) => send(stream, sequence));
    for (const append of rejected) await assertRejectsWith(append, { reason: "disk_full" });
    const offsets = await Promise.all([1, 2, 3].map((sequence) => send(stream, sequence)));
    assert.deepEqual(
      offsets.map(({ startOffset, duplicate }) => [startOffset, duplicate]),
      [
        [1, undefined],
        [2, undefined],
        [3, undefined],
      ],
    );
  });

  test("a rejected append is not a duplicate, even if another batch has its offset", async () => {
    const changes: ((stream: Stream) => Promise<unknown>)[] = [
      (stream) => stream.fence(new Uint8Array(0)),
      (stream) => stream.trim(1),
      (stream) => stream.update({ retentionAgeS: 1000 }),
    ];
    for (const change of changes) {
      const { folder, stream } = await newStream();
      await send(stream, 0);
      folder.refuse = 1;
      await assertRejectsWith(send(stream, 1), { reason: "disk_full" });
      await change(stream);
      const { startOffset, duplicate } = await send(stream, 1);
      assert.deepEqual([startOffset, duplicate], [1, undefined]);
    }
  });
});

describe("a conditional append", () => {
  test("is accepted only at the expected offset, and rejected with the next one", async () => {
    const { stream } = await newStream();
    await stream.append(payloadOf("a"), { expectedOffset: 0 });
    const rejection = { reason: "offset_taken", facts: { nextOffset: 1, fate: "nothing_written" } } as const;
    await assertRejectsWith(stream.append(payloadOf("b"), { expectedOffset: 0 }), rejection);
    await assertRejectsWith(stream.append(payloadOf("b"), { expectedOffset: 2 }), rejection);
    await stream.append(payloadOf("b", "c"), { expectedOffset: 1 });
    assert.equal(stream.highWatermark, 3);
  });

  test("of many appends at one offset one succeeds, and the others are rejected when it is durable", async () => {
    const { folder, stream } = await newStream();
    await stream.append(payloadOf("a"));
    folder.hold = true;
    const results: string[] = [];
    const all = Array.from({ length: 5 }, (_, at) =>
      stream.append(payloadOf(`${at}`), { expectedOffset: 1 }).then(
        () => results.push("taken"),
        () => results.push("refused"),
      ),
    );
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.deepEqual(results, []);
    folder.release();
    await Promise.all(all);
    assert.deepEqual(results.sort(), ["refused", "refused", "refused", "refused", "taken"]);
    assert.equal(stream.highWatermark, 2);
  });

  test("an append fails with disk_full if the append that took its offset failed with it", async () => {
    const { folder, stream } = await newStream();
    await stream.append(payloadOf("a"));
    folder.refuse = 1;
    const both = [0, 1].map((at) => stream.append(payloadOf(`${at}`), { expectedOffset: 1 }));
    for (const append of both) await assertRejectsWith(append, { reason: "disk_full" });
    await stream.append(payloadOf("b"), { expectedOffset: 1 });
  });
});

describe("a fence", () => {
  test("accepts only appends with its token, from its position on", async () => {
    const { stream } = await newStream();
    const before = stream.append(payloadOf("before"));
    const fence = stream.fence(token);
    await before;
    assert.equal(await fence, 1);
    await assertRejectsWith(stream.append(payloadOf("a")), { reason: "fenced", facts: { fence: token } });
    const wrong = stream.append(payloadOf("a"), { fence: new Uint8Array([9]) });
    await assertRejectsWith(wrong, { reason: "fenced", facts: { fence: token } });
    await stream.append(payloadOf("a"), { fence: token });
    await stream.fence(new Uint8Array(0));
    await assertRejectsWith(stream.append(payloadOf("b"), { fence: token }), { reason: "fenced" });
    await stream.append(payloadOf("b"));
    assert.equal(stream.highWatermark, 3);
  });

  test("stays in force across restarts and checkpoints", async () => {
    for (const rollAfterBatches of [undefined, 2]) {
      const folder = new MemoryFolder();
      folder.rollAfterBatches = rollAfterBatches;
      const { stream } = await newStream(folder);
      await stream.fence(token);
      for (let at = 0; at < 5; at++) await stream.append(payloadOf("a"), { fence: token });
      const again = (await streamsOf(folder.reopen())).get("a");
      assert.deepEqual((await again.describe()).fence, token);
      await assertRejectsWith(again.append(payloadOf("b")), { reason: "fenced", facts: { fence: token } });
      await again.append(payloadOf("b"), { fence: token });
    }
  });
});

describe("the conditions of an append", () => {
  test("are checked in the order producer, fence, offset: a retry stays a duplicate", async () => {
    const { stream } = await newStream();
    const first = await send(stream, 0, { expectedOffset: 0 });
    await stream.append(payloadOf("else"));
    await stream.fence(token);
    assert.deepEqual(await send(stream, 0, { expectedOffset: 0 }), { ...first, duplicate: true });
    await assertRejectsWith(send(stream, 2, { expectedOffset: 9 }), { reason: "sequence_gap" });
    await assertRejectsWith(send(stream, 1, { expectedOffset: 9 }), { reason: "fenced" });
    await assertRejectsWith(send(stream, 1, { fence: token, expectedOffset: 9 }), { reason: "offset_taken" });
    assert.equal((await send(stream, 1, { fence: token, expectedOffset: 2 })).startOffset, 2);
  });

  test("a full disk breaks a pipeline, also while its appends wait for a new term", async () => {
    const before = await newStream();
    await before.stream.append(payloadOf("before"));
    const { folder, stream } = await newStream(before.folder.reopen());
    const pipeline = { isBroken: false };
    folder.hold = true;
    folder.refuse = 1;
    const first = stream.append(payloadOf("first"), { pipeline });
    await new Promise((resolve) => setTimeout(resolve, 20));
    const second = stream.append(payloadOf("second"), { pipeline });
    const third = stream.append(payloadOf("of another"));
    folder.release();
    await assertRejectsWith(first, { reason: "disk_full" });
    await assertRejectsWith(second, { reason: "not_ready", facts: { fate: "nothing_written" } });
    assert.equal((await third).startOffset, 1);
  });

  test("nothing behind a rejected append of a pipeline is stored, even if it was already sent", async () => {
    const { stream } = await newStream();
    const pipeline = { isBroken: false };
    const outcomes = await Promise.allSettled([
      stream.append(payloadOf("a"), { pipeline }),
      stream.append(payloadOf("b"), { pipeline, expectedOffset: 7 }),
      stream.append(payloadOf("c"), { pipeline }),
    ]);
    assert.deepEqual(
      outcomes.map(({ status }) => status),
      ["fulfilled", "rejected", "rejected"],
    );
    assert.equal(stream.highWatermark, 1);
  });

  for (const [what, limits, settings] of [
    ["has a record that is too large", { recordMaxBytes: 1_000 }, {}],
    ["doesn't fit into the queue of the log", {}, { appendQueueMaxBytes: 20_000 }],
  ] as const) {
    test(`nothing after an append that ${what} is stored, if all were sent in one tick`, async () => {
      const folder = await openFolder(temporaryFolder(), undefined, undefined, settings);
      const stream = await (await streamsOf(folder, { limits: { ...defaultLimits, ...limits } })).getForAppend("a");
      await stream.append(payloadOf("first"), {});
      // The journal is idle, so that it begins a frame at once.
      await new Promise(setImmediate);
      const pipeline = { isBroken: false };
      const appends = ["a", "x".repeat(50_000), "c"].map((text) => stream.append(payloadOf(text), { pipeline }));
      const outcomes = (await Promise.allSettled(appends)).map(({ status }) => status);
      assert.deepEqual(outcomes, ["fulfilled", "rejected", "rejected"]);
      assert.equal(stream.highWatermark, 2);
      await folder.close();
    });
  }

  test("appends before the one that breaks a pipeline are stored, even if they had to wait", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    const pipeline = { isBroken: false };
    folder.hold = true;
    const ahead = stream.append(payloadOf("ahead"));
    await new Promise((resolve) => setTimeout(resolve, 20));
    const first = stream.append(payloadOf("first"), { pipeline });
    const tooLarge = stream.append(payloadOf("x".repeat(5 << 20)), { pipeline });
    const third = stream.append(payloadOf("third"), { pipeline });
    await assertRejectsWith(tooLarge, { reason: "limit" });
    folder.release();
    assert.deepEqual([(await ahead).startOffset, (await first).startOffset], [1, 2]);
    await assertRejectsWith(third, { reason: "not_ready" });
  });

  test("a full disk breaks a pipeline, even if there is space again for later appends", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    folder.refuse = 1;
    const pipeline = { isBroken: false };
    await assertRejectsWith(stream.append(payloadOf("a"), { pipeline }), { reason: "disk_full" });
    await assertRejectsWith(stream.append(payloadOf("b"), { pipeline }), { reason: "not_ready" });
    await stream.append(payloadOf("c"));
    assert.equal(stream.highWatermark, 2);
  });

  test("a duplicate that can't be answered breaks a pipeline", async () => {
    const { folder, stream } = await newStream();
    await send(stream, 0);
    folder.refuse = 1;
    const pipeline = { isBroken: false };
    const both = [send(stream, 1), send(stream, 1, { pipeline })];
    await Promise.all(both.map((rejected) => assertRejectsWith(rejected, { reason: "disk_full" })));
    await assertRejectsWith(stream.append(payloadOf("b"), { pipeline }), { reason: "not_ready" });
    assert.equal(stream.highWatermark, 1);
  });
});
