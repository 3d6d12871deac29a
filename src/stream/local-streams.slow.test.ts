import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import fc from "../../test/support/properties.ts";
import { assertRejectsWith, assertThrowsWith } from "../../test/support/rejection.ts";
import { idleMachine } from "../../test/support/replica-node.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { policyLimits } from "../access/policy.ts";
import { Catalogue } from "../catalogue/catalogue.ts";
import { decodeMetaChange } from "../catalogue/change.ts";
import { catalogueMaxBytes } from "../catalogue/entries.ts";
import { tokenLimits } from "../catalogue/token-limits.ts";
import { batchHeader, batchMaxBytes } from "../log/format/format.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { DataFolderError, NoSpaceError } from "../model/disk-errors.ts";
import { limitExceeded } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { streamNameMaxBytes } from "../model/stream-name.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { StandaloneReplicas } from "../replica/standalone.ts";
import { emptyState } from "../replica/types.ts";
import { noneChosen, type StoredPolicy, type StoredStream } from "../wire/catalogue.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeCheckpoint } from "../wire/checkpoint.ts";
import { CheckpointSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import type { LocalStreams } from "./local-streams.ts";
import { builtInSettings } from "./settings.ts";

function names(streams: LocalStreams, prefix = ""): string[] {
  return streams.list({ prefix, limit: 1000 }).streams.map(({ name }) => name);
}

const token = `tailrace_4f1d0a83c2b95e67_${"7".repeat(48)}`;

describe("a first start", () => {
  test("creates _meta with the cluster's id in batch 0", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    assert.deepEqual(folder.frames, [["made 0"]]);
    assert.deepEqual(streams.catalogue.facts.clusterId, new Uint8Array(16).fill(9));
    const [first] = folder.log(0)?.batches ?? [];
    assert.ok(first);
    const checkpoint = decodeCheckpoint(first.payload.subarray(checkpointPrefixBytes));
    assert.equal(checkpoint.name, "_meta");
    assert.deepEqual(checkpoint.catalogue, {
      clusterId: streams.catalogue.facts.clusterId,
      streams: [],
      chosen: { added: [], removed: [], lostDisks: [] },
    });
  });

  test("serves other streams if a limit prevents the creation of one log", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.create("a", {});
    const { create } = folder;
    folder.create = (group) => {
      if (group.group === 0) return create.call(folder, group);
      throw limitExceeded(
        "Cannot create another stream",
        { name: "journal_snapshot_max_bytes", value: 1 },
        "Delete some",
      );
    };
    await assertRejectsWith(streams.create("b", {}), { reason: "limit" });
    const after = folder.reopen();
    after.create = folder.create;
    const started = await streamsOf(after);
    assert.deepEqual(names(started), ["a", "b"]);
    assert.equal((await started.get("a").append(payloadOf("x"))).startOffset, 0);
  });

  test("follows the catalogue again after too many open files", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const log = folder.log(0);
    assert.ok(log);
    const read = log.read.bind(log);
    let failures = 1;
    log.read = async (request) => {
      if (failures-- > 0) throw new NoSpaceError("too many open files", "EMFILE");
      return await read(request);
    };
    await streams.create("a", {});
    assert.deepEqual(names(streams), ["a"]);
  });

  test("fails and removes nothing if a folder has groups but no _meta", async () => {
    const folder = new MemoryFolder();
    await (await streamsOf(folder)).create("a", {});
    await folder.remove(0);
    await assert.rejects(streamsOf(folder.reopen()), DataFolderError);
    assert.deepEqual([...folder.groups()], [2]);
  });
});

