/**
 * `tailrace repair DIR` reports the loss. With --accept-loss it leaves a folder on which a node starts, and whose
 * streams accept appends after their intact prefix. Nothing is deleted, and a killed repair can be run again.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import type { Disk, DiskFile } from "../../src/host/disk.ts";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import type { JournaledLog } from "../../src/log/group-log.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { DataFolderError } from "../../src/model/disk-errors.ts";
import { TailraceError } from "../../src/model/errors.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { isOnlyVoter } from "../../src/wire/own-log.ts";
import { once, python, readByPage } from "../format/both-readers.ts";
import { type CliResult, runCli } from "../support/cli.ts";
import { openFolder } from "../support/data-folder.ts";
import { isLong, longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { type Corruption, corruptions } from "./corruptions.ts";
import {
  batchesIn,
  copied,
  fingerprint,
  flip,
  framesIn,
  headerBytes,
  largeRecords,
  nowhere,
  oneOfThree,
  segmentsOf,
  smallRecords,
  stoppedFolder,
  swap,
  valueBytes,
} from "./folders.ts";

const timeout = 120_000;
const cleanly = once(() => stoppedFolder("SIGTERM"));
const killed = once(() => stoppedFolder("SIGKILL"));

function repair(data: string, ...flags: string[]): Promise<CliResult> {
  return runCli(nowhere, ["repair", data, ...flags]);
}

async function assertWhole(data: string): Promise<void> {
  const { code, stdout } = await runCli(nowhere, ["verify", data]);
  assert.match(stdout.toString(), /^intact: /m);
  assert.equal(code, 0);
}

/** Runs a node on a folder while `work` runs. */
async function serving<T>(
  data: string,
  work: (client: Connection["client"]) => Promise<T>,
  end: "SIGTERM" | "SIGKILL" = "SIGTERM",
): Promise<T> {
  const node = await startNode({ data });
  const { client, close } = connectTo(node.url);
  try {
    return await work(client);
  } finally {
    close();
    await node.end(end);
  }
}

/** The first byte of each record's value, from the log start on. */
async function valuesOf(client: Connection["client"], stream: string): Promise<number[]> {
  const values: number[] = [];
  for (let next = 0n; ;) {
    const answer = await client.log.read({ stream, start: { at: { case: "offset", value: next } } });
    values.push(...answer.batches.flatMap(({ records }) => records.map(({ value }) => value[0] ?? -1)));
    next = answer.nextOffset;
    if (next === answer.highWatermark) return values;
  }
}

/** Checks that "large" has its first records, that "small" has all, and that both accept appends. */
async function assertServed(data: string, largeKept: number, smallKept = smallRecords): Promise<void> {
  await serving(data, async (client) => {
    for (const [stream, kept] of [
      ["large", largeKept],
      ["small", smallKept],
    ] as const) {
      const first = stream === "large" ? (record: number) => record : () => "s".charCodeAt(0);
      const expected = Array.from({ length: kept }, (_, record) => first(record));
      assert.deepEqual(await valuesOf(client, stream), expected, stream);
      const { startOffset } = await client.log.append({ stream, records: [{ value: Uint8Array.of(200) }] });
      assert.equal(startOffset, BigInt(kept));
      const value = new Uint8Array(valueBytes).fill(201);
      await client.log.append({ stream, records: [{ value }] });
      assert.deepEqual(await valuesOf(client, stream), [...expected, 200, 201]);
    }
  });
  await assertWhole(data);
}

/** How many of the ten large records are kept, given the first lost one. */
function keptOf({ lost }: { lost?: { firstOffset: number } }): number {
  return lost?.firstOffset ?? largeRecords;
}

const ofSegments = corruptions.filter(({ name }) => !/journal|id file/.test(name));

