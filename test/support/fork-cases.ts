/**
 * What ForkStream does, on any number of nodes.
 * @module
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "./until.ts";

const options = { timeout: 120_000 };
const base64 = (text: string) => Buffer.from(text).toString("base64");

/** Calls RPCs as JSON. Each call goes to the URL that `nextUrl` returns. */
export class JsonRpcs {
  readonly #nextUrl: () => string;

  constructor(nextUrl: () => string) {
    this.#nextUrl = nextUrl;
  }

  /** The response, or the error. */
  async once(rpc: string, request: object, url = this.#nextUrl()) {
    const response = await fetch(`${url}/tailrace.v1.${rpc}`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(request),
    });
    return JSON.parse(await response.text());
  }

  /** Repeats a call while leaders change. */
  async call(rpc: string, request: object) {
    // A node may close an idle connection just as it is used again.
    const send = () =>
      this.once(rpc, request).catch((error) =>
        error.code === "ECONNRESET" ? { code: "unavailable", message: String(error) } : Promise.reject(error),
      );
    let answer = await send();
    const isFinal = () => answer.code !== "unavailable" && !answer.message?.includes("doesn't answer");
    await until(
      async () => {
        if (!isFinal()) answer = await send();
        return isFinal();
      },
      () => answer.message,
    );
    return answer;
  }

  fork(request: object) {
    return this.call("StreamService/ForkStream", request);
  }

  get(name: string) {
    return this.call("StreamService/GetStream", { name });
  }

  append(stream: string, values: readonly string[], conditions: object = {}) {
    const records = values.map((value) => ({ value: base64(value) }));
    return this.call("LogService/Append", { stream, records, ...conditions });
  }

  async create(name: string, values: readonly string[], settings: object = {}): Promise<void> {
    assert.equal((await this.call("StreamService/CreateStream", { name, settings })).created, true);
    if (values.length > 0) assert.equal((await this.append(name, values)).message, undefined);
  }

  async setSnapshot(name: string, offset: number, value: string): Promise<void> {
    const request = { name, offset, contentType: "text/plain", value: base64(value) };
    assert.equal((await this.call("StreamService/SetSnapshot", request)).message, undefined);
  }

  /** As `OFFSET:VALUE`, without padding. */
  async snapshot(name: string): Promise<string | undefined> {
    const got = await this.call("StreamService/GetSnapshot", { name, linearizable: true });
    assert.deepEqual([got.message, got.contentType], [undefined, got.snapshot && "text/plain"]);
    return got.snapshot && `${got.snapshot.offset}:${Buffer.from(got.value, "base64").toString().trimEnd()}`;
  }

  async trim(name: string, logStart: number): Promise<void> {
    assert.equal((await this.call("StreamService/TrimStream", { name, logStart })).message, undefined);
  }

  /** All records of a stream, with their offsets. */
  async records(stream: string): Promise<{ offset: number; value?: string }[]> {
    const records = [];
    for (let start: object = { earliest: true }; ;) {
      const request = { stream, start, consistency: "CONSISTENCY_LINEARIZABLE" };
      const { batches = [], nextOffset, highWatermark, message } = await this.call("LogService/Read", request);
      assert.equal(message, undefined);
      for (const { startOffset = 0, records: some } of batches) {
        for (const [at, record] of some.entries()) records.push({ offset: Number(startOffset) + at, ...record });
      }
      if (nextOffset === highWatermark) return records;
      start = { offset: nextOffset };
    }
  }

  async values(stream: string): Promise<string[]> {
    return (await this.records(stream)).map(({ value = "" }) => Buffer.from(value, "base64").toString());
  }
}