describe("create()", () => {
  test("returns a stream whose id is the index of its creation in _meta", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const { stream, created } = await streams.create("orders/eu", { segmentMaxBytes: 1 << 20 });
    assert.equal(created, true);
    assert.equal(stream.id, 2);
    assert.deepEqual(
      [0, 1, 2].map((id) => streams.isDeleted(id)),
      [false, true, false],
    );
    assert.deepEqual({ ...stream.settings }, { version: 1, ...builtInSettings, segmentMaxBytes: 1 << 20 });
    const record = folder.log(0)?.batches[2];
    assert.equal((await stream.describe()).createdMicros, record?.appendTimeMicros);
    assert.equal(folder.log(2)?.batches[0]?.appendTimeMicros, record?.appendTimeMicros);
    assert.deepEqual(folder.frames.slice(1), [
      ["vote 0 term 1", "batch 0.1 leaderChange", "batch 0.2 records"],
      ["made 2"],
    ]);
  });

  test("returns the existing stream if the settings are equal, and rejects other settings", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const first = await streams.create("a", { segmentMaxAgeS: 60 });
    const again = await streams.create("a", { segmentMaxAgeS: 60 });
    assert.deepEqual(again, { stream: first.stream, created: false });
    await assertRejectsWith(streams.create("a", {}), { reason: "stream_exists", facts: { stream: "a" } });
  });

  test("writes one record for concurrent creations of one name", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const [first, second, other] = await Promise.allSettled([
      streams.create("a", {}),
      streams.create("a", {}),
      streams.create("a", { segmentMaxAgeS: 60 }),
    ]);
    assert.deepEqual(
      [first, second].map((result) => result.status === "fulfilled" && result.value.created),
      [true, false],
    );
    assert.equal(other.status, "rejected");
    assert.equal(folder.log(0)?.batches.filter(({ kind }) => kind === BatchKind.records).length, 1);
  });

  test("rejects settings that differ from those of a creation in flight, once that has succeeded", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const first = streams.create("a", {});
    await assertRejectsWith(streams.create("a", { retentionAgeS: 5 }), { reason: "stream_exists" });
    assert.equal(streams.get("a").settings.retentionAgeS, 0);
    assert.equal((await first).created, true);
  });

  test("writes two frames for many concurrent creations", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.create("first", {});
    const before = folder.frames.length;
    await Promise.all(Array.from({ length: 100 }, (_, at) => streams.create(`s${at}`, {})));
    assert.equal(folder.frames.length - before, 2);
  });

  test("rejects invalid names and settings, and more streams than streams_max", async () => {
    const streams = await streamsOf(new MemoryFolder(), { limits: { streamsMax: 2 } });
    await assertRejectsWith(streams.create("a//b", {}), { reason: "invalid_field", facts: { field: "name" } });
    await assertRejectsWith(streams.create(token, {}), { reason: "invalid_field", facts: { field: "name" } });
    await assertRejectsWith(streams.create("_meta", {}), { reason: "invalid_field", facts: { field: "name" } });
    await assertRejectsWith(streams.create("_mine", {}), { reason: "invalid_field", facts: { field: "name" } });
    for (const segmentMaxBytes of [(1 << 20) - 1, (1 << 30) + 1, 0, -1, 1.5e6 + 0.5]) {
      const facts = { field: "settings.segment_max_bytes" };
      await assertRejectsWith(streams.create("a", { segmentMaxBytes }), { reason: "invalid_field", facts });
    }
    for (const segmentMaxAgeS of [59, 31_622_401]) {
      const facts = { field: "settings.segment_max_age_s" };
      await assertRejectsWith(streams.create("a", { segmentMaxAgeS }), { reason: "invalid_field", facts });
    }
    await streams.create("a", { segmentMaxBytes: 1 << 20, segmentMaxAgeS: 31_622_400 });
    const creations = await Promise.allSettled([streams.create("b", {}), streams.create("c", {})]);
    assert.deepEqual(
      creations.map(({ status }) => status),
      ["fulfilled", "rejected"],
    );
    await assertRejectsWith(streams.create("c", {}), {
      reason: "limit",
      message: /streams_max is 2/,
      facts: { limit: { name: "streams_max", value: 2 } },
    });
    await assert.rejects(streams.create("c", {}), { todo: /raise the limit on all nodes, up to 2000000 / });
    await streams.delete("a");
    await streams.create("c", {});
  });

  test("is rate-limited per client, including creations by appends, but not for existing streams", async () => {
    const limits = { streamCreationsMaxPerS: 3 };
    const streams = await streamsOf(new MemoryFolder(), { limits, clock: new ManualClock() });
    const requester = { address: "192.0.2.1" };
    await streams.create("a", {}, requester);
    await Promise.all([
      streams.getForAppend("b", undefined, requester),
      streams.getForAppend("b", undefined, requester),
    ]);
    await streams.create("c", {}, requester);
    const rejection = {
      reason: "limit",
      facts: { stream: "d", limit: { name: "stream_creations_max_per_s", value: 3 }, retryAfterMs: 334 },
    } as const;
    await assertRejectsWith(streams.create("d", {}, requester), rejection);
    await assertRejectsWith(streams.getForAppend("d", undefined, requester), rejection);
    assert.deepEqual(names(streams), ["a", "b", "c"]);
    assert.equal((await streams.create("c", {}, requester)).created, false);
    await streams.getForAppend("c", undefined, requester);
    assert.equal((await streams.create("d", {}, { address: "192.0.2.2" })).created, true);
  });

  test("leaves nothing if the disk is too full for the record", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    folder.refuse = 1;
    await assertRejectsWith(streams.create("a", {}), {
      reason: "disk_full",
      facts: { stream: "a", fate: "nothing_written" },
    });
    assert.deepEqual(names(streams), []);
    const { stream } = await streams.create("a", {});
    assert.equal(stream.id, 2);
  });

  test("is completed later if the disk is too full for the group", async () => {
    for (const finish of ["create", "append", "start"]) {
      const folder = new MemoryFolder();
      const streams = await streamsOf(folder);
      await streams.create("first", {});
      const creation = streams.create("a", {});
      while (folder.log(3) === undefined) await new Promise((resolve) => setImmediate(resolve));
      folder.refuse = 1;
      await assertRejectsWith(creation, { reason: "disk_full" });
      await assert.rejects(creation, /"a" was created, but/);
      const stream = streams.get("a");
      assert.deepEqual(await stream.read({ startOffset: 0, maxBytes: 1, controlBatches: true }), {
        batches: [],
        nextOffset: 0,
      });
      assert.equal((await stream.describe()).nextIndex, 0);
      if (finish === "create") assert.equal((await streams.create("a", {})).created, false);
      if (finish === "append") assert.equal((await stream.append(payloadOf("x"))).index, 2);
      const folderAfter = folder.reopen();
      await streamsOf(folderAfter);
      assert.notEqual(folderAfter.log(3), undefined);
    }
  });
});