describe("a corrupt stream is kept up to the corruption", () => {
  for (const { name, corrupt } of ofSegments.filter((_, at) => isLong || at % 5 === 0)) {
    test(name, { timeout }, async () => {
      const folder = await cleanly();
      const data = copied(folder.data);
      const expected = corrupt(data, folder.large, folder.small);
      const kept = keptOf(expected);
      const before = fingerprint(data);

      const shown = await repair(data);
      assert.equal(shown.code, 1);
      assert.match(shown.stdout.toString(), /A repair would do this:[\s\S]*stream "large"[\s\S]*Nothing was changed/);
      if (expected.lost) {
        assert.match(shown.stdout.toString(), new RegExp(`lost: .*offsets? ${kept}( to ${largeRecords - 1})? \\(`));
      }
      assert.deepEqual(fingerprint(data), before);

      const done = await repair(data, "--accept-loss");
      assert.equal(done.stderr, "");
      assert.equal(done.code, 0);
      assert.match(done.stdout.toString(), /^repaired: the folder is intact/m);
      const again = await repair(data, "--accept-loss");
      assert.deepEqual([again.code, /nothing to repair/.test(again.stdout.toString())], [0, true]);
      await assertServed(data, kept);
    });
  }

  longTest("its first batch: nothing is kept, and the stream starts again empty", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    const [first = ""] = segmentsOf(data, folder.large);
    flip(data, first, 30);
    assert.match((await repair(data)).stdout.toString(), /nothing is kept[\s\S]*will be empty when the node starts/);
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    await assertServed(data, 0);
  });

  test("dropped data is quarantined byte for byte", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    const [, second = "", third = ""] = segmentsOf(data, folder.large);
    const { position = 0 } = batchesIn(data, second)[2] ?? {};
    flip(data, second, position + headerBytes + 5);
    const [bytesOfSecond, bytesOfThird] = [second, third].map((file) => fs.readFileSync(path.join(data, file)));
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    const quarantine = path.join(data, "aside/1");
    assert.deepEqual(
      fs.readFileSync(path.join(quarantine, `${second}.from-${position}`)),
      bytesOfSecond?.subarray(position),
    );
    assert.deepEqual(fs.readFileSync(path.join(quarantine, third)), bytesOfThird);
    assert.deepEqual(fs.readFileSync(path.join(data, second)), bytesOfSecond?.subarray(0, position));
    const report = JSON.parse(fs.readFileSync(path.join(quarantine, "report.json"), "utf8"));
    assert.deepEqual([report.whole, report.findings[0].file], [false, second]);
  });

  test("batches that only the journal has are quarantined, too", { timeout }, async () => {
    const folder = await killed();
    const data = copied(folder.data);
    await serving(data, async (client) => {
      await client.log.append({ stream: "large", records: [{ value: Buffer.from("only in the journal") }] });
    });
    const [first = ""] = segmentsOf(data, folder.large);
    flip(data, first, (batchesIn(data, first)[2]?.position ?? 0) + 20);
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    const quarantine = path.join(data, "aside/1", path.dirname(first), "from-journal");
    assert.ok(fs.readFileSync(quarantine).includes("only in the journal"));
    await assertServed(data, 0);
  });
});

describe("a corrupt id file", () => {
  test("is corrected if one byte is wrong", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    const id = fs.readFileSync(path.join(data, "id"));
    flip(data, "id", 50);
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    assert.deepEqual(fs.readFileSync(path.join(data, "id")), id);
    await assertServed(data, largeRecords);
  });

  test("is rejected with a clear error otherwise", { timeout }, async () => {
    const data = copied((await cleanly()).data);
    fs.writeFileSync(path.join(data, "id"), new Uint8Array(128));
    const before = fingerprint(data);
    for (const flags of [[], ["--accept-loss"]]) {
      const { code, stderr } = await repair(data, ...flags);
      assert.equal(code, 1);
      assert.match(stderr, /id is corrupt and can't be repaired.*Restore this file from a copy/);
    }
    assert.deepEqual(fingerprint(data), before);
  });
});

/** Position of the frame that first holds this text. */
function frameWith(data: string, file: string, text: string): { position: number; length: number } {
  const bytes = fs.readFileSync(path.join(data, file));
  const found = framesIn(data, file).find(({ position, length }) => {
    return bytes.subarray(position, position + length).includes(text);
  });
  assert.ok(found);
  return found;
}

