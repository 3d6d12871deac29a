/** `fold`, `saveSnapshot` and `latestByKey`. A transport in between plays lagging nodes and races. */
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { after, before, describe, test } from "node:test";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { lastTryMs } from "../../src/client/common/retry.ts";
import {
  bytes,
  connect,
  type Fold,
  json,
  latestByKey,
  type PageStream,
  RequestError,
  type Tailrace,
  text,
} from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { until } from "../support/until.ts";

let node: TestNode;
let tailrace: Tailrace;
before(async () => {
  node = await startTestNode();
  tailrace = connect(node.url);
});
after(async () => {
  await tailrace.close();
  await node.close();
});

const codec = json<string[]>();
/** Changes its state in place, and shows any missing or repeated record. */
const list: Fold<string[], string> = { initial: () => [], apply: (all, { value }) => void all.push(value), codec };
const following = { ...list, follow: true };

let streams = 0;
const newStream = () => tailrace.stream(`s${streams++}`, { codec: text });
const append = (stream: PageStream<string>, letters: string) =>
  stream.appendAll([...letters].map((value) => ({ value })));
const next = async <T>(states: AsyncGenerator<T, void>) => (await states.next()).value ?? assert.fail("it has ended");
const shown = async (states: AsyncGenerator<{ state: string[] }, void>) => (await next(states)).state.join("");

/** Appends each group of letters, and then saves and trims. */
async function saved(stream: PageStream<string>, ...groups: string[]): Promise<PageStream<string>> {
  for (const letters of groups) {
    await append(stream, letters);
    for await (const { state, position } of stream.fold(list)) {
      assert.equal(await stream.saveSnapshot(state, { position, codec, trim: true }), true);
    }
  }
  return stream;
}

/** A handle whose unary calls pass `intercept` first. If that returns an object, it overrides the response's fields. */
function through({ name }: { name: string }, intercept: (method: string, request: Record<string, unknown>) => unknown) {
  const inner = createFetchTransport({ baseUrl: node.url });
  const transport: Transport = {
    stream: inner.stream,
    async unary(method, ...call) {
      const fields = await intercept(method.name, Object(call[3]));
      const response = await inner.unary(method, ...call);
      Object.assign(response.message, fields);
      return response;
    },
  };
  return connect(node.url, { transport }).stream(name, { codec: text });
}