describe("getForAppend()", () => {
  test("writes the creation, the leader change and the first batch of a new stream in one frame", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const [a, again] = await Promise.all([streams.getForAppend("a"), streams.getForAppend("a")]);
    assert.equal(a, again);
    const { digest, appendTimeMicros, ...receipt } = await a.append(payloadOf("1", "2"));
    assert.deepEqual(receipt, { streamId: 2, startOffset: 0, nextOffset: 2, index: 2 });
    assert.deepEqual(folder.frames.slice(2), [
      ["made 2", "vote 2 term 1", "batch 2.1 leaderChange", "batch 2.2 records"],
    ]);
    const described = await a.describe();
    assert.deepEqual([described.digest, described.lastAppendTimeMicros], [digest, appendTimeMicros]);
    assert.deepEqual({ ...a.settings }, { version: 1, ...builtInSettings });
  });

  test("creates no stream for an id, an invalid name, or if createOnAppend is off", async () => {
    const streams = await streamsOf(new MemoryFolder(), { createOnAppend: false });
    await assertRejectsWith(streams.getForAppend("a"), { reason: "stream_not_found", facts: { stream: "a" } });
    const creating = await streamsOf(new MemoryFolder());
    await assertRejectsWith(creating.getForAppend("a", 5), { reason: "stream_not_found" });
    await assertRejectsWith(creating.getForAppend("a/../b"), { reason: "invalid_field", facts: { field: "stream" } });
    await assertRejectsWith(creating.getForAppend(token), { reason: "invalid_field", facts: { field: "stream" } });
    await assertRejectsWith(creating.getForAppend("_meta"), { reason: "invalid_field", facts: { field: "stream" } });
    await assertRejectsWith(creating.getForAppend("_other"), { reason: "invalid_field", facts: { field: "stream" } });
    assert.deepEqual(names(creating), []);
  });

  test("the next append creates the log if the disk was too full for it", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const stream = await streams.getForAppend("a");
    folder.refuse = 1;
    await assertRejectsWith(stream.append(payloadOf("1")), { reason: "disk_full", facts: { fate: "nothing_written" } });
    const receipt = await (await streams.getForAppend("a")).append(payloadOf("1"));
    assert.deepEqual([receipt.streamId, receipt.startOffset, receipt.index], [2, 0, 2]);
  });
});