describe("a corrupt journal", () => {
  test("is rebuilt from the intact data, and loses only a corrupt frame and its dependents", {
    timeout,
  }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    flip(data, "journal/0", frameWith(data, "journal/0", "small 3").position + 100);
    const shown = (await repair(data)).stdout.toString();
    assert.match(shown, /journal: rebuilt/);
    assert.match(shown, /stream "small" .*: batches 0 to 4 are kept \(offsets below 3\); lost: .*offset.* 3 to 4/);
    assert.doesNotMatch(shown, /stream "large"/);
    const { code, stdout } = await repair(data, "--accept-loss");
    assert.equal(code, 0);
    assert.match(stdout.toString(), /Access tokens are not kept.*this node is now the only voter of 2 streams/s);
    assert.ok(fs.existsSync(path.join(data, "aside/1/journal/0")));
    await assertWhole(data);
    await assertServed(data, largeRecords, 3);
  });

  test("conforms to docs/internals/format.md after the repair", { ...python, timeout }, async () => {
    const data = copied((await killed()).data);
    flip(data, "journal/0", frameWith(data, "journal/0", "small 3").position + 100);
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    const { status, errors } = readByPage(data);
    assert.deepEqual([status, errors], [0, []]);
  });

  longTest(
    "that lost the creation of a stream leaves it empty, and the node creates it again",
    { timeout },
    async () => {
      const folder = await cleanly();
      const data = copied(folder.data);
      const made = framesIn(data, "journal/0").find(({ position }) => hasRecord(data, position, 2, folder.small));
      assert.ok(made);
      flip(data, "journal/0", made.position + 70);
      assert.match(
        (await repair(data)).stdout.toString(),
        /stream "small" \(id \d+\): will be empty when the node starts/,
      );
      assert.equal((await repair(data, "--accept-loss")).code, 0);
      await assertServed(data, largeRecords, 0);
    },
  );
});

/** Whether the frame at a position has a record of kind `made` (2) or `gone` (13) for a group. */
function hasRecord(data: string, position: number, kind: number, group: number): boolean {
  const bytes = fs.readFileSync(path.join(data, "journal/0"));
  const end = position + bytes.readUInt32LE(position + 8);
  for (let at = position + 64; at < end; at += bytes.readUInt32LE(at + 4)) {
    if (bytes[at] === kind && Number(bytes.readBigUInt64LE(at + 8)) === group) return true;
  }
  return false;
}

test("a journal that lost the removal of a deleted stream does not bring it back", { timeout }, async () => {
  const data = copied((await cleanly()).data);
  // Kill the node, because a clean stop would write a snapshot with all streams.
  const id = await serving(
    data,
    async (client) => {
      const { stream } = await client.streams.createStream({ name: "gone" });
      await client.log.append({ stream: "gone", records: [{ value: Uint8Array.of(1) }] });
      await client.streams.deleteStream({ name: "gone" });
      await client.streams.createStream({ name: "next" });
      return Number(stream?.id);
    },
    "SIGKILL",
  );
  const end = framesIn(data, "journal/0").find(({ position }) => hasRecord(data, position, 13, id));
  assert.ok(end);
  flip(data, "journal/0", end.position + 70);
  const { code, stdout } = await repair(data, "--accept-loss");
  assert.equal(code, 0);
  assert.match(
    stdout.toString(),
    /stream "gone" .*: the catalogue doesn't list this stream, so its whole log is moved to quarantine/,
  );
  await serving(data, async (client) => {
    const { streams } = await client.streams.listStreams({});
    const names = streams.map(({ name }) => name).filter((name) => name !== "next");
    assert.deepEqual(names, ["large", "small"]);
  });
  await assertServed(data, largeRecords);
});

