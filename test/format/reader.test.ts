/**
 * Checks docs/internals/format.md against the code. reader.py was written from that page alone, and must read the same
 * data as the log, however the node stopped.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { openFolder } from "../support/data-folder.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { folderPlaces, python, readByLog, readByPage } from "./both-readers.ts";
import { agedFolder, batchLinesOf } from "./folder.ts";

const { place, copied } = folderPlaces();

describe("reader.py", () => {
  test("reads what the log reads, after a clean stop and after a kill", { ...python, timeout: 120_000 }, async () => {
    const random = seeded(chooseSeed("reader.py"), 100_000);
    const data = place();
    const { folder } = await agedFolder(data, random);
    const killed = copied(data);
    const batches = await batchLinesOf(folder);
    await folder.close();

    const clean = readByPage(data);
    assert.deepEqual(clean.errors, []);
    assert.deepEqual(clean.batches, batches);
    assert.equal(clean.summary.clean, true);
    assert.ok(clean.summary.tail_batches > 0);
    assert.ok(clean.summary.index_entries > 0);

    const unclean = readByPage(killed);
    assert.deepEqual(unclean.errors, []);
    assert.deepEqual(unclean.batches, batches);
    assert.equal(unclean.summary.clean, false);
    const byLog = await readByLog(killed);
    assert.equal(byLog.report.kind, "recovered");
    assert.deepEqual(byLog.batches, batches);
  });

  test("reads what was acknowledged before a kill, and what the log keeps", {
    ...python,
    timeout: 120_000,
  }, async () => {
    const random = seeded(chooseSeed("reader.py"), 1000);
    const data = place();
    const acknowledged: string[] = [];
    for (let run = 0; run < 3; run++) {
      acknowledged.push(...(await appendUntilKilled(data, random.between(0, 2 ** 31), random.between(100, 800))));
      const read = readByPage(data);
      assert.deepEqual(read.errors, []);
      const there = new Set(read.batches.map(({ group, index, digest }) => `${group} ${index} ${digest}`));
      assert.deepEqual(
        acknowledged.filter((receipt) => !there.has(receipt)),
        [],
      );
      const copy = copied(data);
      assert.deepEqual((await readByLog(copy)).batches, read.batches);
      fs.rmSync(copy, { recursive: true });
    }
  });

  test("finds the streams and their creation records in _meta", { ...python, timeout: 120_000 }, async () => {
    const data = place();
    const folder = await openFolder(data);
    const streams = await streamsOf(folder);
    for (const name of ["a", "b/c"]) await streams.create(name, { segmentMaxBytes: 1 << 20 });
    await streams.delete("a");
    await (await streams.getForAppend("a")).append(payloadOf("hello"));
    const batches = await batchLinesOf(folder);
    await folder.close();
    const read = readByPage(data);
    assert.deepEqual(read.errors, []);
    assert.deepEqual(read.batches, batches);
    assert.equal(read.summary.creations, 2);
  });

  for (const form of ["compact", "paged"])
    test(`finds the streams in a ${form} checkpoint of _meta`, { ...python, timeout: 120_000 }, async () => {
      const data = place();
      const folder = await openFolder(data);
      const streams = await streamsOf(folder);
      await streams.create("old", {});
      await streams.meta.append({ kind: "featureUsed", feature: "many_streams" });
      if (form === "paged") await streams.meta.append({ kind: "featureUsed", feature: "packed_streams" });
      for (const name of ["gone", "x".repeat(255)]) await streams.create(name, { replicationFactor: 1 });
      await streams.create("idle", { idleTtlS: 3_600 });
      await streams.create("last", {});
      await streams.delete("gone");
      // Fill a segment of `_meta`.
      for (let version = 1; version <= 20; version++)
        await streams.meta.append({ kind: "policySet", policy: { version, text: " ".repeat(250_000) } });
      await until(() => streams.catalogue.paging.latest.due === undefined);
      streams.stop();
      await folder.close();
      const read = readByPage(data);
      assert.deepEqual([read.errors, read.summary.compact_entries], [[], 4]);
    });

  test("finds producers and fences in headers and in checkpoints", { ...python, timeout: 120_000 }, async () => {
    const data = place();
    const folder = await openFolder(data);
    const streams = await streamsOf(folder);
    const { stream } = await streams.create("a", { segmentMaxBytes: 1 << 20 });
    const token = new Uint8Array([0, 1, 2]);
    await stream.fence(token);
    for (let sequence = 0; sequence < 12; sequence++) {
      for (const one of [1, 2]) {
        const producer = { id: new Uint8Array(16).fill(one), epoch: Math.floor(sequence / 8), sequence: sequence % 8 };
        await stream.append(payloadOf("x".repeat(150_000)), { producer, fence: token });
      }
    }
    await stream.fence(new Uint8Array(0));
    const batches = await batchLinesOf(folder);
    await folder.close();
    const read = readByPage(data);
    assert.deepEqual(read.errors, []);
    assert.deepEqual(read.batches, batches);
    assert.equal(read.batches.filter(({ producer }) => producer !== null).length, 24);
    assert.equal(read.summary.fences, 2);
    assert.equal(read.summary.producers, 6, "three checkpoints list both producers");
  });
});

/** Starts a process that appends, kills it after `count` acknowledgements, and returns all batches that it printed. */
function appendUntilKilled(data: string, seed: number, count: number): Promise<string[]> {
  const [command, ...args] = runtimeCommand("./appender", import.meta.url);
  const child = spawn(command, [...args, data, String(seed)], { stdio: ["ignore", "pipe", "inherit"] });
  let output = "";
  child.stdout.on("data", (chunk: Buffer) => {
    output += chunk.toString();
    if (output.split("\n").length > count) child.kill("SIGKILL");
  });
  return new Promise((resolve, reject) => {
    child.once("error", reject);
    child.once("close", (status, signal) => {
      if (signal !== "SIGKILL") reject(new Error(`the appender ended by itself: ${status ?? signal}`));
      // An incomplete last line is ignored.
      else resolve(output.split("\n").slice(0, -1));
    });
  });
}