describe("delete()", () => {
  test("leaves no log of a stream that is created again at the same moment", async () => {
    for (let moment = 0; moment < 20; moment++) {
      const folder = new MemoryFolder();
      const streams = await streamsOf(folder);
      await streams.getForAppend("a");
      const ask = async () => {
        for (let microtask = 0; microtask < moment; microtask++) await undefined;
        await streams.create("a", {}).catch(() => {});
      };
      let asked: Promise<void> | undefined;
      streams.get("_meta").watch(() => {
        asked ??= ask();
      });
      await streams.delete("a");
      assert.ok(asked !== undefined);
      await asked;
      const known = streams.list({ prefix: "", limit: 10 }).streams.map(({ id }) => id);
      assert.deepEqual([...folder.groups()], [0, ...known], `after ${moment} microtasks`);
    }
  });

  test("ends the stream, calls its watchers, and removes its group", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    const { stream } = await streams.create("a", {});
    await stream.append(payloadOf("x"));
    let woken = 0;
    stream.watch(() => woken++);
    assert.equal(await streams.delete("a"), 2);
    assert.equal(woken, 1);
    assert.equal(stream.deleted, true);
    assert.deepEqual([...folder.groups()], [0]);
    assert.deepEqual(names(streams), []);
    const gone = { reason: "stream_not_found", facts: { stream: "a" } } as const;
    await assertRejectsWith(stream.append(payloadOf("x")), gone);
    await assertRejectsWith(stream.read({ startOffset: 0, maxBytes: 1, controlBatches: false }), gone);
    await assertRejectsWith(stream.resolve({ at: "latest" }), gone);
    await assertRejectsWith(stream.describe(), gone);
    assertThrowsWith(() => streams.get("a"), gone);
    await assertRejectsWith(streams.delete("a"), gone);
  });

  test("allows a new stream of the same name, and requests with the old id are rejected", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const { stream: old } = await streams.create("a", {});
    await old.append(payloadOf("old"));
    await streams.delete("a", old.id);
    const { stream } = await streams.create("a", { segmentMaxAgeS: 60 });
    assert.equal(stream.id, 4);
    assert.equal(stream.highWatermark, 0);
    const replaced = { reason: "stream_replaced", facts: { stream: "a", streamId: 4 } } as const;
    assertThrowsWith(() => streams.get("a", old.id), replaced);
    await assertRejectsWith(streams.getForAppend("a", old.id), replaced);
    await assertRejectsWith(streams.delete("a", old.id), replaced);
    await assertRejectsWith(old.append(payloadOf("x")), replaced);
    assert.equal(streams.get("a", 4), stream);
    assert.equal(await streams.getForAppend("a", 4), stream);
  });

  test("writes one deletion for two concurrent calls", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.create("a", {});
    assert.deepEqual(await Promise.all([streams.delete("a"), streams.delete("a")]), [2, 2]);
    assert.equal(folder.log(0)?.batches.filter(({ kind }) => kind === BatchKind.records).length, 2);
  });

  test("removes a stream that never had a log", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.getForAppend("a");
    await streams.delete("a");
    assert.deepEqual([...folder.groups()], [0]);
  });

  test("works on a disk that is too full for appends, even as the first change after a restart", async () => {
    let folder = new MemoryFolder();
    await (await streamsOf(folder)).create("a", {});
    folder = folder.reopen();
    const streams = await streamsOf(folder);
    folder.isFull = true;
    await assertRejectsWith(streams.create("b", {}), { reason: "disk_full", message: /free_space_reserve/ });
    await assertRejectsWith(streams.get("a").append(payloadOf("x")), { reason: "disk_full" });
    assert.equal(await streams.delete("a"), 2);
    assert.deepEqual([...folder.groups()], [0]);
  });

  test("rejects system streams", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await assertRejectsWith(streams.delete("_meta"), { reason: "invalid_field", facts: { field: "name" } });
  });
});