describe("a catalogue that lost batches is rebuilt from the remaining streams", () => {
  /** Checks that the streams have their records, and that a new stream gets an unused id. */
  async function assertCatalogue(data: string, large: number): Promise<void> {
    await serving(data, async (client) => {
      const { streams } = await client.streams.listStreams({});
      assert.ok(streams.some(({ name, id }) => name === "large" && Number(id) === large));
      const { stream } = await client.streams.createStream({ name: "new" });
      assert.ok(Number(stream?.id) > 1000);
      await client.log.append({ stream: "new", records: [{ value: Uint8Array.of(1) }] });
    });
    await serving(data, async (client) => assert.deepEqual(await valuesOf(client, "new"), [1]));
    await assertWhole(data);
  }

  async function moveToSegments(data: string): Promise<void> {
    const folder = await openFolder(data);
    for (const group of folder.groups()) await (folder.log(group) as JournaledLog).flushAll();
    await folder.close();
  }

  test("if the frame with its first record is corrupt", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    corruptions.find(({ name }) => name === "a frame of the journal")?.corrupt(data, folder.large, folder.small);
    assert.match(
      (await repair(data)).stdout.toString(),
      /catalogue \(_meta\): rebuilt from the remaining streams \(2\)/,
    );
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    await assertServed(data, largeRecords);
    await assertCatalogue(data, folder.large);
  });

  longTest("if it is corrupt in a segment, and the journal is intact", { ...python, timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    await moveToSegments(data);
    const [segment = ""] = segmentsOf(data, 0);
    const { position = 0 } = batchesIn(data, segment)[2] ?? {};
    flip(data, segment, position + 20);
    assert.equal((await repair(data, "--accept-loss")).code, 0);
    assert.ok(fs.existsSync(path.join(data, "aside/1", segment)));
    const { status, errors } = readByPage(data);
    assert.deepEqual([status, errors], [0, []]);
    await assertServed(data, largeRecords);
    await assertCatalogue(data, folder.large);
  });

  longTest("if its first batch is corrupt, and if the whole journal is gone", { timeout }, async () => {
    const folder = await cleanly();
    const first = copied(folder.data);
    await moveToSegments(first);
    const [segment = ""] = segmentsOf(first, 0);
    flip(first, segment, 20);
    assert.equal((await repair(first, "--accept-loss")).code, 0);
    await assertServed(first, largeRecords);
    await assertCatalogue(first, folder.large);

    const second = copied(folder.data);
    fs.rmSync(path.join(second, "journal"), { recursive: true });
    assert.equal((await repair(second, "--accept-loss")).code, 0);
    await serving(second, async (client) => {
      const large = Array.from({ length: largeRecords }, (_, record) => record);
      assert.deepEqual(await valuesOf(client, "large"), large);
    });
    await assertCatalogue(second, folder.large);
  });
});

describe("a copied folder", () => {
  test("gets a new disk id and node id, and keeps all its records", { timeout }, async () => {
    const folder = await killed();
    const data = copied(folder.data);
    const id = fs.readFileSync(path.join(data, "id"));
    const { code, stdout } = await repair(data, "--new-disk-id");
    assert.equal(code, 0);
    assert.match(stdout.toString(), /^cluster: this folder starts a new cluster with a new id, /m);
    assert.match(stdout.toString(), /this node is now the only voter of 2 streams/);
    const other = fs.readFileSync(path.join(data, "id"));
    assert.notDeepEqual(other.subarray(16, 32), id.subarray(16, 32));
    assert.notDeepEqual(other.subarray(32, 64), id.subarray(32, 64));
    await assertWhole(data);
    await assertServed(data, largeRecords);
    await serving(data, async (client) => {
      await client.streams.createStream({ name: "new" });
      await client.log.append({ stream: "new", records: [{ value: Uint8Array.of(1) }] });
    });
    await assertWhole(data);
  });

  test("gets the requested node id, or prints the random one", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    assert.match((await repair(data, "--new-disk-id", "--node-id", "second")).stdout.toString(), /^node id: second$/m);
    const shown = async () => JSON.parse((await runCli(nowhere, ["inspect", data, "--json"])).stdout.toString()).nodeId;
    assert.equal(await shown(), "second");
    const { stdout } = await repair(data, "--new-disk-id");
    assert.equal(await shown(), /^node id: ([0-9a-f]{16})$/m.exec(stdout.toString())?.[1]);
    assert.match((await repair(data, "--node-id", "third")).stderr, /--node-id needs --new-disk-id/);
  });

  test("that is corrupt is not changed without --accept-loss", { timeout }, async () => {
    const folder = await cleanly();
    const data = copied(folder.data);
    const [first = ""] = segmentsOf(data, folder.large);
    flip(data, first, 300);
    const before = fingerprint(data);
    const { code, stderr } = await repair(data, "--new-disk-id");
    assert.equal(code, 1);
    assert.match(stderr, /is corrupt\. Run "tailrace repair .*" to see what a repair would lose/);
    assert.deepEqual(fingerprint(data), before);
    assert.equal((await repair(data, "--new-disk-id", "--accept-loss")).code, 0);
    await assertServed(data, 0);
  });
});

