import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isLong } from "../../test/support/long.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { systemClock } from "../host/clock.ts";
import { defaultLimits, type Limits } from "../model/limits.ts";
import { OutcomeUnknownError, RejectedError } from "../replica/replica-errors.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import { KeyedLog, type KeyedValues, spareRecords } from "./keyed-log.ts";

/** Any system stream will do. */
async function systemStream(folder = new MemoryFolder()): Promise<LocalStream> {
  return await (await streamsOf(folder)).cursors();
}

function keyedLog(
  stream: LocalStream,
  options: { limits?: Partial<Limits>; isObsolete?: (key: string) => boolean } = {},
) {
  const { limits, isObsolete = () => false } = options;
  return new KeyedLog({ stream, limits: { ...defaultLimits, ...limits }, isObsolete, clock: systemClock });
}

/** A property of a stream, with methods bound to the stream. */
function bound(stream: LocalStream, name: string | symbol): unknown {
  const value = Reflect.get(stream, name, stream);
  return typeof value === "function" ? value.bind(stream) : value;
}

/** A stream with some of its behaviour overridden. */
function wrapped(
  stream: LocalStream,
  other: { append: () => Promise<never>; highWatermark: () => number; nextIndex: () => number },
): LocalStream {
  return new Proxy(stream, {
    get(_, name) {
      if (name === "append") return other.append;
      if (name === "highWatermark") return other.highWatermark();
      if (name === "describe") return async () => ({ ...(await stream.describe()), nextIndex: other.nextIndex() });
      return bound(stream, name);
    },
  });
}

const bytes = (text: string) => new TextEncoder().encode(text);
const put = (log: KeyedLog, key: string, value: string | undefined) =>
  log.transact((values) => values.set(key, value === undefined ? undefined : bytes(value)));
/** All keys that have no kind, with their values, sorted. */
const all = (log: KeyedLog) =>
  log.transact((values) =>
    [...values.keys("")].sort().map((key) => `${key}=${new TextDecoder().decode(values.get(key))}`),
  );

