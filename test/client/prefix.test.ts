/** Following all streams whose names begin with a prefix. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, RequestError, type Tailrace, text } from "../../src/client/index.ts";
import { PrefixFollower } from "../../src/client/read/prefix-follower.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { eventually } from "../support/eventually.ts";
import { ServerProcess } from "../support/node-process.ts";
import { runtimeCommand } from "../support/runtime.ts";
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

const timeout = 120_000;

/** Follows a prefix until it is stopped; `read` has the values of each stream. */
function following(prefix: string, from?: "latest", tailsMax?: number) {
  const read: Record<string, string> = {};
  const stop = new AbortController();
  const ended = (async () => {
    for await (const { stream, value } of tailrace.follow(prefix, {
      codec: text,
      from,
      tailsMax,
      signal: stop.signal,
    })) {
      read[stream] = (read[stream] ?? "") + value;
    }
  })();
  return {
    read,
    async stop() {
      stop.abort();
      await ended;
    },
  };
}

const append = (name: string, value: string) => tailrace.stream(name, { codec: text }).append(value);

test("records of all streams come in order, new streams included, and deleted ones end quietly", {
  timeout,
}, async () => {
  for (const value of ["1", "2"]) for (const name of ["a/x", "a/y", "b/x"]) await append(name, value);
  const { read, stop } = following("a/");
  await until(() => Object.values(read).join("").length === 4);
  await append("a/x", "3");
  await append("a/new", "1");
  await until(() => read["a/x"] === "123" && read["a/new"] === "1");
  await tailrace.services.streams.deleteStream({ name: "a/x" });
  await append("a/x", "again");
  await append("a/y", "3");
  await until(() => read["a/x"] === "123again" && read["a/y"] === "123");
  await stop();
  assert.deepEqual(read, { "a/x": "123again", "a/y": "123", "a/new": "1" });
});

test("a follower from the latest record reads a new stream from its first record", { timeout }, async () => {
  await append("l/old", "0");
  const { read, stop } = following("l/", "latest");
  // Append until the follower has found the stream.
  await until(async () => {
    await append("l/old", "1");
    return read["l/old"] !== undefined;
  });
  await append("l/new", "1");
  await until(() => read["l/new"] === "1");
  await stop();
  assert.match(read["l/old"] ?? "", /^1+$/);
});

test("a follower continues at the cursors of its streams", { timeout }, async () => {
  const readTo = async (last: string) => {
    const read: string[] = [];
    for await (const { stream, value } of tailrace.follow("c/", { codec: text, cursor: "audit" })) {
      read.push(`${stream} ${value}`);
      if (value === last) break;
    }
    return read.sort();
  };
  for (const name of ["c/x", "c/y"]) await append(name, "1");
  await append("c/y", "2");
  assert.deepEqual(await readTo("2"), ["c/x 1", "c/y 1", "c/y 2"]);
  await append("c/z", "3");
  // The record at which the first loop exited is delivered again.
  assert.deepEqual(await readTo("3"), ["c/y 2", "c/z 3"]);
});

test("with a cursor, latest applies only to the first run, so no new stream is skipped", { timeout }, async () => {
  /** Follows until it has this many records and closes, and a record of `r/end` shows that it runs. */
  const run = async (count: number) => {
    const read: string[] = [];
    const onClose = (stream: string) => read.push(`${stream} closed`);
    const stop = new AbortController();
    const options = { codec: text, cursor: "mail", from: "latest", onClose, signal: stop.signal } as const;
    const ended = (async () => {
      for await (const { stream, value } of tailrace.follow("r/", options)) read.push(`${stream} ${value}`);
    })();
    await until(async () => (await append("r/end", "")) && read.includes("r/end "));
    const others = () => read.filter((line) => line !== "r/end ").sort();
    await until(
      () => others().length >= count,
      () => others().join(),
    );
    stop.abort();
    await ended;
    await tailrace.stream("r/end").delete();
    return others();
  };
  // The same name under another prefix belongs to another reader.
  await append("elsewhere", "0");
  await tailrace.stream("elsewhere").cursor("mail").commit(1);
  await append("r/old", "0");
  assert.deepEqual(await run(0), []);

  await append("r/old", "1");
  await append("r/new", "1");
  await tailrace.stream("r/short", { codec: text }).append("1", { close: true });
  assert.deepEqual(await run(4), ["r/new 1", "r/old 1", "r/short 1", "r/short closed"]);
});

test("a program waits for the first stream, and exits when it leaves the loop", { timeout }, async () => {
  const program = new ServerProcess([...runtimeCommand("./support/follower", import.meta.url), node.url, "none/"]);
  const lists = async () => {
    const page = await (await fetch(`${node.url}/metrics`)).text();
    const counts = page.matchAll(/^tailrace_calls_total\{rpc="StreamService\/ListStreams".*code="ok"\} (\d+)$/gm);
    return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
  };
  const before = await lists();
  await program.until("it had listed the streams twice", async () =>
    (await lists()) >= before + 2 ? true : undefined,
  );
  await append("none/x", "a");
  assert.equal(await program.ended, 0, program.output());
  assert.match(program.output(), /^none\/x: a$/m);
});