describe("_meta", () => {
  test("can be found, read and described, but not appended to", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await streams.create("a", {});
    const meta = streams.get("_meta");
    const { batches, nextOffset } = await meta.read({ startOffset: 0, maxBytes: 1e6, controlBatches: true });
    assert.deepEqual(
      batches.map(({ batch }) => batch.kind),
      [BatchKind.checkpoint, BatchKind.leaderChange, BatchKind.records],
    );
    assert.equal(nextOffset, 1);
    const described = await meta.describe();
    assert.deepEqual([described.id, described.createdMicros, described.nextIndex], [0, 5_000_000, 3]);
    await assertRejectsWith(meta.append(payloadOf("x")), { reason: "invalid_field" });
    assert.deepEqual(names(streams), ["a"]);
    assert.deepEqual(names(streams, "_"), ["_meta"]);
    assert.deepEqual(names(streams, "_metal"), []);
  });
});

describe("setPolicy()", () => {
  const first = { version: 1, text: "one" };
  const second = { version: 2, text: "two" };

  test("replaces the policy and calls listeners", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const seen: unknown[] = [];
    streams.onChange(() => seen.push(streams.catalogue.facts.policy));
    assert.equal(streams.catalogue.facts.policy, undefined);
    await streams.meta.append({ kind: "policySet", policy: first });
    await streams.create("a", {});
    await streams.meta.append({ kind: "policySet", policy: second });
    // Listeners are also called when a policy is logged, before it is committed.
    assert.deepEqual([...new Set(seen)], [undefined, first, second]);
  });

  test("rejects any other version than the next one", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await assertRejectsWith(streams.meta.append({ kind: "policySet", policy: second }), { reason: "policy_changed" });
    await streams.meta.append({ kind: "policySet", policy: first });
    await assertRejectsWith(streams.meta.append({ kind: "policySet", policy: { version: 1, text: "other" } }), {
      reason: "policy_changed",
    });
    await assertRejectsWith(streams.meta.append({ kind: "policySet", policy: { version: 3, text: "other" } }), {
      reason: "policy_changed",
    });
    assert.deepEqual(streams.catalogue.facts.policy, first);
  });

  test("accepts one of two concurrent changes", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const results = await Promise.allSettled(
      ["a", "b"].map((text) => streams.meta.append({ kind: "policySet", policy: { version: 1, text } })),
    );
    assert.deepEqual(
      results.map(({ status }) => status),
      ["fulfilled", "rejected"],
    );
    assert.deepEqual(streams.catalogue.facts.policy, { version: 1, text: "a" });
  });

  test("moves the catalogue to a field that released versions don't read, so that they can't drop the policy", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 1;
    const streams = await streamsOf(folder);
    await streams.create("a", {});
    await streams.meta.append({ kind: "policySet", policy: first });
    await streams.create("b", {});
    const catalogues = (folder.log(0)?.batches ?? [])
      .filter(({ kind }) => kind === BatchKind.checkpoint)
      .map(({ payload }) => fromBinary(CheckpointSchema, payload.subarray(checkpointPrefixBytes)))
      .map(({ catalogue, extendedCatalogue }) => [catalogue?.needs, extendedCatalogue?.needs]);
    assert.deepEqual(catalogues[0], [[], undefined]);
    assert.deepEqual(catalogues.at(-1), [undefined, ["policy"]]);
  });

  test("leaves room for 10,000 streams with long names in a checkpoint", () => {
    const text = "x".repeat(policyLimits.policy_max_bytes);
    const diskId = new Uint8Array(16);
    const nodes = ["0123456789abcdef", "123456789abcdef0", "23456789abcdef01"];
    const common = { settings: { version: 1, ...builtInSettings }, ...emptyState, termStarts: [] };
    const voters = nodes.map((nodeId) => ({ nodeId, diskId, generation: 1 }));
    const streams = Array.from({ length: defaultThresholds.formerStreamsMax }, (_, at) => {
      const name = String(at).padStart(streamNameMaxBytes, "-");
      const state = encodeCheckpoint({ ...common, name, voters });
      const checkpoint = new Uint8Array(checkpointPrefixBytes + state.length);
      checkpoint.set(state, checkpointPrefixBytes);
      const creation = { name, startOffset: 0, checkpoint };
      return { id: at + 2, createdMicros: 1_700_000_000_000_000, creation, nodes, isDeleting: false };
    });
    const catalogue = { clusterId: diskId, streams, chosen: noneChosen, policy: { version: 1, text } };
    const bytes =
      encodeCheckpoint({ ...common, name: "_meta", voters, catalogue }).length + tokenLimits.tokens_max_bytes;
    assert.ok(batchHeader.bytes + checkpointPrefixBytes + bytes <= batchMaxBytes, `${bytes} bytes`);
    const { streamBytes } = new Catalogue(catalogue, 1);
    assert.ok(streamBytes < catalogueMaxBytes, `${streamBytes} bytes`);
    const withStreams = (streams: readonly StoredStream[]) =>
      encodeCheckpoint({ ...common, name: "_meta", voters, catalogue: { ...catalogue, streams } }).length;
    const exactBytes = withStreams(streams) - withStreams([]);
    assert.ok(streamBytes >= exactBytes && streamBytes < exactBytes * 1.01, `${streamBytes} for ${exactBytes} bytes`);
    // A standalone node may become a cluster: then its streams get more nodes.
    const standalone = new Catalogue({ ...catalogue, streams: streams.map((stream) => ({ ...stream, nodes: [] })) }, 1);
    assert.equal(standalone.streamBytes, streamBytes);
  });

  test("a creation needs packed_streams if the catalogue is nearly too large for a checkpoint", async () => {
    const folder = new MemoryFolder();
    const logs = new StandaloneReplicas(folder, defaultLimits);
    const common = { settings: { version: 1, ...builtInSettings }, ...emptyState };
    // A few streams with large states take as much as thousands with long names.
    const streams = Array.from({ length: 97 }, (_, at) => {
      const { creation, nodes } = logs.describeNew({ ...common, name: `s${at}`, fence: new Uint8Array(80_000) }, 0);
      return { id: at + 1000, createdMicros: 1, creation, nodes, isDeleting: false };
    });
    const catalogue = { clusterId: new Uint8Array(16), streams, chosen: noneChosen };
    const { creation } = logs.describeNew({ ...common, name: "_meta", catalogue }, 0);
    await logs.create({ group: 0, creation, appendTimeMicros: 1 }, idleMachine).made;
    const useFeature = async (feature: string, action: string) => {
      if (feature === "packed_streams") throw new Error(action);
    };
    const full = await streamsOf(folder.reopen(), { useFeature });
    const message = 'Cannot create stream "a", which would make the list of streams larger than 7700000 bytes';
    await assert.rejects(full.create("a", {}), { message });
    for (const name of ["s0", "s1"]) await full.delete(name);
    await full.create("a", {});
    full.stop();
  });
});