describe("a keyed log", () => {
  test("has the last value of each key, also for another leader", async () => {
    const stream = await systemStream();
    const [one, other] = [keyedLog(stream), keyedLog(stream)];
    await put(one, "a", "1");
    await put(other, "b", "1");
    await put(one, "a", "2");
    await put(other, "c", "1");
    await put(one, "b", undefined);
    for (const log of [one, other, keyedLog(stream)]) assert.deepEqual(await all(log), ["a=2", "c=1"]);
  });

  test("a purge leaves only live values in the files, keeps concurrent changes, and then rests", async () => {
    const stream = await systemStream();
    let obsolete = "";
    const [log, other] = [keyedLog(stream, { isObsolete: (key) => key === obsolete }), keyedLog(stream)];
    const baseOffset = () => stream.log.replica?.storage.base.offset ?? 0;
    const purge = () => log.purge(baseOffset(), () => stream.changes.seal());
    for (const key of "abcd") await put(log, key, "1");
    obsolete = "d";
    await Promise.all([purge(), put(other, "a", "2").then(() => put(other, "b", undefined))]);
    assert.deepEqual(await all(keyedLog(stream)), ["a=2", "c=1"]);
    await purge();
    const end = stream.highWatermark;
    await purge();
    assert.deepEqual([baseOffset(), stream.highWatermark], [end - 2, end]);
  });

  test("runs a transaction again if another leader has changed the value meanwhile", async () => {
    const stream = await systemStream();
    const logs = [keyedLog(stream), keyedLog(stream)];
    const increment = (log: KeyedLog) =>
      log.transact((values) => {
        const count = Number(new TextDecoder().decode(values.get("count"))) + 1;
        values.set("count", bytes(String(count)));
        return count;
      });
    const counts = await Promise.all(
      Array.from({ length: 100 }, (_, at) => increment(logs[at % 2] ?? keyedLog(stream))),
    );
    assert.deepEqual(
      counts.sort((a, b) => a - b),
      Array.from({ length: 100 }, (_, at) => at + 1),
    );
  });

  test("stores changes that arrive together in one batch", async () => {
    const stream = await systemStream();
    const log = keyedLog(stream);
    await put(log, "first", "1");
    const { nextIndex: before } = await stream.describe();
    await Promise.all(Array.from({ length: 90 }, (_, at) => put(log, `k${at}`, "1")));
    const { nextIndex: after } = await stream.describe();
    assert.ok(after - before <= 2, `${after - before} batches`);
  });

  test("pauses between transactions on large values", async () => {
    const log = keyedLog(await systemStream());
    const large = "x".repeat(16_000);
    await put(log, "a", large);
    for (const change of [() => put(log, "a", large), () => log.transact((values) => values.get("a"))]) {
      let inIteration = 0;
      let most = 0;
      const decided = async () => {
        await change();
        if (inIteration === 0) {
          setImmediate(() => {
            inIteration = 0;
          });
        }
        inIteration++;
        most = Math.max(most, inIteration);
      };
      await Promise.all(Array.from({ length: 200 }, decided));
      assert.ok(most <= 20, `${most} without a pause`);
    }
  });

  test("rejects only the transaction that fails", async () => {
    const log = keyedLog(await systemStream());
    const fails = log.transact(() => {
      throw new RangeError("no");
    });
    const [failed] = await Promise.allSettled([fails, put(log, "a", "1")]);
    assert.equal(failed.status, "rejected");
    assert.deepEqual(await all(log), ["a=1"]);
  });

  test("forgets keys that were removed, or whose stream was deleted", { timeout: 60_000 }, async () => {
    const stream = await systemStream();
    const log = keyedLog(stream, { isObsolete: (key) => key.startsWith("gone") });
    await put(log, "kept", "1");
    for (let at = 0; at < 2 * spareRecords; at++) {
      await put(log, `job-${at}`, "1");
      await put(log, `job-${at}`, undefined);
      await put(log, `gone-${at}`, "1");
    }
    const records = stream.highWatermark - stream.logStart;
    assert.ok(records <= 4 * spareRecords, `${records} records`);
    assert.deepEqual(await all(keyedLog(stream)).then((found) => found.filter((entry) => !entry.startsWith("gone"))), [
      "kept=1",
    ]);
  });

  test("checks only a few keys for each change, however many it has", async () => {
    let checks = 0;
    const log = keyedLog(await systemStream(), { isObsolete: () => checks++ < 0 });
    await Promise.all(Array.from({ length: 9_000 }, (_, at) => put(log, `${at}/push/x`, "1")));
    assert.ok(checks <= 4 * 9_000, `${checks} checks`);
  });

  test("stores changes when its node has reached stored_max_bytes: consumers of other nodes wait for them", async () => {
    const streams = await streamsOf(new MemoryFolder(), { limits: { storedMaxBytes: 10_000 } });
    const log = keyedLog(await streams.cursors());
    const full = await streams.getForAppend("full");
    await assert.rejects(async () => {
      for (;;) await full.append(payloadOf("x".repeat(1_000)));
    }, /stored_max_bytes/);
    for (const value of ["1", "2", "3"]) await put(log, "a", value.repeat(1_000));
    assert.deepEqual(await all(log), [`a=${"3".repeat(1_000)}`]);
  });

  test("lists and counts the keys of one kind, with the changes of the transaction", async () => {
    const log = keyedLog(await systemStream());
    const index = (values: KeyedValues) => [Object.fromEntries(values.sizes("a")), [...values.keys("a", 1)].sort()];
    const sizes = () => log.transact(index);
    for (const key of ["1/a/x", "1/a/y/z", "1/b/x", "2/a/x"]) await put(log, key, "1");
    assert.deepEqual(await sizes(), [{ 1: 2, 2: 1 }, ["1/a/x", "1/a/y/z"]]);
    const inside = await log.transact((values) => {
      values.set("1/a/x", undefined);
      values.set("1/b/x", bytes("2"));
      values.set("3/a/x", bytes("1"));
      values.set("3/a/y", bytes("1"));
      values.set("3/a/y", undefined);
      values.set("1/a/w", bytes("1"));
      return index(values);
    });
    assert.deepEqual(inside, [{ 1: 2, 2: 1, 3: 1 }, ["1/a/w", "1/a/y/z"]]);
    assert.deepEqual(await sizes(), inside);
  });

  test("rejects all transactions when its log is closed while one is stored", async () => {
    const stream = await systemStream();
    await put(keyedLog(stream), "a", "1");
    let close = () => {};
    const closed = new Promise<void>((resolve) => {
      close = resolve;
    });
    let isClosed = false;
    const closing = wrapped(stream, {
      append: async () => {
        await closed;
        isClosed = true;
        throw new OutcomeUnknownError("the log was closed");
      },
      highWatermark: () => (isClosed ? 0 : stream.highWatermark),
      nextIndex: () => 0,
    });
    const log = keyedLog(closing);
    const waiting = [put(log, "a", "2"), all(log)];
    await all(keyedLog(stream));
    waiting.push(all(log));
    close();
    const outcomes = await Promise.allSettled(waiting);
    assert.deepEqual(
      outcomes.map(({ status }) => status),
      ["rejected", "rejected", "rejected"],
    );
    await assert.rejects(all(log), RejectedError);
  });

  test("starts over when the log has lost all its replicas", async () => {
    const [old, other] = [await systemStream(), await systemStream()];
    for (const value of ["1", "2", "3"]) await put(keyedLog(old), "a", value);
    await put(keyedLog(other), "b", "1");
    let stream = old;
    const log = keyedLog(new Proxy(old, { get: (_, name) => bound(stream, name) }));
    assert.deepEqual(await all(log), ["a=3"]);
    stream = other;
    assert.deepEqual(await all(log), ["b=1"]);
  });

  const sizes: readonly { name: string; limits: Partial<Limits>; changes: number }[] = [
    { name: "default limits", limits: {}, changes: isLong ? 10_000 : 6_000 },
    { name: "few records in a batch", limits: { batchMaxRecords: 2 }, changes: 3_000 },
    { name: "small batches", limits: { batchMaxBytes: 2_000 }, changes: 3_000 },
  ];
  for (const { name, limits, changes } of sizes) {
    test(`stays small and complete after many changes, with ${name}`, { timeout: 120_000 }, async () => {
      const folder = new MemoryFolder();
      const stream = await systemStream(folder);
      const isObsolete = (key: string) => key.startsWith("gone");
      const log = keyedLog(stream, { limits, isObsolete });
      const expected = new Map<string, string>();
      const keys = 300;
      for (let at = 0; at < keys; at++) {
        await put(log, `k${at}`, "old");
        await put(log, `gone${at}`, "old");
        expected.set(`k${at}`, "old");
      }
      // A former leader. It leads again after the records of the removed keys have been trimmed.
      const earlier = keyedLog(stream, { isObsolete });
      await all(earlier);
      for (let at = 0; at < 30; at++) {
        await put(log, `k${at}`, undefined);
        expected.delete(`k${at}`);
      }
      let { logStart } = stream;
      for (let at = 0; at < changes; at++) {
        await put(log, "k100", String(at));
        if (stream.logStart > logStart)
          assert.equal((await all(keyedLog(stream, { isObsolete }))).length, expected.size);
        ({ logStart } = stream);
        const records = stream.highWatermark - stream.logStart;
        assert.ok(records <= 3 * 2 * keys + 3 * spareRecords, `${records} records after ${at} changes`);
      }
      expected.set("k100", String(changes - 1));
      const found = [...expected].map(([key, value]) => `${key}=${value}`).sort();
      for (const leader of [log, earlier, keyedLog(stream)]) assert.deepEqual(await all(leader), found);
      const records = stream.highWatermark - stream.logStart;
      assert.ok(records <= 3 * keys + 2 * spareRecords, `${records} records in the end`);
    });
  }
});
