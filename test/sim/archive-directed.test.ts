/** The rules of docs/internals/archive.md, each in a directed run of three simulated nodes. */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { removeHold, writeHold } from "../../src/archive/holds.ts";
import { Ownership } from "../../src/archive/live/ownership.ts";
import { writeNote } from "../../src/archive/notes.ts";
import { objectKeyOf, rangeOfKey } from "../../src/archive/objects.ts";
import { ownerKey, writeOwner } from "../../src/archive/owner.ts";
import { streamOfNote } from "../../src/archive/stranded.ts";
import { sweepKey, wholeStream } from "../../src/archive/sweep-note.ts";
import { endOf, keptStartOf, objectsOf } from "../../src/model/archive-list.ts";
import type { TailraceError } from "../../src/model/errors.ts";
import type { StreamSettings } from "../../src/model/stream-settings.ts";
import { ArchiveCluster, smallArchive } from "../../src/sim/catalogue/archive-cluster.ts";
import type { ArchiveLedger } from "../../src/sim/catalogue/archive-ledger.ts";
import { founder } from "../../src/sim/catalogue/founding.ts";
import type { ArchiveSettings, CatalogueNode } from "../../src/sim/catalogue/node.ts";
import { runWorld, wait } from "../../src/sim/catalogue/world.ts";
import { SimClock } from "../../src/sim/common/timeline.ts";
import type { LocalStream } from "../../src/stream/local-stream.ts";
import { metaGroup } from "../../src/stream/meta-log.ts";
import { decodePage } from "../../src/wire/archive-list.ts";
import { controlKinds } from "../../src/wire/control-kinds.ts";

const { sweepIntervalMs } = smallArchive;
const withoutPages = { ...smallArchive, sizes: { ...smallArchive.sizes, pageEntries: 1_000 } };

class Directed extends ArchiveCluster {
  /** The store as a backup or another cluster uses it. */
  readonly outside = this.store.clientOf(new SimClock(this.world.timeline, () => true));

  async fill(ledger: ArchiveLedger, records: number): Promise<void> {
    for (const end = ledger.end + records; ledger.end < end;) if (!(await this.append(ledger))) await this.wait(100);
  }

  /** A stream whose records are mostly in the archive only. */
  async archived(records = 60, settings: Partial<StreamSettings> = {}): Promise<ArchiveLedger> {
    const ledger = await this.create({ localRetentionBytes: 1, ...settings });
    await this.fill(ledger, records);
    await this.untilEvicted(ledger);
    return ledger;
  }

  async untilEvicted({ id }: ArchiveLedger): Promise<void> {
    const isEvicted = ({ log }: LocalStream) =>
      log.replica?.storage.segmentSizes().length === 1 && log.replica.storage.base.offset > 0;
    await this.until("the stream is evicted", () => this.leaderOf(id) && this.replicasOf(id).every(isEvicted));
    await this.wait(1_100);
  }

  stream({ id }: ArchiveLedger): LocalStream {
    return this.leaderOf(id)?.streams.byId(id) ?? assert.fail("the stream has no leader");
  }

  list(ledger: ArchiveLedger) {
    return this.stream(ledger).log.machine.facts.archive ?? assert.fail("the stream has no list");
  }

  base(ledger: ArchiveLedger) {
    return this.stream(ledger).log.replica?.storage.base ?? assert.fail("the leader has no replica");
  }

  node({ id }: ArchiveLedger, role: "leader" | "follower"): CatalogueNode {
    const found = this.world.nodes.find((node) => node.process && node.leads(id) === (role === "leader"));
    return found ?? assert.fail(`the stream has no ${role}`);
  }

  async listedKeys(ledger: ArchiveLedger): Promise<string[]> {
    const bytesOf = (key: string) => this.store.objects.get(key)?.bytes ?? assert.fail(`${key} is missing`);
    const keys = [];
    const readPage = async (page: Parameters<typeof objectKeyOf>[1]) =>
      decodePage(bytesOf(objectKeyOf(ledger.id, page)));
    for await (const object of objectsOf(this.list(ledger), 0, readPage)) keys.push(objectKeyOf(ledger.id, object));
    return keys.sort();
  }

  async readEverywhere(ledger: ArchiveLedger): Promise<void> {
    for (const stream of this.replicasOf(ledger.id)) await this.readAll(ledger, stream);
  }

  /** The reason for which a read fails, or "read". */
  outcomeAt(stream: LocalStream, startOffset: number): Promise<string> {
    return stream.read({ startOffset, maxBytes: 1, controlBatches: false }).then(
      () => "read",
      (error: TailraceError) => error.reason,
    );
  }

  /** The key of the piece with the first record. */
  firstKey(ledger: ArchiveLedger): string {
    return objectKeyOf(ledger.id, this.list(ledger).first?.piece ?? assert.fail("the list is empty"));
  }

  /** Stores pieces of another history, and returns their keys. */
  async putForeign({ id }: ArchiveLedger, ranges: readonly string[]): Promise<string[]> {
    const keys = ranges.map((range) => `archive/${id}/${range}-1-${"a".repeat(16)}-${"b".repeat(64)}`);
    for (const key of keys) await this.outside.put(key, new Uint8Array(1));
    return keys;
  }

  requests(method: string): string[] {
    return this.store.requests.flatMap((request) =>
      request.method === method && rangeOfKey(request.key) ? request.key : [],
    );
  }