describe("chooseVoters()", () => {
  test("keeps each of two concurrent changes", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await Promise.all([
      streams.meta.chooseVoters((chosen) => ({ ...chosen, added: [...chosen.added, "d"] })),
      streams.meta.chooseVoters((chosen) => ({ ...chosen, lostDisks: [...chosen.lostDisks, "c/disk"] })),
    ]);
    assert.deepEqual(streams.catalogue.facts.chosen, { added: ["d"], removed: [], lostDisks: ["c/disk"] });
  });
});

describe("list()", () => {
  test("returns all streams in pages", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await Promise.all(["b", "a/2", "a/1", "c"].map((name) => streams.create(name, {})));
    const first = streams.list({ prefix: "", limit: 3 });
    assert.deepEqual(
      first.streams.map(({ name }) => name),
      ["a/1", "a/2", "b"],
    );
    assert.equal(first.next, "b");
    const last = streams.list({ prefix: "", after: "b", limit: 3 });
    assert.deepEqual(
      last.streams.map(({ name }) => name),
      ["c"],
    );
    assert.equal(last.next, undefined);
    assert.deepEqual(names(streams, "a/"), ["a/1", "a/2"]);
  });
});

describe("a start", () => {
  test("creates logs that the catalogue has, and removes those that it doesn't have", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.create("kept", {});
    await streams.getForAppend("never/made");
    const stray = folder.create({
      group: 77,
      checkpointState: new Uint8Array(),
      startOffset: 0,
      appendTimeMicros: 1,
      note: new Uint8Array(),
    });
    await stray.made;
    const after = folder.reopen();
    const again = await streamsOf(after);
    assert.deepEqual([...after.groups()].sort(), [0, 2, 3]);
    assert.deepEqual(names(again), ["kept", "never/made"]);
    assert.equal((await again.get("never/made").append(payloadOf("x"))).startOffset, 0);
  });

  type Step = { kind: "create" | "delete"; name: string } | { kind: "restart" | "refuse" | "setPolicy" };
  const step: fc.Arbitrary<Step> = fc.oneof(
    {
      weight: 8,
      arbitrary: fc.record({
        kind: fc.constantFrom("create" as const, "delete" as const),
        name: fc.constantFrom("a", "b", "c", "d"),
      }),
    },
    { weight: 1, arbitrary: fc.constant({ kind: "restart" as const }) },
    { weight: 1, arbitrary: fc.constant({ kind: "refuse" as const }) },
    { weight: 2, arbitrary: fc.constant({ kind: "setPolicy" as const }) },
  );

  test("restores all streams, and every checkpoint of _meta matches the records before it", async () => {
    await fc.assert(
      fc.property(fc.array(fc.array(step, { maxLength: 6 }), { maxLength: 8 }), async (rounds) => {
        let folder = new MemoryFolder();
        folder.rollAfterBatches = 2;
        let streams = await streamsOf(folder);
        let texts = 0;
        for (const round of rounds) {
          // The steps of a round run concurrently.
          const working = round.map((step) => {
            if (step.kind === "create") return streams.create(step.name, {});
            if (step.kind === "delete") return streams.delete(step.name);
            if (step.kind === "refuse") folder.refuse = 1;
            if (step.kind === "setPolicy") {
              const { version = 0 } = streams.catalogue.facts.policy ?? {};
              return streams.meta.append({
                kind: "policySet",
                policy: { version: version + 1, text: String(texts++) },
              });
            }
            return undefined;
          });
          await Promise.allSettled(working);
          folder.refuse = 0;
          if (!round.some(({ kind }) => kind === "restart")) continue;
          const before = [await describeAll(streams), streams.catalogue.facts.policy];
          folder = folder.reopen();
          streams = await streamsOf(folder);
          assert.deepEqual([await describeAll(streams), streams.catalogue.facts.policy], before);
        }
        const batches = folder.log(0)?.batches ?? [];
        for (const batch of batches.filter(({ kind }) => kind === BatchKind.checkpoint)) {
          const checkpoint = decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
          const earlier = batches.slice(0, batch.index);
          assert.deepEqual(
            checkpoint.catalogue?.streams.map(({ id, creation }) => [id, creation.name]),
            replay(earlier),
          );
          assert.deepEqual(checkpoint.catalogue?.policy, replayPolicy(earlier));
        }
        assert.deepEqual((await describeAll(streams)).map(({ id, name }) => [id, name]).sort(), replay(batches).sort());
      }),
      { numRuns: 100 },
    );
  });
});

