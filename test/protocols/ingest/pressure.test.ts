/** Streamed bodies against the limits of a node: memory, time and rates, with a disk that a test can stall. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { TailraceError } from "../../../src/model/errors.ts";
import type { Streams } from "../../../src/stream/types.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { startTestNode, type TestNode, type TestNodeOptions } from "../support/test-node.ts";
import { hasCurl, httpVersions, linesOf, ndjson, numbers, post, startCurl, valuesOf } from "./support/curl.ts";

const options = { timeout: 120_000, ...unless(hasCurl, "curl with HTTP/2 is not installed") };

async function withNode(settings: TestNodeOptions, work: (node: TestNode, url: string) => Promise<void>) {
  const node = await startTestNode(settings);
  try {
    await work(node, `${node.url}/v1/streams/s/records`);
  } finally {
    await node.close();
  }
}

/** Calls `before` ahead of each append to a stream. */
function intercepted(before: () => Promise<void>): (streams: Streams) => Streams {
  const replaced = <T extends object>(target: T, replace: (name: unknown, result: () => unknown) => unknown): T =>
    new Proxy(target, {
      get(_, name) {
        const member: unknown = Reflect.get(target, name);
        // `atLeader` stays unbound, so that its request runs on this proxy.
        if (typeof member !== "function" || name === "atLeader") return member;
        return (...args: unknown[]) => replace(name, () => member.apply(target, args));
      },
    });
  const stream = (found: unknown) =>
    replaced(found as object, (name, result) => (name === "append" ? before().then(result) : result()));
  return (streams) =>
    replaced(streams, (name, result) => {
      if (name === "getForAppend") return Promise.resolve(result()).then(stream);
      return name === "get" ? stream(result()) : result();
    });
}

for (const [version, flag] of Object.entries(httpVersions)) {
  test(`${version}: while the disk is slow, the client has to wait`, options, async () => {
    let release = () => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    let isHeld = false;
    const wrap = intercepted(() => {
      isHeld = true;
      return released;
    });
    await withNode({ wrap, settings: { requestBodiesMaxBytes: 24 << 20 } }, async (_, url) => {
      const curl = startCurl([flag, "-T", "-", url]);
      const mebibyte = Buffer.from(`${"x".repeat(65_535)}\n`.repeat(16));
      let sent = 0;
      const sending = (async () => {
        for (; sent < 96; sent++) await curl.write(mebibyte);
      })();
      await until(() => isHeld);
      for (let before = -1; before !== sent; await pause(300)) before = sent;
      const sentWhileHeld = sent;
      release();
      await sending;
      assert.equal((await curl.end()).recordCount, String(96 * 16));
      assert.ok(sentWhileHeld < 64, `${sentWhileHeld} MiB were taken`);
    });
  });
}

test("all memory is free again after bodies that end, fail or lose their client", options, async () => {
  await withNode({ settings: { requestBodiesMaxBytes: 200_000 } }, async (node, url) => {
    const gzip = ["-H", "content-encoding: gzip"];
    const partial = `one\n${"x".repeat(30_000)}`;
    assert.equal((await post(url, gzipSync(partial), ...ndjson, ...gzip)).status, 200);
    assert.equal((await post(url, gzipSync(partial).subarray(0, -1), ...ndjson, ...gzip)).status, 400);
    assert.equal((await post(url, "x\n".repeat(10).padEnd(300_000, "x"), ...ndjson)).status, 429);
    const curl = startCurl(["-T", "-", ...gzip, url]);
    await curl.write(gzipSync(partial));
    await until(async () => (await valuesOf(node.url, "s")).length === 3);
    curl.kill();
    await until(async () => (await post(url, "x".repeat(199_000), "-H", "content-type: text/plain")).status === 200);
    assert.equal((await valuesOf(node.url, "s")).length, 4);
  });
});

test("a rate limit slows a long body down instead of failing it", options, async () => {
  await withNode({ limits: { clientAppendsMaxBytesPerS: 10_000, batchMaxRecords: 100 } }, async (node, url) => {
    const lines = numbers(2500);
    assert.equal((await post(url, linesOf(lines), ...ndjson)).recordCount, "2500");
    assert.deepEqual(await valuesOf(node.url, "s"), lines);
  });
});

test("a batch with an unknown outcome is reported as uncertain, and nothing follows it", options, async () => {
  let appends = 0;
  const wrap = intercepted(async () => {
    const words = { what: "Cannot append", why: "the leader is gone", todo: "Read the stream" };
    if (++appends === 2) throw new TailraceError("fate_unknown", words, { fate: "unknown" });
  });
  await withNode({ wrap, limits: { batchMaxRecords: 3 } }, async (_, url) => {
    const { status, message, detail } = await post(url, linesOf(numbers(9)), ...ndjson);
    const appended = { recordCount: "3", bodyBytes: "6", startOffset: "0", nextOffset: "3", uncertainCount: "3" };
    assert.deepEqual([status, detail?.appended, appends], [503, appended, 2]);
    assert.match(message ?? "", /Further records that may be stored: 3$/);
  });
});

test(
  "after body_timeout_ms an open body continues, unless it has a content-length or stalls in a long line",
  options,
  async () => {
    await withNode({ settings: { bodyTimeoutMs: 500 } }, async (node, url) => {
      const open = (...args: string[]) =>
        startCurl(["-X", "POST", "-T", ".", "-H", "expect:", ...ndjson, ...args, url]);
      const sized = startCurl(["--data-binary", "lost\n", "-H", "content-length: 100", ...ndjson, url]);
      const { status, detail } = await sized.end();
      assert.deepEqual([status, detail?.fate], [408, "FATE_NOTHING_WRITTEN"]);

      const [idle, stalled] = [open(), open()];
      await idle.write("one\ntw");
      await stalled.write("x".repeat(20_000));
      await until(async () => (await valuesOf(node.url, "s")).length === 1);
      await pause(1500);
      assert.equal((await idle.end("o\n")).recordCount, "2");
      assert.equal((await stalled.end()).status, 408);
      assert.deepEqual(await valuesOf(node.url, "s"), ["one", "two"]);
    });
  },
);