describe("repair", () => {
  test("finds nothing to do in a healthy folder", { timeout }, async () => {
    const { data } = await killed();
    const before = fingerprint(data);
    const { code, stdout } = await repair(data);
    assert.deepEqual([code, stdout.toString()], [0, "no corruption found: there is nothing to repair\n"]);
    assert.deepEqual(fingerprint(data), before);
  });

  test("is rejected while a node runs on the folder", { timeout }, async () => {
    const data = copied((await cleanly()).data);
    await serving(data, async () => {
      for (const flags of [[], ["--accept-loss"], ["--new-disk-id"]]) {
        const { code, stderr } = await repair(data, ...flags);
        assert.equal(code, 1);
        assert.match(stderr, /is in use by a running node/);
      }
    });
  });

  /** The disk of a process that dies at its nth modifying call. */
  function dying(calls: number): { disk: Disk; left: () => number } {
    const real = nodeDisk();
    let left = calls;
    const step = () => {
      left -= 1;
      if (left < 0) throw new Killed();
    };
    const guard = (file: DiskFile): DiskFile => ({
      size: () => file.size(),
      read: (into, at) => file.read(into, at),
      readRecent: (into, at) => file.readRecent(into, at),
      write: async (parts, at) => {
        step();
        await file.write(parts, at);
      },
      sync: async () => {
        step();
        await file.sync();
      },
      truncate: async (size) => {
        step();
        await file.truncate(size);
      },
      close: () => file.close(),
    });
    const disk: Disk = {
      ...real,
      lock: async () => ({ release: async () => {} }),
      async open(name, options) {
        if (options.create) step();
        const file = await real.open(name, options);
        return file && guard(file);
      },
      async makeFolder(name) {
        step();
        await real.makeFolder(name);
      },
      async rename(from, to) {
        step();
        await real.rename(from, to);
      },
      async remove(name) {
        step();
        await real.remove(name);
      },
    };
    return { disk, left: () => left };
  }

  class Killed extends Error {}

  test("of a loss above the flushed position never leaves a shorter log with its vote", { timeout }, async () => {
    const { data: original, large } = await cleanly();
    const live = copied(original);
    await oneOfThree(live);
    const folder = await openFolder(live);
    const log = folder.log(large) ?? assert.fail();
    log.setSegmentLimits({ maxBytes: 1 << 20, maxAgeMicros: Number.POSITIVE_INFINITY });
    const append = () => log.append({ kind: BatchKind.records, payload: new Uint8Array(valueBytes), recordCount: 1 });
    await append();
    // The journal of this copy misses the later flushes, as after a crash.
    const crashed = copied(live);
    for (let count = 0; count < 10; count++) await append();
    await folder.close();
    fs.cpSync(path.join(live, "groups"), path.join(crashed, "groups"), { recursive: true });
    fs.rmSync(path.join(crashed, segmentsOf(crashed, large).at(-2) ?? assert.fail()));
    for (let steps = 0, isKilled = true; isKilled; steps += isLong ? 1 : 3) {
      const data = copied(crashed);
      const { disk, left } = dying(steps);
      await repairOn({ ...systemHost, disk }, data, { acceptLoss: true }, async () => {}).catch(() => {});
      isKilled = left() < 0;
      await repairOn({ ...systemHost, disk: dying(1e9).disk }, data, { acceptLoss: true }, async () => {});
      const repaired = await openFolder(data);
      const generation = repaired.log(large)?.generation ?? 0;
      await repaired.close();
      assert.ok(generation > 0, `killed after ${steps} steps`);
      fs.rmSync(path.dirname(data), { recursive: true });
    }
  });

  const kinds: {
    name: string;
    corrupt: Corruption["corrupt"] | ((data: string) => Promise<void>) | undefined;
    flags: object;
    large: number;
    small: number;
    /** The minimum number of steps. */
    steps?: number;
  }[] = [
    {
      name: "of names",
      corrupt: (data, large) => {
        const [first = "", second = "", last = ""] = segmentsOf(data, large);
        swap(data, first, last);
        swap(data, second, last);
        return { file: first, from: 0 };
      },
      flags: { acceptLoss: true },
      large: largeRecords,
      small: smallRecords,
      steps: 4,
    },
    {
      name: "of a stream",
      corrupt: ofSegments.find(({ name }) => name === "a bit of a batch's header")?.corrupt,
      flags: { acceptLoss: true },
      large: 4,
      small: smallRecords,
    },
    {
      name: "of the journal",
      corrupt: (data: string) => {
        const { position } = frameWith(data, "journal/0", "small 2");
        flip(data, "journal/0", position + 100);
        return { file: "journal/0", from: position };
      },
      flags: { acceptLoss: true },
      large: largeRecords,
      small: 2,
    },
    {
      name: "of the catalogue",
      corrupt: corruptions.find(({ name }) => name === "a frame of the journal")?.corrupt,
      flags: { acceptLoss: true },
      large: largeRecords,
      small: smallRecords,
    },
    { name: "that changes the disk id", corrupt: undefined, flags: { newDiskId: true }, large: largeRecords, small: 5 },
    {
      name: "that leaves its cluster",
      corrupt: (data: string) => oneOfThree(data),
      flags: { alone: true },
      large: largeRecords,
      small: 5,
    },
  ];
  for (const { name, corrupt, flags, large, small, steps: stepsMin = 20 } of isLong ? kinds : kinds.slice(1, 3)) {
    test(`${name}, killed at any of its steps, is run again`, { timeout: 400_000 }, async () => {
      const folder = await killed();
      const corrupted = copied(folder.data);
      await corrupt?.(corrupted, folder.large, folder.small);
      const print = async () => {};
      let steps = 0;
      for (let isKilled = true; isKilled; steps += isLong ? 1 : 7) {
        const data = copied(corrupted);
        const { disk, left } = dying(steps);
        await repairOn({ ...systemHost, disk }, data, flags, print).catch(() => {});
        isKilled = left() < 0;
        // A node may be started before the repair is run again, and may accept an append.
        const appended = steps % 2 === 0 ? await appendIfItStarts(data) : 0;
        await repairOn({ ...systemHost, disk: dying(1e9).disk }, data, flags, print);
        await assertWholeHere(data, large + small + appended);
        const reopened = await openFolder(data);
        const streams = await streamsOf(reopened);
        if (large < largeRecords) assert.ok(streams.paused.has(folder.large), `paused after step ${steps}`);
        streams.stop();
        await reopened.close();
        // Only a few iterations start a real node, because each start takes a second.
        if (steps % 16 === 7) await assertServed(data, large, small);
        fs.rmSync(path.dirname(data), { recursive: true });
      }
      console.log(`# ${steps} steps`);
      assert.ok(steps > stepsMin);
    });
  }
});

