/** A node and the offline tools reach the same state from the same log. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../../test/support/memory-folder.ts";
import fc from "../../../test/support/properties.ts";
import { streamsOf } from "../../../test/support/streams.ts";
import { encodeMetaChange, type MetaChange } from "../../catalogue/change.ts";
import { changeKinds } from "../../catalogue/change-kinds.ts";
import { change, creation } from "../../catalogue/testdata/random-changes.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { draftLifetime } from "../../model/fork.ts";
import { defaultLimits } from "../../model/limits.ts";
import type { Replica } from "../../replica/replica.ts";
import { StandaloneReplicas } from "../../replica/standalone.ts";
import { MetaLog } from "../../stream/meta-log.ts";
import { builtInSettings } from "../../stream/settings.ts";
import { encodeCatalogue, noneChosen } from "../../wire/catalogue.ts";
import { controlKinds } from "../../wire/control-kinds.ts";
import { MetaChangeSchema } from "../../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { FactsSeen } from "./facts-seen.ts";
import { StreamsSeen } from "./streams-seen.ts";

const startsSegment = fc.nat(9).map((drawn) => drawn === 5);

async function batchesOf(replica: Replica): Promise<StoredBatch[]> {
  const batches: StoredBatch[] = [];
  const belowIndex = replica.commit.index;
  while (batches.length < belowIndex)
    batches.push(...(await replica.read({ from: { index: batches.length }, belowIndex, maxBytes: 1 << 20 })));
  return batches;
}

/** The `_meta` of a node. No change is rejected, as if several leaders had appended them. */
async function metaWith(steps: readonly { change: MetaChange; startsSegment?: boolean }[]): Promise<MetaLog> {
  const first = { clusterId: () => new Uint8Array(16).fill(9), nowMicros: () => 1 };
  const meta = await MetaLog.open(new StandaloneReplicas(new MemoryFolder(), defaultLimits), first, defaultLimits);
  for (const { change, startsSegment } of steps) {
    const payload = encodeMetaChange(change);
    await meta.replica.append({
      kind: BatchKind.records,
      recordCount: 1,
      payload,
      ...(startsSegment && { startsSegment }),
    });
  }
  return meta;
}

test("each field of MetaChange has one row", () => {
  const fields = MetaChangeSchema.oneofs[0]?.fields.map(({ localName }) => localName);
  const rows = Object.values(changeKinds).flatMap(({ field, hiddenIn }) => (hiddenIn ? [] : field));
  assert.deepEqual(rows.toSorted(), fields?.toSorted());
});

test("the offline tools apply the changes between pages, and keep their entries at an incomplete checkpoint", async () => {
  const changes = (maxLength: number) => fc.array(change, { maxLength, size: "max" });
  await fc.assert(
    fc.property(changes(11), changes(20), async (first, between) => {
      const gate = { kind: "featureUsed", feature: "packed_streams" } as const;
      const meta = await metaWith([
        ...[...first, gate].map((change) => ({ change })),
        { change: gate, startsSegment: true },
      ]);
      const { replica, catalogue } = meta;
      const append = (change: MetaChange) =>
        replica.append({ kind: BatchKind.records, recordCount: 1, payload: encodeMetaChange(change) });
      const assertSeenFrom = async (start: number) => {
        const seen = new StreamsSeen();
        for (const batch of (await batchesOf(replica)).slice(start)) seen.visit(batch, true);
        seen.endCatalogue();
        assert.deepEqual([seen.lacksPages, ...seen.catalogue.values()], [false, ...catalogue.streams()]);
      };
      const checkpointIndex = catalogue.paging.latest.index;
      await assertSeenFrom(0);
      for (let page = catalogue.nextPage(1); page; page = catalogue.nextPage(1)) {
        for (const change of between.splice(0, 3)) await append(change);
        await append({ kind: "page", ...page });
      }
      await assertSeenFrom(checkpointIndex);
    }),
    { numRuns: 30 },
  );
});