export function forkCases(rpcs: JsonRpcs): void {
  test("a fork gets the snapshot of its whole records, and needs it if the source is trimmed", options, async () => {
    const source = "saved";
    await rpcs.create(source, ["00", "11", "22", "33"], { replicationFactor: 1 });
    await rpcs.setSnapshot(source, 3, "state".padEnd(5_000));
    let count = 0;
    const inherited = async (request: object) => {
      const name = `saved/${count++}`;
      const { message } = await rpcs.fork({ name, source, ...request });
      if (message !== undefined) assert.equal((await rpcs.get(name)).code, "not_found");
      return message ?? (await rpcs.snapshot(name));
    };
    assert.equal(await inherited({}), "3:state");
    assert.equal(await inherited({ endOffset: 2, partialBytes: 1 }), undefined);
    assert.match(await inherited({ settings: { batchMaxBytes: 4_096 } }), /Cannot copy the snapshot .*batch_max_bytes/);
    await rpcs.trim(source, 1);
    assert.equal(await inherited({ endOffset: 3 }), "3:state");
    assert.match(await inherited({ endOffset: 2 }), /below offset 1 are trimmed, and its snapshot/);

    await rpcs.setSnapshot("saved/0", 3, "own");
    await rpcs.fork({ name: "saved/0", source });
    assert.deepEqual([await rpcs.snapshot("saved/0"), await rpcs.snapshot(source)], ["3:own", "3:state"]);
  });

  test("a fork has the source's records at the same offsets, and is then independent", options, async () => {
    const headers = [{ name: "h", value: base64("x") }];
    const record = { key: base64("k"), headers, value: base64("full"), time: "2020-01-01T00:00:00Z" };
    await rpcs.create("a", ["0", ""]);
    await rpcs.call("LogService/Append", { stream: "a", records: [record] });
    const { stream, created, endOffset } = await rpcs.fork({ name: "a2", source: "a" });
    const forkedFrom = { source: "a", sourceId: (await rpcs.get("a")).stream.id, endOffset: "3" };
    assert.deepEqual([created, endOffset, stream.highWatermark, stream.forkedFrom], [true, "3", "3", forkedFrom]);
    assert.deepEqual((await rpcs.get("a2")).stream.forkedFrom, forkedFrom);
    assert.deepEqual(await rpcs.records("a2"), await rpcs.records("a"));
    await rpcs.append("a", ["source"]);
    await rpcs.append("a2", ["fork"]);
    assert.deepEqual(await rpcs.values("a"), ["0", "", "full", "source"]);
    await rpcs.call("StreamService/DeleteStream", { name: "a" });
    assert.deepEqual(await rpcs.values("a2"), ["0", "", "full", "fork"]);
  });

  test("a fork can end at any offset, and inside a record", options, async () => {
    await rpcs.create("b", ["zero", "one", "two"]);
    const cases: [object, string[]][] = [
      [{ endOffset: 0 }, []],
      [{ endOffset: 2 }, ["zero", "one"]],
      [{ endOffset: 1, partialBytes: 2 }, ["zero", "on"]],
      [{ endOffset: 0, partialBytes: 4 }, ["zero"]],
    ];
    for (const [at, [position, values]] of cases.entries()) {
      const { endOffset = "0" } = await rpcs.fork({ name: `b/${at}`, source: "b", ...position });
      assert.deepEqual([Number(endOffset), await rpcs.values(`b/${at}`)], [values.length, values]);
    }
  });

  test("a rejected fork leaves nothing behind", options, async () => {
    await rpcs.create("c", ['"long value"'], { contentType: "application/json" });
    const cases: [object, string, RegExp][] = [
      [{ source: "none" }, "not_found", /"none"/],
      [{ sourceId: 999_999 }, "not_found", /not the one you asked for/],
      [{ source: "_meta" }, "invalid_argument", /system stream/],
      [{ name: "_c" }, "invalid_argument", /system stream/],
      [{ source: "" }, "invalid_argument", /source/],
      [{ endOffset: 2 }, "out_of_range", /the next offset is 1/],
      [{ partialBytes: 1 }, "out_of_range", /inside the record at offset 1/],
      [{ endOffset: 0, partialBytes: 13 }, "invalid_argument", /has only 12 bytes/],
      [{ endOffset: 0, partialBytes: 3 }, "invalid_argument", /only JSON/],
      [{ settings: { contentType: "text/plain" } }, "already_exists", /content type is "application\/json"/],
      [{ settings: { replicationFactor: 99 } }, "invalid_argument", /replication_factor/],
    ];
    for (const [request, code, message] of cases) {
      const error = await rpcs.fork({ name: "c2", source: "c", ...request });
      assert.equal(error.code, code, error.message);
      assert.match(error.message, message);
    }
    // This one fails only during the copy.
    await rpcs.append("c", [JSON.stringify("x".repeat(5_000))]);
    const { message } = await rpcs.fork({ name: "c2", source: "c", settings: { recordMaxBytes: 4_096 } });
    assert.match(message, /record_max_bytes/);
    assert.equal((await rpcs.once("StreamService/CreateStream", { name: "c2" })).created, true);
  });

  test("the same request returns the fork, whatever has happened to the source", options, async () => {
    await rpcs.create("d", ["zero", "one"]);
    const request = { name: "d2", source: "d", settings: { retentionAgeS: 900 } };
    const answers = await Promise.all([0, 1, 2, 3].map(() => rpcs.fork(request)));
    assert.deepEqual(answers.map(({ created = false }) => created).sort(), [false, false, false, true]);
    await rpcs.append("d", ["two"]);
    await rpcs.call("StreamService/DeleteStream", { name: "d" });
    const { stream, created, endOffset } = await rpcs.fork(request);
    assert.deepEqual([stream.id, created, endOffset], [answers[0].stream.id, undefined, "2"]);
    assert.deepEqual(await rpcs.values("d2"), ["zero", "one"]);
    await rpcs.create("d3", []);
    const others = [
      { source: "d3" },
      { endOffset: 1 },
      { partialBytes: 1 },
      { settings: { idleTtlS: 9 } },
      { name: "d3" },
    ];
    for (const other of others) assert.equal((await rpcs.fork({ ...request, ...other })).code, "already_exists");
  });

  test("a fork inherits settings, but no close, fence, producer or writer sequence", options, async () => {
    await rpcs.create("e", [], { contentType: "text/plain", idleTtlS: 3_600, retentionAgeS: 900 });
    const producer = { id: base64("0123456789abcdef") };
    await rpcs.call("LogService/Fence", { stream: "e", token: base64("f") });
    await rpcs.append("e", ["a"], { producer, fence: base64("f"), writerSequence: base64("9"), close: true });
    const { stream } = await rpcs.fork({
      name: "e2",
      source: "e",
      settings: { contentType: "TEXT/plain; charset=utf-8" },
    });
    assert.deepEqual(stream.settings, (await rpcs.get("e")).stream.settings);
    assert.ok(Date.parse(stream.keptUntil) > Date.now() + 3_000_000);
    await rpcs.append("e2", ["b"], { producer, writerSequence: base64("1") });
    assert.deepEqual(await rpcs.values("e2"), ["a", "b"]);

    const expiresAt = "2100-01-01T00:00:00Z";
    const dated = (await rpcs.fork({ name: "e3", source: "e", settings: { expiresAt } })).stream;
    assert.deepEqual([dated.settings.idleTtlS, dated.keptUntil], ["0", expiresAt]);
    const lasting = (await rpcs.fork({ name: "e4", source: "e", settings: { idleTtlS: 0 } })).stream;
    assert.equal(lasting.keptUntil, undefined);
  });

  test("a fork of a trimmed source starts where the source does", options, async () => {
    await rpcs.create("f", ["0", "1", "2", "3"]);
    await rpcs.call("StreamService/TrimStream", { name: "f", logStart: 2 });
    assert.equal((await rpcs.fork({ name: "f2", source: "f" })).stream.logStart, "2");
    assert.deepEqual(await rpcs.records("f2"), await rpcs.records("f"));
    await rpcs.fork({ name: "f3", source: "f", endOffset: 2 });
    assert.equal((await rpcs.append("f3", ["new"])).startOffset, "2");
    assert.match((await rpcs.fork({ name: "f4", source: "f", endOffset: 1 })).message, /starts at offset 2/);
  });

  test("a large source is copied in batches that fit the limits, also between single replicas", options, async () => {
    await rpcs.create("g", [], { replicationFactor: 1 });
    const large = (fill: string) => fill.repeat(1_000_000);
    await rpcs.append("g", ["a", "b", "c", "d"].map(large));
    for (const fill of ["x", "y"]) await rpcs.append("g", Array(5_500).fill(fill));
    const records = await rpcs.records("g");
    for (const [at, settings] of [{}, { batchMaxBytes: 1 << 20 }].entries()) {
      assert.equal((await rpcs.fork({ name: `g/${at}`, source: "g", settings })).endOffset, "11004");
      assert.deepEqual(await rpcs.records(`g/${at}`), records);
    }
  });
}