describe("fold", () => {
  test("yields once for a history of many responses, then for each arrival, and ends at the close", async () => {
    const stream = newStream();
    for (let i = 0; i < 5; i++) await stream.append("x".repeat(600_000));
    const seen: unknown[] = [];
    const onClose = (reason: string) => seen.push(reason);
    for await (const { state } of stream.fold({
      initial: 0,
      apply: (n) => n + 1,
      codec: json<number>(),
      follow: true,
      onClose,
    })) {
      seen.push(state);
      await (state === 5 ? append(stream, "ab") : stream.close({ reason: "stopped" }));
    }
    assert.deepEqual(seen, [5, 7, "stopped"]);
  });

  test("waits for a missing stream only if asked, and yields for an empty one", async () => {
    const stream = newStream();
    await assert.rejects(next(stream.fold(list)), { reason: "STREAM_NOT_FOUND" });
    await assert.rejects(next(stream.fold({ ...list, waitForStreamMs: 20 })), { reason: "STREAM_NOT_FOUND" });
    let calls = 0;
    const first = next(through(stream, () => calls++).fold({ ...following, ifMissing: "wait" }));
    await until(() => calls > 1);
    await stream.create();
    assert.deepEqual(await first, { state: [], position: undefined, nextOffset: 0, snapshotOffset: 0 });
    assert.equal(await stream.saveSnapshot([], { position: undefined, codec }), false);
  });

  test("opens with one call, or two if records follow the snapshot, at the position that a read has", async () => {
    const stream = await saved(newStream(), "ab", "cd");
    const calls: string[] = [];
    const counted = through(stream, (method) => calls.push(method));
    for (const state of [[..."abcd"], [..."abcde"]]) {
      const { position } = await next(stream.read({ from: { last: 1 } }));
      assert.deepEqual(await next(counted.fold(following)), {
        state,
        position,
        nextOffset: state.length,
        snapshotOffset: 4,
      });
      await append(stream, "e");
    }
    assert.deepEqual(calls, ["GetSnapshot", "GetSnapshot", "Read"]);
  });

  test("reports the close of a stream that ends at its snapshot", async () => {
    const stream = await saved(newStream(), "ab");
    await stream.close();
    for (const follow of [false, true]) {
      const seen: unknown[] = [];
      for await (const { state } of stream.fold({ ...list, follow, onClose: (why) => seen.push(why) }))
        seen.push(state);
      assert.deepEqual(seen, [["a", "b"], "done"]);
    }
  });

  test("leaves an initial object unchanged", async () => {
    const stream = newStream();
    await append(stream, "b");
    const options = { ...list, initial: ["a"] };
    assert.deepEqual([await shown(stream.fold(options)), options.initial], ["ab", ["a"]]);
  });

  test("fails if records are trimmed and no snapshot covers them", async () => {
    const stream = await saved(newStream(), "ab");
    const behind = stream.fold(following);
    await next(behind);
    await append(stream, "cd");
    await assert.rejects(stream.trim(3), /snapshot/);
    await stream.trim(3, { dropSnapshot: true });
    const lenient = { ...list, ifDeleted: "earliest" };
    for (const states of [behind, stream.fold(lenient)]) {
      await assert.rejects(next(states), { reason: "BELOW_LOG_START", message: /no snapshot covers/ });
    }
  });

  test("a follower fails if its stream is emptied, because nothing can confirm its state", async () => {
    const stream = newStream();
    await append(stream, "ab");
    const states = stream.fold(following);
    await next(states);
    await stream.trim(2);
    await assert.rejects(next(states), { reason: "BELOW_LOG_START", message: /no snapshot covers/ });
  });

  test("loads again after trims during the load, and while it follows", async () => {
    const stream = await saved(newStream(), "a");
    await append(stream, "b");
    let races = 2;
    const states = through(stream, async (method) => {
      if (method === "Read" && races-- > 0) await append(await saved(stream, "c", "d"), "e");
    }).fold(following);
    assert.equal(await shown(states), "abcdecde");
    await saved(stream, "f", "g");
    assert.equal(await shown(states), "abcdecdefg");
  });

  test("gives up if trims overtake every load", async () => {
    const stream = newStream();
    await append(stream, "a");
    const raced = through(stream, async (method) => {
      if (method === "Read") await append(await saved(stream, "b", "c"), "d");
    });
    await assert.rejects(next(raced.fold(list)), /10 reloads/);
  });

  test("asks for a later snapshot if a lagging node has an older one, or none", async () => {
    const stream = await saved(newStream(), "a");
    await append(stream, "b");
    const older = await tailrace.services.streams.getSnapshot({ name: stream.name });
    await saved(stream, "c", "d");
    for (const stale of [older, { ...older, snapshot: undefined }]) {
      const lagging = through(
        stream,
        (method, { atLeastOffset = 0 }) =>
          method === "GetSnapshot" && Number(atLeastOffset) <= (stale.snapshot?.offset ?? 0) && stale,
      );
      assert.equal(await shown(lagging.fold(list)), "abcd");
    }
  });

  test("makes a lagging node wait for the snapshot's offset", async () => {
    for (const later of ["", "c"]) {
      const stream = await saved(newStream(), "ab");
      if (later) await append(stream, later);
      await stream.close();
      const waits: unknown[] = [];
      const watched = through(stream, (method, { atLeastOffset }) => method === "Read" && waits.push(atLeastOffset));
      for await (const { state } of watched.fold(following)) assert.equal(state.join(""), `ab${later}`);
      assert.deepEqual(waits, [BigInt(2 + later.length)]);
    }
  });

  test("continues after lost calls", async () => {
    const stream = await saved(newStream(), "ab");
    await append(stream, "c");
    const losses = new Set(["GetSnapshot", "Read"]);
    const lossy = through(stream, (method) => {
      if (losses.delete(method)) throw new ConnectError("lost", Code.Unavailable);
    });
    assert.equal(await shown(lossy.fold(list)), "abc");
  });

  test("reports the end of an outage during which its records were trimmed", async () => {
    const stream = newStream();
    await stream.create();
    let reads = 0;
    const seen: boolean[] = [];
    const states = through(stream, async (method) => {
      if (method !== "Read" || ++reads !== 2) return;
      await saved(stream, "a", "b");
      throw new ConnectError("lost", Code.Unavailable);
    }).fold({ ...following, onStaleness: (why) => seen.push(why !== undefined) });
    assert.deepEqual([await shown(states), await shown(states), seen], ["", "ab", [true, false]]);
  });

  test("loads again without a leader, and reports a load that fails", async () => {
    const stream = await saved(newStream(), "a");
    let loads = 0;
    const seen: boolean[] = [];
    const states = through(stream, (method, { linearizable }) => {
      if (linearizable) throw new ConnectError("it needs a leader", Code.FailedPrecondition);
      if (method === "GetSnapshot" && ++loads === 2) throw new ConnectError("lost", Code.Unavailable);
    }).fold({ ...following, onStaleness: (why) => seen.push(why !== undefined) });
    await next(states);
    await saved(stream, "b", "c");
    assert.deepEqual([await shown(states), seen], ["abc", [true, false]]);
  });

  test("a follower waits for an archived snapshot beyond the time limit of retries", async (t) => {
    const stream = await saved(newStream(), "a");
    const now = Date.now;
    let loads = 0;
    t.mock.method(Date, "now", () => now() + loads * lastTryMs);
    const detail = { desc: ErrorDetailSchema, value: { reason: Reason.NOT_READY } };
    const states = through(stream, (method) => {
      if (method === "GetSnapshot" && ++loads < 3) throw new ConnectError("no bucket", Code.Unavailable, {}, [detail]);
    }).fold(following);
    assert.equal(await shown(states), "a");
  });

  test("doesn't take the result of push or delete for the next state", async () => {
    const stream = newStream();
    await append(stream, "a");
    for (const result of [1, false]) {
      const from = (initial: unknown) => next(stream.fold({ initial, apply: () => result, codec: json<unknown>() }));
      await assert.rejects(from([]), /Return the next state, or nothing/);
      assert.equal((await from(null)).state, result);
    }
  });

  test("replays instead of an undecodable snapshot, and fails if it can't", async () => {
    const stream = await saved(newStream(), "ab");
    const { position } = await next(stream.fold(list));
    await stream.saveSnapshot("{", { position, codec: text });
    assert.deepEqual(await next(stream.fold(list)), { state: ["a", "b"], position, nextOffset: 2, snapshotOffset: 0 });
    await stream.trim(1);
    await assert.rejects(next(stream.fold(list)), /Cannot decode the snapshot of stream/);
  });

  test("skips an undecodable record only if asked", async () => {
    const stream = await saved(newStream(), "a");
    await tailrace.stream(stream.name).append(Uint8Array.of(0xff));
    await assert.rejects(next(stream.fold(list)), /Cannot decode record 1/);
    const { state, nextOffset } = await next(stream.fold({ ...list, onUndecodable() {} }));
    assert.deepEqual([state, nextOffset], [["a"], 2]);
  });

  test("neither continues in a recreated stream, nor saves to it", async () => {
    const stream = await saved(newStream(), "a");
    const states = stream.fold({ ...following, ifMissing: "wait" });
    const { state, position } = await next(states);
    await stream.delete();
    await append(tailrace.stream(stream.name, { codec: text }), "xy");
    await assert.rejects(next(states), { reason: "STREAM_REPLACED" });
    await assert.rejects(stream.saveSnapshot(state, { position, codec }), { reason: "STREAM_REPLACED" });
  });

  test("yields no partial state after an abort", async () => {
    const stream = newStream();
    await append(stream, "ab");
    const abort = new AbortController();
    for await (const _ of stream.fold({ ...list, apply: () => abort.abort(), signal: abort.signal })) assert.fail();
  });

  test("opens in a hidden tab, and gets past trims when the tab is shown", async () => {
    const stream = await saved(newStream(), "a");
    const document = Object.assign(new EventTarget(), { hidden: true });
    Object.assign(globalThis, { document });
    try {
      const states = stream.fold({ ...following, whenHidden: "pause" });
      assert.equal(await shown(states), "a");
      const second = shown(states);
      await until(() => getEventListeners(document, "visibilitychange").length > 0);
      await saved(stream, "b", "c", "d");
      document.hidden = false;
      document.dispatchEvent(new Event("visibilitychange"));
      assert.equal(await second, "abcd");
    } finally {
      Reflect.deleteProperty(globalThis, "document");
    }
  });
});