function describeAll(streams: LocalStreams) {
  return Promise.all(
    streams.list({ prefix: "", limit: 1000 }).streams.map(async (stream) => {
      const { id, name, settings, createdMicros } = await stream.describe();
      return { id, name, settings, createdMicros };
    }),
  );
}

/** The policy after all changes. */
function replayPolicy(batches: readonly StoredBatch[]): StoredPolicy | undefined {
  let policy: StoredPolicy | undefined;
  for (const { kind, payload } of batches) {
    const change = kind === BatchKind.records ? decodeMetaChange(payload) : undefined;
    if (change?.kind === "policySet" && change.policy.version === (policy?.version ?? 0) + 1) policy = change.policy;
  }
  return policy;
}

/** The catalogue after all changes: [id, name]. */
function replay(batches: readonly StoredBatch[]): [number, string][] {
  const streams = new Map<number, string>();
  for (const { kind, index, payload } of batches) {
    if (kind !== BatchKind.records) continue;
    const change = decodeMetaChange(payload);
    if (change?.kind === "created") streams.set(index, change.creation.name);
    if (change?.kind === "deleted") streams.delete(change.id);
  }
  return [...streams];
}

test("a retried deletion adds nothing to the catalogue until the stream's nodes close its log", async () => {
  const folder = new MemoryFolder();
  const logs = new StandaloneReplicas(folder, defaultLimits);
  const { describeNew } = logs;
  let isDown = true;
  const logsOfCluster = Object.assign(logs, {
    describeNew: (...about: Parameters<typeof describeNew>) => ({
      ...describeNew.apply(logs, about),
      nodes: ["a", "b"],
    }),
    close: async () => {
      if (isDown) throw new NotLeaderError(1, null);
    },
  });
  const streams = await streamsOf(folder, { logs: logsOfCluster });
  await streams.create("a", {});
  const before = folder.log(0)?.batches.length ?? 0;
  for (let time = 0; time < 3; time++) await assert.rejects(streams.delete("a"), NotLeaderError);
  isDown = false;
  await streams.delete("a");
  assert.deepEqual(names(streams), []);
  assert.equal((folder.log(0)?.batches.length ?? 0) - before, 2, "one batch begins the deletion, and one ends it");
});

test("the placement of a new stream takes unfinished creations into account", async () => {
  const folder = new MemoryFolder();
  const logs = new StandaloneReplicas(folder, defaultLimits);
  const streams = await streamsOf(folder, { logs });
  const { describeNew } = logs;
  const pendingCounts: number[] = [];
  const counting: Replicas["describeNew"] = (state, startOffset, pending = []) => {
    pendingCounts.push(pending.length);
    return describeNew.call(logs, state, startOffset);
  };
  logs.describeNew = counting;
  await Promise.all(["a", "b", "c"].map((name) => streams.create(name, {})));
  await streams.create("d", {});
  assert.deepEqual(pendingCounts, [0, 1, 2, 0]);
});

test("a full disk accepts the first use of a feature, which precedes the first quota", async () => {
  const folder = new MemoryFolder();
  const streams = await streamsOf(folder);
  folder.isFull = true;
  await streams.meta.append({ kind: "featureUsed", feature: "quotas" });
  assert.ok(streams.catalogue.uses("quotas"));
});