  problems(ledger: ArchiveLedger): string {
    return (this.leaderOf(ledger.id)?.archive?.problems ?? []).map(({ message }) => message).join("\n");
  }

  isolate({ id }: CatalogueNode): void {
    for (const other of this.world.nodes.filter((node) => node.id !== id)) {
      this.world.network.cut(id, other.id);
      this.world.network.cut(other.id, id);
    }
  }

  wait(ms: number): Promise<void> {
    return wait(this.world, ms);
  }
}

function directed(
  name: string,
  play: (cluster: Directed) => Promise<void>,
  archive: ArchiveSettings = smallArchive,
): void {
  test(name, { timeout: 120_000 }, async () => {
    const { failure } = await runWorld(
      1,
      { nodes: 3, script: [] },
      {
        network: () => ({ lost: 0, doubled: 0, late: 0 }),
        founder: (count, random) => founder(count, [], random.fork()),
        retentionIntervalMs: 500,
        archive,
        async play(world) {
          const cluster = new Directed(world);
          await cluster.start();
          await play(cluster);
        },
      },
    );
    if (failure) throw failure;
  });
}

describe("uploads", () => {
  directed("a stream without a local retention never reaches the store", async (cluster) => {
    const ledger = await cluster.create({});
    await cluster.fill(ledger, 30);
    await cluster.wait(2_000);
    assert.deepEqual([cluster.keysOf(ledger), cluster.base(ledger).index], [[], 0]);
  });

  directed("the failure of an upload is forgotten once its stream is deleted", async (cluster) => {
    const ledger = await cluster.create({});
    await cluster.fill(ledger, 60);
    cluster.store.steer = ({ method, key }) => (method === "PUT" && rangeOfKey(key) ? "fails" : undefined);
    await cluster.set(ledger, { localRetentionBytes: 1 });
    await cluster.until("the upload has failed", () => cluster.problems(ledger) !== "");
    const { archive, streams } = cluster.leaderOf(ledger.id) ?? assert.fail("the stream has no leader");
    await cluster.leaderOf(0)?.streams.delete(cluster.stream(ledger).name);
    await cluster.until("the stream is deleted", () => streams.isDeleted(ledger.id));
    assert.deepEqual(archive?.problems, []);
  });

  directed("the next leader repeats an interrupted upload under the same keys", async (cluster) => {
    const ledger = await cluster.create({});
    await cluster.fill(ledger, 60);
    cluster.store.steer = ({ method }) =>
      method === "PUT" && cluster.keysOf(ledger).length >= 6 ? "hangs" : undefined;
    await cluster.set(ledger, { localRetentionBytes: 1 });
    await cluster.until("a part is uploaded", () => cluster.keysOf(ledger).length >= 6);
    cluster.node(ledger, "leader").crash({ isPowerCut: false });
    cluster.store.steer = () => undefined;
    await cluster.untilEvicted(ledger);
    assert.deepEqual(cluster.keysOf(ledger).sort(), await cluster.listedKeys(ledger));
    await cluster.readEverywhere(ledger);
  });

  directed("a failed upload deletes nothing, and neither do sweeps", async (cluster) => {
    const ledger = await cluster.archived(20);
    const listed = cluster.keysOf(ledger).length;
    cluster.store.steer = ({ method, key }) => (method === "PUT" && rangeOfKey(key) ? "lands" : undefined);
    await cluster.fill(ledger, 20);
    await cluster.wait(10_000 + 3 * sweepIntervalMs);
    assert.ok(cluster.keysOf(ledger).length > listed, "the store has objects that no list names");
    assert.deepEqual(cluster.requests("DELETE"), []);
    cluster.store.steer = () => undefined;
    await cluster.untilEvicted(ledger);
    await cluster.readEverywhere(ledger);
  });

  directed("a list that doesn't continue the current one has no effect", async (cluster) => {
    const ledger = await cluster.archived(20);
    const old = cluster.list(ledger);
    await cluster.fill(ledger, 30);
    await cluster.untilEvicted(ledger);
    const current = cluster.list(ledger);
    await cluster.stream(ledger).changes.recordArchived({ ...old, version: old.version + 1 });
    assert.equal(cluster.list(ledger), current);
  });

  directed("a page that the store forgets is not listed", async (cluster) => {
    cluster.store.steer = ({ method, key }) => (method === "PUT" && key.endsWith(".page") ? "forgets" : undefined);
    const ledger = await cluster.create({ localRetentionBytes: 1 });
    await cluster.fill(ledger, 30);
    await cluster.until("the leader reports it", () => /but doesn't return it/.test(cluster.problems(ledger)), 5_000);
    assert.ok(cluster.list(ledger).entries.every(({ level }) => level === 0));
    cluster.store.steer = () => undefined;
    await cluster.untilEvicted(ledger);
    await cluster.readEverywhere(ledger);
    assert.equal(cluster.problems(ledger), "");
  });

  directed("an idle stream stays idle, although its lists are batches too", async (cluster) => {
    const ledger = await cluster.create({ localRetentionAgeS: 1 });
    await cluster.fill(ledger, 30);
    // Each batch fills a segment.
    await cluster.set(ledger, { segmentMaxBytes: 1 });
    await cluster.wait(5_000);
    const activity = () => [cluster.stream(ledger).log.replica?.commit.index, cluster.requests("PUT").length];
    const before = activity();
    await cluster.wait(10_000);
    assert.deepEqual(activity(), before);
  });

  directed("an active segment is not sealed for its control batches", async (cluster) => {
    const ledger = await cluster.archived(20, { localRetentionAgeS: 1 });
    await cluster.fill(ledger, 5);
    await cluster.trim(ledger, ledger.end);
    for (let count = 0; count < 8; count++) await cluster.stream(ledger).fence(new Uint8Array(0));
    const segments = () => cluster.stream(ledger).log.replica?.storage.segmentSizes().at(-1)?.firstIndex;
    const before = segments();
    await cluster.wait(3_000);
    assert.deepEqual([segments(), cluster.problems(ledger)], [before, ""]);
  });

  directed("a closed stream is archived to its end, unless it is small", async (cluster) => {
    const [large, small] = [
      await cluster.create({ localRetentionBytes: 1 }),
      await cluster.create({ localRetentionBytes: 1 }),
    ];
    await Promise.all([cluster.fill(large, 6), cluster.fill(small, 1)]);
    for (const ledger of [large, small]) await cluster.stream(ledger).append(new Uint8Array(0), { close: "stopped" });
    await cluster.untilEvicted(large);
    cluster.store.requests.length = 0;
    const { archive, closeReason, firstAppendTimeMicros, lastAppendTimeMicros } = await cluster
      .stream(large)
      .describe();
    assert.deepEqual(
      [archive?.localStart, archive?.endOffset, closeReason, cluster.keysOf(small)],
      [6, 6, "stopped", []],
    );
    assert.deepEqual(
      [firstAppendTimeMicros, lastAppendTimeMicros],
      [0, 5].map((offset) => large.records.get(offset)?.appendTimeMicros),
    );
    assert.deepEqual(cluster.requests("GET"), [], "a description calls no store");
    await cluster.readEverywhere(large);
  });

  directed("a store that hangs delays no append, fence, trim or local read, and shows as lag", async (cluster) => {
    const ledger = await cluster.archived();
    cluster.store.steer = () => "hangs";
    await cluster.fill(ledger, 30);
    await cluster.wait(2_000);
    const [stream, sinceMs] = [cluster.stream(ledger), cluster.world.timeline.nowMs];
    await stream.fence(new Uint8Array(0));
    await cluster.trim(ledger, 3);
    await cluster.fill(ledger, 1);
    await stream.describe();
    assert.equal(await cluster.outcomeAt(stream, cluster.base(ledger).offset), "read");
    assert.ok(cluster.world.timeline.nowMs - sinceMs < 200);
    assert.equal(await cluster.outcomeAt(stream, 10), "not_ready");
    await cluster.wait(30_000);
    const backlog = () => cluster.leaderOf(ledger.id)?.archive?.backlog;
    assert.ok((backlog()?.lagMs ?? 0) > 38_000 && (backlog()?.bytes ?? 0) > 3_000);
    assert.match(cluster.problems(ledger), /Cannot archive stream "s0"/);
    cluster.store.steer = () => undefined;
    await cluster.until("the lag is gone", () => backlog()?.streams === 0, 70_000);
    await cluster.readEverywhere(ledger);
  });
});

describe("evictions", () => {
  directed("nothing beyond the committed list is evicted", async (cluster) => {
    const ledger = await cluster.archived(20);
    cluster.store.steer = () => "fails";
    await cluster.fill(ledger, 30);
    const [stream, before] = [cluster.stream(ledger), cluster.base(ledger).index];
    await stream.changes.evict(stream.log.replica?.storage.segmentSizes().at(-1)?.firstIndex ?? 0);
    assert.equal(cluster.base(ledger).index, before);
  });

  directed("a piece that the store has lost is uploaded again before its eviction", async (cluster) => {
    const ledger = await cluster.create({ localRetentionBytes: 1e6 });
    await cluster.fill(ledger, 30);
    await cluster.wait(2_000);
    assert.equal(cluster.base(ledger).index, 0);
    assert.ok(cluster.store.objects.delete(cluster.firstKey(ledger)));
    await cluster.set(ledger, { localRetentionBytes: 1 });
    await cluster.untilEvicted(ledger);
    await cluster.readEverywhere(ledger);
  });

  directed(
    "corrupt pieces and pages are uploaded again before their eviction, which waits for that",
    async (cluster) => {
      const ledger = await cluster.create({ localRetentionBytes: 1e6 });
      await cluster.fill(ledger, 40);
      await cluster.wait(2_000);
      for (const [key, { bytes }] of cluster.store.objects) if (rangeOfKey(key)) bytes[200] = (bytes[200] ?? 0) ^ 1;
      cluster.store.steer = ({ method, key }) => (method === "PUT" && rangeOfKey(key) ? "forgets" : undefined);
      await cluster.set(ledger, { localRetentionBytes: 1 });
      await cluster.until("the leader reports it", () => /but doesn't return it/.test(cluster.problems(ledger)), 5_000);
      assert.equal(cluster.base(ledger).index, 0);
      cluster.store.steer = () => undefined;
      await cluster.untilEvicted(ledger);
      await cluster.readEverywhere(ledger);
    },
  );

  directed("records with a time far in the future leave the disks too", async (cluster) => {
    const ledger = await cluster.create({ localRetentionAgeS: 60 });
    for (const errorMs of [86_400_000, 0]) {
      for (const node of cluster.world.nodes) node.setClockError(errorMs);
      await cluster.wait(10_000);
      await cluster.fill(ledger, 1);
    }
    await cluster.fill(ledger, 30);
    await cluster.until("records are evicted", () => cluster.base(ledger).offset > 20);
  });

  directed("a read that an eviction overtakes skips nothing", async (cluster) => {
    const ledger = await cluster.create({ localRetentionBytes: 1e6 });
    await cluster.fill(ledger, 30);
    await cluster.wait(2_000);
    const stream = cluster.stream(ledger);
    const replica = stream.log.replica ?? assert.fail();
    const read = replica.read.bind(replica);
    replica.read = async (request) => {
      replica.read = read;
      await stream.changes.evict(endOf(cluster.list(ledger)).index);
      return await read(request);
    };
    const { batches } = await stream.read({ startOffset: 1, maxBytes: 1, controlBatches: false });
    assert.deepEqual([batches[0]?.batch.baseOffset, replica.storage.base.offset > 1], [1, true]);
  });

  directed(
    "a replica that restarts from the base copies only the local part, and never reports the base as the log start",
    async (cluster) => {
      const ledger = await cluster.create({});
      await cluster.fill(ledger, 1);
      const follower = cluster.node(ledger, "follower");
      follower.crash({ isPowerCut: false });
      await cluster.fill(ledger, 60);
      await cluster.set(ledger, { localRetentionBytes: 1 });
      await cluster.untilEvicted(ledger);
      follower.start();
      const streamThere = () => follower.process?.streams.byId(ledger.id);
      while (!streamThere()?.log.replica?.storage.base.offset) await cluster.wait(0.05);
      cluster.isolate(follower);
      const stream = streamThere() ?? assert.fail();
      await stream.ready();
      assert.equal(stream.log.machine.facts.archive, undefined, "its checkpoint is older than the list");
      assert.deepEqual([stream.logStart, await cluster.outcomeAt(stream, 0)], [0, "not_ready"]);
      await assert.rejects(stream.resolve({ at: "time", micros: 1 }), { reason: "not_ready" });
      cluster.world.network.healAll();
      await cluster.until(
        "it has caught up",
        () => stream.log.machine.facts.archive?.version === cluster.list(ledger).version,
      );
      assert.equal(stream.log.replica?.storage.storedBytes, cluster.stream(ledger).log.replica?.storage.storedBytes);
      await cluster.readAll(ledger, stream);
    },
  );

  directed("a gap between the list and the base stops the archive until a trim", async (cluster) => {
    const ledger = await cluster.archived(30);
    cluster.store.steer = () => "fails";
    await cluster.fill(ledger, 30);
    const [stream, keys, { offset: lost }] = [cluster.stream(ledger), cluster.keysOf(ledger), cluster.base(ledger)];
    const baseIndex = stream.log.replica?.storage.segmentSizes().at(-1)?.firstIndex ?? 0;
    await stream.change(controlKinds.trim, { logStart: 0, baseIndex });
    await stream.log.replica?.truncatePrefix(baseIndex);
    cluster.store.steer = () => undefined;
    await cluster.fill(ledger, 30);
    await cluster.wait(3 * sweepIntervalMs);
    assert.deepEqual(cluster.keysOf(ledger), keys);
    assert.deepEqual([await cluster.outcomeAt(stream, 0), await cluster.outcomeAt(stream, lost)], ["read", "damaged"]);
    assert.match(cluster.problems(ledger), /neither on the disk nor in the list/);

    await cluster.trim(ledger, cluster.base(ledger).offset);
    await cluster.untilEvicted(ledger);
    await cluster.readEverywhere(ledger);
    assert.equal(cluster.problems(ledger), "");
  });

  directed("a list that ends before the base gets its pieces back, once all of them are intact", async (cluster) => {
    const ledger = await cluster.archived(20);
    const older = cluster.list(ledger);
    await cluster.fill(ledger, 40);
    await cluster.untilEvicted(ledger);
    const [stream, whole, keys] = [cluster.stream(ledger), cluster.list(ledger), await cluster.listedKeys(ledger)];
    const isInGap = (key: string) => (rangeOfKey(key)?.startIndex ?? 0) > endOf(older).index;
    const key = keys.find((each) => isInGap(each) && !each.endsWith(".page")) ?? assert.fail();
    const object = cluster.store.objects.get(key) ?? assert.fail();
    const hasNote = () => [...cluster.store.objects.keys()].some((each) => streamOfNote(each) !== undefined);

    cluster.store.objects.set(key, { ...object, bytes: object.bytes.map((byte, at) => (at === 130 ? ~byte : byte)) });
    await stream.changes.recordArchived({ ...older, version: whole.version + 1 });
    cluster.store.requests.length = 0;
    await cluster.until("a survey has noted the pieces", hasNote);
    await cluster.wait(2_000);
    assert.ok(cluster.problems(ledger).includes(`${key} is corrupt`), cluster.problems(ledger));
    assert.equal(await cluster.outcomeAt(stream, endOf(older).offset), "damaged");
    assert.equal(cluster.requests("GET").filter((each) => each === key).length, 1, "it pauses before the next attempt");

    cluster.store.objects.set(key, object);
    await cluster.until("the notes are gone", () => !hasNote(), 70_000);
    assert.deepEqual(await cluster.listedKeys(ledger), keys);
    await cluster.readEverywhere(ledger);
    await cluster.trim(ledger, ledger.end);
    await cluster.until("the pieces are deleted", () => !keys.some((each) => cluster.store.objects.has(each)));
    assert.equal(cluster.problems(ledger), "");
  });
});

describe("reads", () => {
  directed("the list stays short, and a cold read takes one page of each level and a piece", async (cluster) => {
    const ledger = await cluster.archived(200);
    const { entries } = cluster.list(ledger);
    const levels = entries[0]?.level ?? 0;
    assert.ok(levels >= 3 && entries.length <= 2 * (levels + 1), `${entries.length} entries, ${levels} levels`);
    const followers = cluster.replicasOf(ledger.id).filter((stream) => stream !== cluster.stream(ledger));
    const [byOffset, byTime] = followers as [LocalStream, LocalStream];
    cluster.store.requests.length = 0;
    assert.equal(await cluster.outcomeAt(byOffset, 50), "read");
    assert.equal(await byTime.resolve({ at: "time", micros: ledger.records.get(50)?.appendTimeMicros ?? 0 }), 50);
    assert.equal(cluster.requests("GET").length, 2 * (levels + 1));
  });

  directed("readers of one piece share a download, and only the sweep lists the store", async (cluster) => {
    const ledger = await cluster.archived();
    const stream = cluster.node(ledger, "follower").process?.streams.byId(ledger.id) ?? assert.fail();
    cluster.store.requests.length = 0;
    await cluster.wait(sweepIntervalMs + 1_000);
    for (let round = 0; round < 2; round++)
      await Promise.all(Array.from({ length: 20 }, () => cluster.outcomeAt(stream, 0)));
    const key = cluster.firstKey(ledger);
    assert.deepEqual(
      cluster.requests("GET").filter((each) => each === key),
      [key],
    );
    const listed = cluster.store.requests.flatMap(({ method, key }) => (method === "LIST" ? key : []));
    assert.deepEqual([...new Set(listed)].sort(), ["archive/", "archive/holds/"]);
    assert.ok(cluster.running.every(({ archive }) => (archive?.cachedBytes ?? 0) <= smallArchive.cacheBytes));
  });

  directed(
    "a sequential reader gets pieces ahead",
    async (cluster) => {
      const ledger = await cluster.archived();
      const stream = cluster.node(ledger, "follower").process?.streams.byId(ledger.id) ?? assert.fail();
      cluster.store.requests.length = 0;
      const pieces = () => cluster.requests("GET").filter((key) => !key.endsWith(".page")).length;
      const { nextOffset } = await stream.read({ startOffset: 0, maxBytes: 1e6, controlBatches: false });
      await cluster.wait(100);
      const cold = pieces();
      await cluster.outcomeAt(stream, nextOffset);
      await cluster.wait(100);
      assert.deepEqual([cold, pieces()], [1, 8]);
    },
    { ...smallArchive, cacheBytes: 1e6 },
  );

  directed(
    "several sequential readers download each piece once, with a cache that holds few",
    async (cluster) => {
      const ledger = await cluster.create({});
      await cluster.fill(ledger, 110);
      await cluster.set(ledger, { localRetentionBytes: 1 });
      await cluster.wait(3_000);
      const stream = cluster.node(ledger, "follower").process?.streams.byId(ledger.id) ?? assert.fail();
      cluster.store.requests.length = 0;
      const readPart = async (first: number) => {
        for (let offset = first; offset < first + 25; offset++, await cluster.wait(10))
          await cluster.outcomeAt(stream, offset);
      };
      await Promise.all([0, 35, 70].map(readPart));
      const pieces = cluster.requests("GET").filter((key) => !key.endsWith(".page"));
      assert.ok(
        pieces.length > 20 && pieces.length <= 1.1 * new Set(pieces).size,
        `${pieces.length} downloads of ${new Set(pieces).size} pieces`,
      );
      assert.ok(cluster.running.every(({ archive }) => (archive?.cachedBytes ?? 0) <= smallArchive.cacheBytes));
    },
    withoutPages,
  );

  directed(
    "a missing object is not ready for a minute, then damaged, and readable once it appears",
    async (cluster) => {
      const ledger = await cluster.archived();
      const [stream, key] = [cluster.stream(ledger), cluster.firstKey(ledger)];
      const object = cluster.store.objects.get(key) ?? assert.fail();
      cluster.store.objects.delete(key);
      const sinceMs = cluster.world.timeline.nowMs;
      let outcome = "not_ready";
      while (outcome === "not_ready" && cluster.world.timeline.nowMs < sinceMs + 90_000)
        outcome = await cluster.outcomeAt(stream, 0);
      assert.deepEqual([outcome, Math.round((cluster.world.timeline.nowMs - sinceMs) / 5_000) * 5], ["damaged", 60]);
      assert.match(cluster.problems(ledger), /is missing/);
      cluster.store.objects.set(key, object);
      await cluster.wait(1_000);
      await cluster.readAll(ledger, stream);
    },
  );

  directed("a bad object that a check finds is a problem until it is put back, or trimmed", async (cluster) => {
    const ledger = await cluster.archived();
    const archive = cluster.leaderOf(ledger.id)?.archive ?? assert.fail();
    const key = cluster.firstKey(ledger);
    const object = cluster.store.objects.get(key) ?? assert.fail();
    for (const repair of [() => cluster.store.objects.set(key, object), () => cluster.trim(ledger, 30)]) {
      cluster.store.objects.delete(key);
      await archive.check(ledger.id, cluster.list(ledger), 0);
      await archive.retryFailedReads();
      assert.match(cluster.problems(ledger), /is missing/);
      await repair();
      await archive.retryFailedReads();
      assert.equal(cluster.problems(ledger), "");
    }
    assert.equal(archive.counts.badObjects, 4);
  });

  directed("a flipped byte in a piece or a page is never served, wherever it is", async (cluster) => {
    const ledger = await cluster.archived(30);
    const { archive } = cluster.leaderOf(ledger.id) ?? assert.fail();
    const page = cluster.keysOf(ledger).find((key) => /\/0-\d+-\w+\.page$/.test(key)) ?? assert.fail();
    for (const key of [cluster.firstKey(ledger), page]) {
      const { bytes } = cluster.store.objects.get(key) ?? assert.fail();
      for (let at = 0; at < bytes.length; at++) {
        bytes[at] = (bytes[at] ?? 0) ^ 0x10;
        const checked = await archive?.check(ledger.id, cluster.list(ledger), 0);
        assert.deepEqual(
          checked?.faults.map((fault) => fault.key),
          [key],
          `byte ${at} of ${key}`,
        );
        bytes[at] = (bytes[at] ?? 0) ^ 0x10;
      }
    }
    const { bytes } = cluster.store.objects.get(cluster.firstKey(ledger)) ?? assert.fail();
    bytes[bytes.length - 1] = 0;
    assert.equal(await cluster.outcomeAt(cluster.stream(ledger), 0), "not_ready");
  });
});

describe("retention", () => {
  directed("by size counts a segment once if it is both local and archived", async (cluster) => {
    const retentionBytes = 15_000;
    const ledger = await cluster.create({ localRetentionBytes: 9_000 });
    await cluster.fill(ledger, 150);
    await cluster.wait(2_000);
    await cluster.set(ledger, { retentionBytes });
    ledger.trimmedBelow = ledger.end;
    await cluster.wait(2_000);
    const { archive, logStart } = await cluster.stream(ledger).describe();
    const total = archive?.totalBytes ?? 0;
    assert.ok(logStart > 0 && logStart < cluster.base(ledger).offset);
    // A piece that has only a checkpoint goes with the records before it.
    assert.ok(Math.abs(total - retentionBytes) < 1_500, `${total} bytes are kept`);
    await cluster.readEverywhere(ledger);
  });

  directed(
    "by age keeps archived records although no local segment has any, and then frees the store",
    async (cluster) => {
      const ledger = await cluster.create({ localRetentionAgeS: 1, retentionAgeS: 20 });
      await cluster.fill(ledger, 30);
      await cluster.wait(8_000);
      await cluster.fill(ledger, 8);
      await cluster.untilEvicted(ledger);
      assert.equal(cluster.base(ledger).offset, 38);
      await cluster.until("the first records expire", () => ledger.logStart > 0);
      assert.ok(ledger.logStart <= 30);
      await cluster.until("the store is empty", () => cluster.keysOf(ledger).length === 0);
      assert.equal(cluster.stream(ledger).logStart, 38);
    },
  );

  directed("goes on if the credit for an outage shrinks while a page is on its way", async (cluster) => {
    const ledger = await cluster.create({ localRetentionBytes: 1, retentionAgeS: 1 });
    await cluster.until("the stream has a leader", () => cluster.leaderOf(ledger.id));
    const { retention } = cluster.stream(ledger).log;
    retention.keptUntilMicros = () => Number.POSITIVE_INFINITY;
    await cluster.fill(ledger, 60);
    await cluster.untilEvicted(ledger);
    const { end } = cluster.list(ledger).entries[0] ?? assert.fail("the list has no page");
    // The page is kept when the search chooses it, and has expired when it arrives.
    let keptFromMicros = end.appendTimeMicros;
    retention.keptUntilMicros = (micros) => {
      const isKept = micros >= keptFromMicros;
      if (micros === end.appendTimeMicros) keptFromMicros = micros + 1;
      return isKept ? Number.POSITIVE_INFINITY : 0;
    };
    await cluster.fill(ledger, 1);
    await cluster.until("the page's pieces expire", () => ledger.logStart >= end.offset);
  });

  directed("goes on for archived records after the local retention is cleared", async (cluster) => {
    const ledger = await cluster.archived();
    await cluster.set(ledger, { localRetentionBytes: 0 });
    const puts = cluster.requests("PUT").length;
    await cluster.fill(ledger, 30);
    await cluster.wait(2_000);
    await cluster.readEverywhere(ledger);
    await cluster.trim(ledger, ledger.end - 1);
    await cluster.until("the store is empty", () => cluster.keysOf(ledger).length === 0);
    assert.equal(cluster.requests("PUT").length, puts);
  });
});

describe("the sweep", () => {
  directed("deletes trimmed objects after one or two intervals", async (cluster) => {
    const ledger = await cluster.archived();
    await cluster.trim(ledger, 30);
    await cluster.wait(sweepIntervalMs);
    assert.deepEqual(cluster.requests("DELETE"), []);
    await cluster.wait(sweepIntervalMs + 2_000);
    assert.ok(cluster.requests("DELETE").length > 0);
    assert.deepEqual(cluster.keysOf(ledger).sort(), await cluster.listedKeys(ledger));
    assert.equal(
      (await cluster.stream(ledger).describe()).firstAppendTimeMicros,
      ledger.records.get(30)?.appendTimeMicros,
    );
  });

  directed("applies a noted bound only if it is still true", async (cluster) => {
    const ledger = await cluster.archived();
    const { clusterId } = cluster.running[0]?.archive?.ownership.self ?? assert.fail();
    await writeNote(cluster.outside, sweepKey, { clusterId, atMicros: 0, bounds: [[ledger.id, wholeStream]] });
    await cluster.wait(2 * sweepIntervalMs);
    assert.deepEqual(cluster.requests("DELETE"), []);
  });

  directed("goes on after a wrong clock has dated the last one", async (cluster) => {
    const ledger = await cluster.archived();
    const { clusterId } = cluster.running[0]?.archive?.ownership.self ?? assert.fail();
    await writeNote(cluster.outside, sweepKey, { clusterId, atMicros: 4e15, bounds: [] });
    await cluster.trim(ledger, ledger.end);
    await cluster.until("the store is empty", () => cluster.keysOf(ledger).length === 0);
  });

  directed("ignores the bounds that another cluster has noted", async (cluster) => {
    const ledger = await cluster.archived();
    const sweeps = () =>
      cluster.store.requests.filter(({ method, key }) => method === "PUT" && key === sweepKey).length;
    const nextSweep = (before = sweeps()) => cluster.until("a sweep ends", () => sweeps() > before);
    await nextSweep();
    await cluster.trim(ledger, 30);
    await writeNote(cluster.outside, sweepKey, { clusterId: "00", atMicros: 0, bounds: [[ledger.id, wholeStream]] });
    await nextSweep();
    assert.ok(keptStartOf(cluster.list(ledger)).index > 0);
    assert.deepEqual(cluster.requests("DELETE"), []);
  });

  directed(
    "keeps the pieces of another history through a trim and a deletion, until they are discarded",
    async (cluster) => {
      const ledger = await cluster.archived(30);
      const { index } = endOf(cluster.list(ledger));
      const keys = await cluster.putForeign(ledger, ["1-3", `${index}-${index + 1}`, "900-910"]);
      await cluster.trim(ledger, 15);
      await cluster.wait(2 * sweepIntervalMs);
      ledger.isDeleting = true;
      await cluster.atLeader(metaGroup, ({ streams }) => streams.delete(ledger.name));
      await cluster.wait(3 * sweepIntervalMs);
      assert.deepEqual(
        cluster.keysOf(ledger).filter((key) => !key.endsWith(".page")),
        keys,
      );
      await cluster.leaderOf(metaGroup)?.archive?.survey.discard();
      await cluster.until("only the owner and the sweep's note remain", () => cluster.store.objects.size === 2);
    },
  );

  for (const action of ["trimmed", "deleted"]) {
    const remove = async (cluster: Directed, ledger: ArchiveLedger) => {
      ledger.isDeleting = action === "deleted";
      if (ledger.isDeleting) await cluster.atLeader(metaGroup, ({ streams }) => streams.delete(ledger.name));
      else await cluster.trim(ledger, ledger.end);
    };

    directed(`keeps the pieces of a lost history if their stream is ${action} before any survey`, async (cluster) => {
      const ledger = await cluster.archived(30);
      const own = cluster.keysOf(ledger).filter((key) => !key.endsWith(".page") && !key.includes("/0-"));
      const { index } = endOf(cluster.list(ledger));
      cluster.store.steer = ({ key }) => (key === ownerKey ? "fails" : undefined);
      await cluster.fill(ledger, 30);
      const lost = await cluster.putForeign(ledger, ["0-1", `${index}-${index + 1}`]);
      await remove(cluster, ledger);
      await cluster.wait(2_000);
      // The list moves on before the first survey.
      cluster.store.steer = ({ key }) => (key === sweepKey ? "fails" : undefined);
      await cluster.wait(15_000);
      cluster.store.steer = () => undefined;
      await cluster.until("the log's own pieces are deleted", () => !own.some((key) => cluster.store.objects.has(key)));
      await cluster.wait(2 * sweepIntervalMs);
      assert.deepEqual(
        cluster.keysOf(ledger).filter((key) => lost.includes(key)),
        lost,
      );
    });

    directed(`deletes the pieces of a failed upload once their stream is ${action}`, async (cluster) => {
      const ledger = await cluster.archived(20);
      const listed = cluster.keysOf(ledger).length;
      cluster.store.steer = ({ method, key }) => (method === "PUT" && rangeOfKey(key) ? "lands" : undefined);
      await cluster.fill(ledger, 30);
      await cluster.until("the store has unlisted pieces", () => cluster.keysOf(ledger).length > listed);
      await remove(cluster, ledger);
      await cluster.until("only the owner and the sweep's note remain", () => cluster.store.objects.size === 2);
    });
  }

  directed(
    "deletes nothing while a deletion is under way, and then only the log's own pieces",
    async (cluster) => {
      let ledger = await cluster.archived(30, { replicationFactor: 1 });
      while (cluster.node(ledger, "leader").leads(metaGroup))
        ledger = await cluster.archived(30, { replicationFactor: 1 });
      const holder = cluster.node(ledger, "leader");
      holder.crash({ isPowerCut: false });
      const lost = await cluster.putForeign(ledger, ["900-910"]);
      const { streams, archive } = cluster.leaderOf(metaGroup) ?? assert.fail();
      ledger.isDeleting = true;
      streams.delete(ledger.name).catch(() => {});
      await cluster.wait(3 * sweepIntervalMs);
      assert.deepEqual(
        [streams.catalogue.placement.deleting.has(ledger.id), cluster.requests("DELETE"), archive?.strandedCount],
        [true, [], 0],
      );
      holder.start();
      await cluster.until("only the lost piece remains", () => cluster.keysOf(ledger).join() === lost.join());
      await cluster.wait(2 * sweepIntervalMs);
      assert.deepEqual([cluster.keysOf(ledger), archive?.strandedCount], [lost, 1]);
    },
    withoutPages,
  );

  directed(
    "a new sweeper notes stranded pieces long before the next sweep",
    async (cluster) => {
      await cluster.until("a sweep has ended", () => cluster.store.objects.has(sweepKey));
      await cluster.outside.put(`archive/900/0-5-1-${"a".repeat(16)}-${"b".repeat(64)}`, new Uint8Array(1));
      cluster.world.nodes.find((node) => node.leads(metaGroup))?.crash({ isPowerCut: false });
      await cluster.until("the piece is noted", () => [...cluster.store.objects.keys()].some(streamOfNote), 20_000);
    },
    { ...smallArchive, sweepIntervalMs: 60_000 },
  );

  directed("spares a deleted stream while a backup holds it", async (cluster) => {
    const ledger = await cluster.archived();
    const keys = cluster.keysOf(ledger);
    await writeHold(cluster.outside, "backup", [{ streamId: ledger.id, startIndex: 0, endIndex: 1e6 }]);
    ledger.isDeleting = true;
    await cluster.atLeader(metaGroup, ({ streams }) => streams.delete(ledger.name));
    await cluster.wait(3 * sweepIntervalMs);
    assert.deepEqual(cluster.keysOf(ledger), keys);
    await removeHold(cluster.outside, "backup");
    await cluster.until("the store is empty", () => cluster.keysOf(ledger).length === 0, 2 * sweepIntervalMs);
  });
});

describe("ownership", () => {
  directed("of the clusters that claim one location at once, exactly one succeeds", async (cluster) => {
    const clock = new SimClock(cluster.world.timeline, () => true);
    const claim = (id: number) =>
      new Ownership(cluster.outside, clock, () => ({ clusterId: Uint8Array.of(id), archiveId: undefined })).claim();
    cluster.store.faults = { ...cluster.store.faults, delayMaxMs: 100 };
    for (let round = 0; round < 30; round++) {
      cluster.store.objects.clear();
      cluster.store.objects.set("archive/claims/00", { bytes: new Uint8Array(), modifiedMs: -1e9 });
      const outcomes = await Promise.allSettled([1, 2, 3].map(claim));
      assert.equal(outcomes.filter(({ status }) => status === "fulfilled").length, 1);
    }
  });

  directed("a cluster that doesn't own the archive only reads it, until it adopts it", async (cluster) => {
    const ledger = await cluster.archived();
    const { ownership } = cluster.leaderOf(ledger.id)?.archive ?? assert.fail();
    await writeOwner(cluster.outside, { archiveId: ownership.self.archiveId, clusterId: "0123" });
    const [objects, base] = [new Map(cluster.store.objects), cluster.base(ledger).index];
    await cluster.trim(ledger, 30);
    await cluster.fill(ledger, 30);
    await cluster.wait(3 * sweepIntervalMs);
    assert.deepEqual([cluster.store.objects, cluster.base(ledger).index], [objects, base]);
    assert.match(cluster.problems(ledger), /Cluster 0123 owns the archive/);
    await cluster.readEverywhere(ledger);

    assert.equal((await ownership.adopt({ force: false }))?.clusterId, "0123");
    await cluster.untilEvicted(ledger);
    await cluster.until("the sweep deletes", () => cluster.requests("DELETE").length > 0);
  });

  directed("an empty location gets no upload, and its missing objects are never called damaged", async (cluster) => {
    const ledger = await cluster.archived();
    cluster.store.objects.clear();
    await cluster.fill(ledger, 30);
    for (let count = 0; count < 9; count++)
      assert.equal(await cluster.outcomeAt(cluster.stream(ledger), 0), "not_ready");
    assert.equal(cluster.store.objects.size, 0);
    assert.match(cluster.problems(ledger), /that a shared folder is mounted/);
    const { ownership } = cluster.leaderOf(ledger.id)?.archive ?? assert.fail();
    const checked = cluster.leaderOf(ledger.id)?.archive?.check(ledger.id, cluster.list(ledger), 0);
    await assert.rejects(checked ?? assert.fail(), /that a shared folder is mounted/);
    await assert.rejects(ownership.claim(), new RegExp(`has no object ${ownerKey}`));
    await assert.rejects(ownership.adopt({ force: false }), /--force/);
  });

  directed("the archive of another cluster can't be adopted", async (cluster) => {
    await writeOwner(cluster.outside, { archiveId: "0123", clusterId: "0123" });
    const { ownership } = cluster.running[0]?.archive ?? assert.fail();
    await assert.rejects(ownership.adopt({ force: true }), /has the archive of another cluster \(0123\)/);
  });
});