describe("saveSnapshot", () => {
  test("trims to the previous snapshot, and a slower saver changes nothing", async () => {
    const stream = await saved(newStream(), "a");
    const { state, position } = await next(stream.fold(list));
    await saved(stream, "b", "c");
    assert.equal(await stream.saveSnapshot(state, { position, codec, trim: true }), false);
    const { startOffset, snapshot } = (await stream.describe()) ?? assert.fail();
    assert.deepEqual([startOffset, snapshot?.offset, snapshot?.sizeBytes], [2, 3, 13]);
  });

  test("lets savers race", async () => {
    const stream = newStream();
    await stream.create();
    const saving = [1, 2, 3].map(async () => {
      for await (const { state, position } of stream.fold(following))
        await stream.saveSnapshot(state, { position, codec, trim: true });
    });
    for (const letter of "abcdefghijklmnop") await stream.append(letter);
    await Promise.all([stream.close(), ...saving]);
    assert.equal(await shown(stream.fold(list)), "abcdefghijklmnop");
  });

  test("stores the state as it was at the call", async () => {
    const stream = await saved(newStream(), "a");
    const { position } = await next(stream.read());
    const state = new TextEncoder().encode('["z"]');
    const saving = through(stream, () => {}).saveSnapshot(state, { position, codec: bytes });
    state.fill(0);
    await saving;
    assert.equal(await shown(stream.fold(list)), "z");
  });

  test("stores a state that has changed in place at its current position", async () => {
    const stream = await saved(newStream(), "a");
    const states = stream.fold({ ...following, apply: async (all, { value }) => void all.push(await value) });
    const { state, position } = await next(states);
    await append(stream, "bc");
    await next(states);
    await stream.saveSnapshot(state, { position, codec });
    assert.equal(await shown(stream.fold(list)), "abc");
  });

  test("rejects a state in which apply has failed, and the fold doesn't retry that failure", async () => {
    const stream = await saved(newStream(), "a");
    const failure = new RequestError("lost", Code.Unavailable, "another call has failed");
    const states = stream.fold({
      ...following,
      apply: (all) => (all.push("half") === 2 ? Promise.reject(failure) : all),
    });
    const { state, position } = await next(states);
    await append(stream, "b");
    const message = `Cannot apply record 1 of stream "${stream.name}": ${failure.message}`;
    await assert.rejects(next(states), { message, cause: failure });
    await assert.rejects(stream.saveSnapshot(state, { position, codec }), /apply has not finished/);
  });

  test("keeps the old snapshot after bad input", async () => {
    const stream = await saved(newStream(), "a");
    const { position } = await next(stream.read());
    const save = (position: string, state = "") => stream.saveSnapshot(state, { position, codec: text });
    await assert.rejects(stream.saveSnapshot(new Map([[1, 2]]), { position, codec: json() }), /JSON drops/);
    await assert.rejects(save("1"), /not the position of a record/);
    await assert.rejects(save(`9${position}`), { reason: "PAST_END" });
    await assert.rejects(save(position.replace(/\w+$/, "0".repeat(16))), { reason: "HISTORY_CHANGED" });
    await assert.rejects(save(position, "x".repeat(5 << 20)), /_max_bytes/);
    assert.equal(await shown(stream.fold(list)), "a");
  });
});

