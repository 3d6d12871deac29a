/** Streams without objects on a standalone node, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, type StreamsTestOptions, streamsOf } from "../../test/support/streams.ts";
import { writerGraceMs } from "./writer-timeouts.ts";

async function start(options: StreamsTestOptions = {}, folder = new MemoryFolder(), clock = new ManualClock()) {
  const streams = await streamsOf(folder, { thresholds: { residentMax: 1 }, ...options, clock });
  const pass = (ms = 1_000) => clock.pass(ms);
  const restart = () => {
    streams.stop();
    return start(options, folder, clock);
  };
  /** How far the node's usage is from the size of the logs, apart from `_meta`. */
  const miscountedBytes = () =>
    [...folder.groups(1)].reduce(
      (bytes, id) => bytes - (folder.peek(id)?.storedBytes ?? 0),
      streams.storedBytes - streams.get("_meta").log.countedBytes,
    );
  return { streams, pass, restart, miscountedBytes };
}

test("only the streams that were used last stay resident, and the others still count", async () => {
  const { streams, pass, miscountedBytes } = await start({ thresholds: { residentMax: 4 }, retentionIntervalMs: 100 });
  const names = Array.from({ length: 20 }, (_, at) => `s${at}`);
  for (const name of names) await (await streams.getForAppend(name)).append(payloadOf(name));
  for (let round = 0; round < 4; round++) {
    streams.get("s0");
    await pass(250);
  }
  const resident = names.filter((name) => streams.resident(streams.catalogue.idOf(name) ?? 0));
  assert.deepEqual([resident, streams.count, miscountedBytes()], [["s0", "s18", "s19"], 20, 0]);
  await streams.delete("s5");
  await pass();
  assert.deepEqual([streams.count, miscountedBytes()], [19, 0]);
});

test("a start, a listing of names and a check for a name make no stream resident", async () => {
  const first = await start();
  for (const name of ["b", "a"]) await (await first.streams.getForAppend(name)).append(payloadOf(name));
  await first.pass();
  const { streams, pass, miscountedBytes } = await first.restart();
  await pass(60_000);
  const listed = (prefix: string) => streams.names({ prefix, limit: 5 }).streams.map(({ name }) => name);
  assert.deepEqual([listed(""), listed("_"), streams.has("a"), streams.has("c")], [["a", "b"], ["_meta"], true, false]);
  assert.deepEqual([streams.residents.counts.opened, miscountedBytes()], [0, 0]);
});

test("a caller may keep a stream whose objects are dropped", async () => {
  const { streams, pass } = await start();
  const kept = await streams.getForAppend("s");
  const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
  await kept.append(payloadOf("a", "b"), { producer });
  await kept.trim(1);
  await pass();
  assert.equal(streams.resident(kept.id), undefined);
  assert.deepEqual([kept.logStart, kept.highWatermark], [1, 2]);
  assert.equal(kept.log, streams.get("s").log);
  assert.equal((await kept.append(payloadOf("a", "b"), { producer })).duplicate, true);
  await streams.get("s").append(payloadOf("c"), { close: "failed" });
  await pass();
  assert.deepEqual([streams.peek(kept.id)?.close, streams.resident(kept.id)], ["failed", undefined]);
  await streams.delete("s");
  await assert.rejects(kept.append(payloadOf("d")), { reason: "stream_not_found" });
});

test("a watcher and a pin keep a stream resident", async () => {
  const { streams, pass } = await start();
  const stream = await streams.getForAppend("s");
  const pin = () => {
    stream.log.pin();
    return stream.log.unpin;
  };
  for (const hold of [() => stream.watch(() => {}), pin]) {
    const release = hold();
    await pass();
    assert.ok(streams.resident(stream.id));
    release();
    await pass();
    assert.equal(streams.resident(stream.id), undefined);
  }
});

test("the end that readers have seen on other nodes outlives the objects, but not a recovery", async () => {
  const { streams, pass } = await start();
  const { id, log } = await streams.getForAppend("s");
  log.remote = { seen: { logStart: 2, highWatermark: 9 } };
  await pass();
  assert.deepEqual([streams.resident(id), streams.get("s").log.lastOffsets], [undefined, log.remote.seen]);
  await pass();
  const soleVoter = { replica: "a/00/0", endIndex: 1, number: 1 };
  await streams.meta.append({ kind: "placed", placements: [{ id, nodes: ["a"], soleVoter }] });
  assert.deepEqual([streams.resident(id), streams.get("s").log.lastOffsets.highWatermark], [undefined, 0]);
});

test("retention opens an idle stream only when its records are due", async () => {
  const { streams, pass } = await start({ retentionIntervalMs: 10_000 });
  await (await streams.getForAppend("s", undefined, undefined, { retentionAgeS: 600 })).append(payloadOf("a"));
  await (await streams.getForAppend("kept")).append(payloadOf("a"));
  await pass(30_000);
  const { opened } = streams.residents.counts;
  await pass(500_000);
  assert.equal(streams.residents.counts.opened, opened);
  await pass(200_000);
  assert.equal(streams.peek(streams.catalogue.idOf("s") ?? 0)?.baseOffset, 1);
  assert.ok(streams.residents.counts.opened <= opened + 2);
});

test("an open stream is abandoned after a restart, although nobody uses it", async () => {
  const first = await start();
  const settings = { writerTimeoutS: 3 };
  const open = await first.streams.getForAppend("open", undefined, undefined, settings);
  await open.append(payloadOf("a"));
  const closed = await first.streams.getForAppend("closed", undefined, undefined, settings);
  await closed.append(payloadOf("a"), { close: "done" });
  await first.pass(2_000);
  const { streams, pass } = await first.restart();
  await pass(writerGraceMs + 2_000);
  assert.deepEqual([streams.peek(open.id)?.close, streams.residents.counts.opened], ["abandoned", 1]);
});

test("a stream that was listed as one of the newest keeps its name after its deletion", async () => {
  const { streams } = await start();
  const { id } = await streams.getForAppend("a");
  const [listed] = streams.newestNames(Number.POSITIVE_INFINITY);
  await streams.delete("a");
  assert.deepEqual([listed?.id, listed?.name], [id, "a"]);
});