test("many streams share one tail, and each record comes once", { timeout }, async () => {
  const names = Array.from({ length: 150 }, (_, i) => `many/${i}`);
  await Promise.all(names.map((name) => append(name, "a")));
  const { read, stop } = following("many/");
  const isRead = (values: string) => () => names.every((name) => read[name] === values);
  await until(isRead("a"));
  await Promise.all(names.map((name) => append(name, "b")));
  await until(isRead("ab"));
  await eventually(async () => {
    const open = /^tailrace_tails (\d+)/m.exec(await (await fetch(`${node.url}/metrics`)).text())?.[1];
    assert.equal(open, "1");
  });
  await Promise.all(names.map((name) => append(name, "c")));
  await until(isRead("abc"));
  await stop();
});

test("tailsMax sets the number of open tails, and each record comes once", { timeout }, async () => {
  const names = Array.from({ length: 201 }, (_, i) => `spread/${i}`);
  const openTails = async () => /^tailrace_tails (\d+)/m.exec(await (await fetch(`${node.url}/metrics`)).text())?.[1];
  let values = "";
  for (const [tailsMax, open] of [
    [2, "2"],
    [Number.POSITIVE_INFINITY, "3"],
  ] as const) {
    const { read, stop } = following("spread/", undefined, tailsMax);
    for (const value of "ab") {
      await Promise.all(names.map((name) => append(name, value)));
      values += value;
      await until(() => names.every((name) => read[name] === values));
      await until(async () => (await openTails()) === open);
    }
    await stop();
    await until(async () => (await openTails()) === "0");
  }
  await assert.rejects(tailrace.follow("spread/", { tailsMax: 0 }).next(), /tailsMax is 0/);
});

test("a crowded follower opens fewer tails, and starts the polled streams at the right offsets", {
  timeout,
}, async () => {
  const names = Array.from({ length: 120 }, (_, i) => `crowded/${i}`);
  for (const value of "ab") await Promise.all(names.map((name) => append(name, value)));
  await tailrace.services.streams.createStream({ name: "crowded/empty" });
  const openTails = async () => /^tailrace_tails (\d+)/m.exec(await (await fetch(`${node.url}/metrics`)).text())?.[1];
  for (const [start, first] of [
    [{ case: "latest", value: true }, 2],
    [{ case: "beforeEnd", value: 1n }, 3],
  ] as const) {
    const stop = new AbortController();
    const crowded = { streams: 110, tailsMax: 1, onReached() {} };
    const options = { prefix: "crowded/", start, tailsMax: Number.POSITIVE_INFINITY, crowded, signal: stop.signal };
    const read = new Map<string, number[]>();
    const ended = (async () => {
      for await (const { stream, startOffset, nextOffset } of new PrefixFollower(tailrace.services, options).parts()) {
        for (let offset = startOffset; offset < nextOffset; offset++)
          read.set(stream, [...(read.get(stream) ?? []), offset]);
      }
    })();
    await until(async () => (await openTails()) === "1");
    const isLatest = start.case === "latest";
    const all = isLatest ? [...names, "crowded/empty"] : names;
    if (isLatest) for (const value of "cd") await Promise.all(all.map((name) => append(name, value)));
    await until(() => names.every((name) => read.get(name)?.at(-1) === 3) && read.get("crowded/empty")?.at(-1) === 1);
    assert.deepEqual(new Set(names.map((name) => read.get(name)?.[0])), new Set([first]));
    assert.deepEqual(read.get("crowded/empty"), isLatest ? [0, 1] : [1]);
    await until(async () => (await openTails()) === "1");
    stop.abort();
    await ended;
    await until(async () => (await openTails()) === "0");
  }
});

test("if unread records were deleted, the follower fails, or skips them as ifDeleted says", {
  timeout,
}, async () => {
  const readTo3 = async (name: string, ifDeleted?: "earliest") => {
    // With more streams than a tail holds, the follower reads in turns.
    await Promise.all(Array.from({ length: 100 }, (_, at) => tailrace.stream(`${name}-${at}`).create()));
    for (const value of ["0", "1", "2", "3"]) {
      await tailrace.stream(name, { codec: text }).appendAll(Array.from({ length: 5_000 }, () => ({ value })));
    }
    const read = new Set<string>();
    for await (const { value } of tailrace.follow(name, { codec: text, ifDeleted })) {
      // The reader has the first 10,000 records already.
      if (read.size === 0) await tailrace.services.streams.trimStream({ name, logStart: 15_000n });
      read.add(value);
      if (value === "3") break;
    }
    return [...read].join("");
  };
  assert.equal(await readTo3("trimmed/skipped", "earliest"), "013");
  await assert.rejects(readTo3("trimmed/failed"), (error) => {
    return error instanceof RequestError && error.detail?.reason === Reason.BELOW_LOG_START;
  });
});