describe("latestByKey", () => {
  test("keeps any keys apart, and deletes them, before and after a snapshot", async () => {
    const values = json<number | string | null>();
    const [stream, table] = [tailrace.stream("table", { codec: values }), latestByKey(values)];
    const keys = ["__proto__", "", "😀", "\ufffd", Uint8Array.of(0xff, 1), Uint8Array.of(0xfe, 1), "gone", undefined];
    await stream.appendAll([...keys.map((key, value) => ({ key, value })), { key: "gone", value: null }]);
    const { state, position } = await next(stream.fold(table));
    await stream.saveSnapshot(state, { position, codec: table.codec });
    await stream.trim(9);
    await stream.appendAll([
      { key: keys[4], value: null },
      { key: "😀", value: "" },
    ]);
    const rows = (await next(stream.fold(table))).state;
    assert.deepEqual([...rows.keys()], ["__proto__", "", "😀", "\ufffd", "\udcfe\udc01"]);
    assert.deepEqual([...rows.values()], [0, 1, "", 3, 5]);
  });

  test("deletes with an empty text, or by the application's rule", async () => {
    const stream = newStream();
    await stream.appendAll(["", "-"].map((value, key) => ({ key: `${key}`, value })));
    const custom = latestByKey(text, { deletes: ({ value }) => value === "-" });
    assert.deepEqual([...(await next(stream.fold(latestByKey(text)))).state], [["1", "-"]]);
    assert.deepEqual([...(await next(stream.fold(custom))).state], [["0", ""]]);
  });

  test("doesn't take another fold's snapshot for an empty table", async () => {
    await assert.rejects(async () => latestByKey(text).codec.decode(await text.encode("80")), /not a snapshot/);
  });
});