test("a new disk id doesn't make an emptied replica the only voter, though its first batch names only this disk", {
  timeout,
}, async () => {
  const { data: original, large, small } = await cleanly();
  const data = copied(original);
  await oneOfThree(data);
  fs.rmSync(path.join(data, segmentsOf(data, large)[0] ?? assert.fail()));
  assert.equal((await repair(data, "--accept-loss")).code, 0);
  flip(data, "journal/0", frameWith(data, "journal/0", "small 2").position + 100);
  assert.match(String((await repair(data, "--accept-loss")).stdout), /disk id: replaced.*repaired:/s);
  const folder = await openFolder(data);
  const areOwn = [large, small].map((id) => isOnlyVoter(folder.log(id)?.note ?? assert.fail(), [folder.diskId]));
  await folder.close();
  assert.deepEqual(areOwn, [false, false]);
});

/** Opens the streams in this process if possible, and appends to one. Returns the number of appended records. */
async function appendIfItStarts(data: string): Promise<number> {
  const folder = await openFolder(data).catch((error: unknown) => {
    assert.ok(error instanceof DataFolderError, String(error));
    return undefined;
  });
  if (!folder) return 0;
  try {
    const streams = await streamsOf(folder);
    await streams.get("small").append(payloadOf("between"));
    return 1;
  } catch (error) {
    assert.ok(error instanceof TailraceError, String(error));
    return 0;
  } finally {
    await folder.close();
  }
}

/** Checks in this process that the folder is intact, and that its two streams have this many records in total. */
async function assertWholeHere(data: string, records: number): Promise<void> {
  const { checkFolder } = await import("../../src/offline/check/folder-check.ts");
  const { systemHash } = await import("../../src/host/hash.ts");
  await checkFolder({ path: data, disk: nodeDisk() }, { hash: systemHash }, async ({ findings, logs }) => {
    assert.deepEqual(
      findings.filter(({ kind }) => kind === "damage"),
      [],
    );
    const streams = logs.filter(({ known }) => known.group !== 0);
    assert.equal(
      streams.reduce((sum, log) => sum + log.records, 0),
      records,
    );
  });
}