test("a node and the offline tools reach the same catalogue", async () => {
  await fc.assert(
    fc.property(fc.array(fc.record({ change, startsSegment }), { maxLength: 40, size: "max" }), async (steps) => {
      const { replica, catalogue } = await metaWith(steps);
      const seen = new StreamsSeen();
      for (const batch of await batchesOf(replica)) seen.visit(batch, true);
      const offline = { ...seen.facts, streams: [...seen.catalogue.values()] };
      assert.deepEqual(encodeCatalogue(offline), encodeCatalogue(catalogue.snapshot()));
    }),
  );
});

test("a node and the offline tools reach the same settings, log start, fence and archive list", async () => {
  const { settings, trim, fence, archived } = controlKinds;
  const start = { index: 0, offset: 0, term: 0, digest: new Uint8Array(32), appendTimeMicros: 0, bytes: 0 };
  const control = fc
    .tuple(fc.nat(4), fc.nat(99))
    .chain(([version, number]) =>
      fc.constantFrom(
        { kind: settings.number, payload: settings.encode({ ...builtInSettings, version, retentionAgeS: number }) },
        { kind: trim.number, payload: trim.encode({ logStart: number, baseIndex: 0 }) },
        { kind: fence.number, payload: fence.encode(Uint8Array.of(number)) },
        { kind: archived.number, payload: archived.encode({ version, start, entries: [], first: undefined }) },
      ),
    );
  await fc.assert(
    fc.property(fc.array(fc.record({ control, startsSegment })), async (steps) => {
      const streams = await streamsOf(new MemoryFolder());
      const { log } = (await streams.create("s", {})).stream;
      const replica = log.ensureReplica();
      for (const { control, startsSegment } of steps)
        await replica.append({ ...control, recordCount: 0, ...(startsSegment && { startsSegment }) });
      await log.ready();
      const seen = new FactsSeen();
      for (const batch of await batchesOf(replica)) seen.visit(batch);
      streams.stop();
      assert.deepEqual(seen.facts, log.machine.facts);
    }),
  );
});

describe("a rebuilt catalogue", () => {
  /** The first change creates the stream with id 2. The batch of the second is lost. */
  async function withGap(...changes: MetaChange[]): Promise<StreamsSeen> {
    const { replica } = await metaWith(changes.map((change) => ({ change })));
    const seen = new StreamsSeen();
    for (const batch of await batchesOf(replica)) if (batch.index !== 3) seen.visit(batch, batch.index < 3);
    return seen;
  }
  const created = { kind: "created", creation: creation("s", []), nodes: [], lifetime: draftLifetime(100) } as const;
  const renewed = { kind: "renewed", ids: [2], nowMicros: 200 } as const;

  test("keeps a stream whose expiry a lost renewal has voided", async () => {
    const seen = await withGap(created, renewed, { kind: "expired", streams: [{ id: 2, renewedMicros: 100 }] });
    assert.equal(seen.stream(2)?.isDeleting, false);
  });

  test("keeps a fork that was completed after the lost batch", async () => {
    const fork = { ancestors: ["a"], sourceId: 1, startOffset: 0, endOffset: 0, partialBytes: 0, isAtEnd: true };
    const seen = await withGap({ ...created, fork: { ...fork, isDraft: true } }, renewed, {
      kind: "forkCompleted",
      id: 2,
    });
    const { fork: kept, lifetime } = seen.stream(2) ?? assert.fail();
    assert.deepEqual([kept?.isDraft, lifetime, seen.salvaged.features], [false, undefined, ["forks"]]);
  });

  test("has the newest policy, but no choice of voters", async () => {
    const set = (version: number) => ({ kind: "policySet", policy: { version, text: "{}" } }) as const;
    const { salvaged } = await withGap(created, set(1), set(2), { kind: "chosen", ...noneChosen, removed: ["a"] });
    assert.deepEqual([salvaged.policy?.version, salvaged.chosen], [2, noneChosen]);
  });
});
