import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import type { Fork } from "../model/fork.ts";
import { builtInSettings } from "./settings.ts";
import { localEnds } from "./stream-ends.ts";

async function scene(t: TestContext, patterns: readonly string[], folder = new MemoryFolder()) {
  const streams = await streamsOf(folder, { limits: { streamCreationsMaxPerS: 0 } });
  t.after(() => streams.stop());
  const stopping = new AbortController();
  const reports = localEnds({ folder, streams }, { patterns, closePatterns: [] }, new ManualClock(0), stopping.signal);
  return {
    folder,
    streams,
    stopping,
    append: async (name: string, ...values: string[]) =>
      (await streams.getForAppend(name)).append(payloadOf(...values)),
    async next(): Promise<string[] | undefined> {
      const report = await reports.next();
      return report.done ? undefined : report.value.map(({ name, endOffset }) => `${name} ${endOffset}`);
    },
  };
}

test("the first report has all covered streams with records, and later ones only the latest changes", async (t) => {
  const { streams, append, next } = await scene(t, ["orders/*", "bills"]);
  await streams.create("orders/empty", {});
  for (const name of ["orders/eu", "bills", "other"]) await append(name, "a", "b");
  assert.deepEqual(await next(), ["orders/eu 2", "bills 2"]);
  for (const name of ["bills", "other", "orders/new", "bills", "orders/deleted"]) await append(name, "c");
  await streams.delete("orders/deleted");
  assert.deepEqual(await next(), ["bills 4", "orders/new 1"]);
});

test("a fork is reported when it is complete, without another append", async (t) => {
  const { streams, append, next } = await scene(t, ["*"]);
  const fork: Fork = {
    ancestors: ["parent"],
    sourceId: 7,
    startOffset: 0,
    endOffset: 1,
    partialBytes: 0,
    isAtEnd: true,
    isDraft: true,
  };
  const id = await streams.forks.begin({ name: "fork", settings: builtInSettings, fork });
  await (await streams.forks.find("fork", id)).append(payloadOf("copied"));
  await append("plain", "a");
  assert.deepEqual(await next(), ["plain 1"]);
  await streams.forks.end({ name: "fork", id, isComplete: true });
  assert.deepEqual(await next(), ["fork 1"]);
});

test("after a restart, the ends are reported without loading any log", async (t) => {
  const before = await scene(t, []);
  await before.append("idle", "a", "b", "c");
  const { streams, next } = await scene(t, ["*"], before.folder.reopen());
  assert.deepEqual(await next(), ["idle 3"]);
  assert.equal(streams.get("idle").isLoaded, false);
});

test("a report has at most 1,000 ends", async (t) => {
  const { append, next } = await scene(t, ["*"]);
  await Promise.all(Array.from({ length: 1_001 }, (_, i) => append(`s${i}`, "a")));
  assert.deepEqual([(await next())?.length, (await next())?.length], [1_000, 1]);
});

test("a watch that is stopped while it waits leaves no listener", async (t) => {
  const { folder, stopping, next } = await scene(t, ["*"]);
  const waiting = next();
  stopping.abort();
  assert.equal(await waiting, undefined);
  assert.equal(folder.commitListeners.size, 0);
});

test("after a restart, closes are loaded newest first, and an append doesn't wait for them", async (t) => {
  const before = await scene(t, []);
  await before.append("live", "a");
  for (let i = 0; i < 100; i++) {
    await (await before.streams.getForAppend(`s/${i}`)).append(new Uint8Array(), { close: "done" });
  }
  const { folder, streams, stopping } = await scene(t, [], before.folder.reopen());
  const closes = { patterns: ["s/*"], closePatterns: ["s/*"] };
  const names: string[] = [];
  const watch = async () => {
    for await (const ends of localEnds({ folder, streams }, closes, new ManualClock(0), stopping.signal)) {
      if (names.push(...ends.map(({ name }) => name)) === 100) return;
    }
  };
  const watching = watch();
  await streams.get("live").ready();
  assert.ok(names.length < 50, `${names.length} logs were loaded first`);
  await watching;
  assert.deepEqual([names.slice(0, 2).sort(), new Set(names).size], [["s/98", "s/99"], 100]);
});
