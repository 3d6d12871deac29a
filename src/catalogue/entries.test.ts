import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { toBinary } from "@bufbuild/protobuf";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import fc from "../../test/support/properties.ts";
import { creationOf } from "../replica/checkpoints.ts";
import { emptyState } from "../replica/types.ts";
import { builtInSettings } from "../stream/settings.ts";
import {
  decodeCatalogue,
  encodeCatalogue,
  initialFactorOf,
  type MetaChange,
  type StoredCatalogue,
  type StoredCreation,
  type StoredStream,
} from "../wire/catalogue.ts";
import { decodeCompactStreams, encodeCompactStreams } from "../wire/compact-streams.ts";
import { CatalogueSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";
import { type Catalogue, catalogueMaxBytes } from "./catalogue.ts";

function creation(name: string, nodes: readonly string[], given = { disk: 1, factor: 0, start: 0, expiresAt: 0 }) {
  const voters = nodes.map((nodeId) => ({ nodeId, diskId: new Uint8Array(16).fill(given.disk), generation: 0 }));
  const settings = { ...builtInSettings, version: 1, replicationFactor: given.factor, expiresAt: given.expiresAt };
  return creationOf({ name, settings, ...emptyState, logStart: given.start }, given.start, voters);
}

function bytesOf(catalogue: StoredCatalogue): number {
  const size = (of: StoredCatalogue) => toBinary(CatalogueSchema, encodeCatalogue(of)).length;
  return size(catalogue) - size({ ...catalogue, streams: [] });
}

function plain({ name, startOffset, checkpoint }: StoredCreation): StoredCreation {
  return { name, startOffset, checkpoint };
}

const large = fc.oneof(fc.nat(200), fc.maxSafeNat());
const time = fc.oneof(fc.constant(0), fc.integer({ min: 1.7e15, max: 1.8e15 }));
const name = fc.oneof(fc.stringMatching(/^[a-f]{1,2}$/), fc.constant("x".repeat(255)));
const nodes = fc.shuffledSubarray(["a", "0123456789abcdef", "n".repeat(63), "d"]);
const id = fc.integer({ min: 1, max: 12 });
const lifetime = fc
  .record({
    expiresAtMicros: time,
    idleTtlS: fc.nat(1e9),
    renewedMicros: time,
    hasExpired: fc.constant(false),
  })
  .map((drawn) => ({ ...drawn, idleTtlS: drawn.expiresAtMicros > 0 ? 0 : drawn.idleTtlS }));
const fork = fc
  .record({
    ancestors: fc.array(fc.oneof(name, fc.constant("")), { minLength: 1, maxLength: 16 }),
    sourceId: id,
    startOffset: large,
    endOffset: large,
    partialBytes: fc.nat(),
    isAtEnd: fc.boolean(),
    isDraft: fc.boolean(),
  })
  .map((drawn) => ({ ...drawn }));
const parts = fc.record({ disk: fc.nat(3), factor: fc.nat(7), start: large, expiresAt: time });
const created = fc
  .tuple(name, nodes, parts, fc.option(lifetime), fc.option(fork, { freq: 2 }), fc.nat(9))
  .map(([name, nodes, parts, lifetime, fork, odd]): MetaChange => {
    const made = creation(name, nodes, parts);
    // Not the layout that a node writes.
    if (odd === 0) made.checkpoint[0] = 1;
    return { kind: "created", creation: made, nodes, ...(lifetime && { lifetime }), ...(fork && { fork }) };
  });
const soleVoter = fc.record({ replica: fc.constantFrom("", "a/00ff/1"), endIndex: large, number: fc.nat(2) });
const change = fc.oneof(
  { arbitrary: created, weight: 5 },
  fc.record({ kind: fc.constantFrom("deleting", "deleted", "factorMarked", "forkCompleted", "forkAbandoned"), id }),
  fc.record({ kind: fc.constant("renewed"), ids: fc.array(id), nowMicros: time }),
  fc.record({ kind: fc.constant("expired"), streams: fc.array(fc.record({ id, renewedMicros: fc.constant(0) })) }),
  fc.record({
    kind: fc.constant("placed"),
    placements: fc.array(fc.record({ id, nodes, soleVoter: soleVoter.map((drawn) => ({ ...drawn })) })),
  }),
  fc.constant({ kind: "featureUsed", feature: "many_streams" }),
) as fc.Arbitrary<MetaChange>;
const history = fc.array(fc.record({ change, micros: time }), { maxLength: 40, size: "max" });

describe("the catalogue in a checkpoint", () => {
  test("is read back as it was, and is never larger than its size says, in both forms", () => {
    fc.assert(
      fc.property(history, (changes) => {
        const catalogue = catalogueOf([]);
        for (const [at, { change, micros }] of changes.entries()) {
          catalogue.add({ index: at + 1, micros, change });
          for (const { kind, stream } of catalogue.commit(at + 2))
            if (kind === "created" && change.kind === "created")
              assert.deepEqual(plain(stream.creation), change.creation);
          assert.ok(bytesOf(catalogue.snapshot()) <= catalogue.streamBytes);
        }
        const stored = decodeCatalogue(encodeCatalogue(catalogue.snapshot())) ?? assert.fail();
        assert.deepEqual([...catalogueOf(stored.streams).streams()], [...catalogue.streams()]);
      }),
    );
  });

  test("includes uncommitted changes", () => {
    fc.assert(
      fc.property(history, fc.nat(40), (changes, committed) => {
        const catalogue = catalogueOf([]);
        for (const [at, { change, micros }] of changes.entries()) catalogue.add({ index: at + 1, micros, change });
        catalogue.commit(committed);
        const early = catalogue.snapshot();
        catalogue.commit(changes.length + 1);
        assert.deepEqual(early, catalogue.snapshot());
      }),
    );
  });

  test("is compact only once many_streams is used", () => {
    const stream = { id: 2, createdMicros: 1, creation: creation("s", ["a"]), nodes: ["a"], isDeleting: false };
    const forms = [catalogueOf([stream], ["forks"]), catalogueOf([stream], ["many_streams"])]
      .map((catalogue) => encodeCatalogue(catalogue.snapshot()))
      .map(({ streams, compactStreams }) => [streams.length, compactStreams !== undefined]);
    assert.deepEqual(forms, [
      [1, false],
      [0, true],
    ]);
  });

  test("has room for 100,100 streams with names of 60 bytes, on seven nodes, after years of other streams", () => {
    const all = Array.from({ length: 7 }, (_, at) => `0123456789abcde${at}`);
    const placements = all.flatMap((a) => all.flatMap((b) => all.map((c) => [...new Set([a, b, c])])));
    const kinds = placements
      .filter(({ length }) => length === 3)
      .map((nodes) => ({ nodes, parts: splitCreation(creation("s", nodes)) }));
    const streams = Array.from({ length: 100_100 }, (_, at): StoredStream => {
      const { nodes, parts } = kinds[at % kinds.length] ?? assert.fail();
      const creation = new SplitCreation(String(at).padStart(60, "s"), 0, parts);
      return { id: 2 + at * 10_000, createdMicros: 1.7e15 + at * 1e9, creation, nodes, isDeleting: false };
    });
    const catalogue = catalogueOf(streams, ["many_streams"]);
    assert.ok(catalogue.streamBytes < catalogueMaxBytes, `${catalogue.streamBytes} bytes`);
    assert.ok(bytesOf(catalogue.snapshot()) <= catalogue.streamBytes);
  });

  test("is rejected if its entries are incomplete, have unknown flags, or refer to no value", () => {
    const stream = { id: 2, createdMicros: 1, creation: creation("s", ["a"]), nodes: ["a"], isDeleting: false };
    const message = encodeCompactStreams([stream]);
    for (let length = 1; length < message.entries.length; length++)
      assert.throws(
        () => decodeCompactStreams({ ...message, entries: message.entries.slice(0, length) }),
        /incomplete/,
      );
    assert.throws(() => decodeCompactStreams({ ...message, entries: Uint8Array.of(0x80, 0x10) }), /unknown flags/);
    assert.throws(() => decodeCompactStreams({ ...message, states: [] }), /refers to value 0/);
  });
});

describe("the entries in memory", () => {
  function apply(catalogue: Catalogue, change: MetaChange): number {
    const index = catalogue.end;
    catalogue.add({ index, micros: 1, change });
    catalogue.commit(index + 1);
    return index;
  }
  const create = (catalogue: Catalogue, name: string) => {
    const made = creation(name, ["a", "b"], { disk: 1, factor: 2, start: 0, expiresAt: 0 });
    return apply(catalogue, { kind: "created", creation: made, nodes: ["a", "b"] });
  };

  test("share their placements, and leave nothing behind", () => {
    const catalogue = catalogueOf([], ["many_streams"]);
    const { streamBytes } = catalogue;
    const ids = [create(catalogue, "one"), create(catalogue, "two")];
    const distinct = () => new Set([...catalogue.streams()].map(({ nodes }) => nodes)).size;
    assert.equal(distinct(), 1);
    apply(catalogue, { kind: "placed", placements: ids.map((id) => ({ id, nodes: ["c"] })) });
    assert.equal(distinct(), 1);
    for (const id of ids) apply(catalogue, { kind: "deleted", id });
    assert.equal(catalogue.streamBytes, streamBytes);
  });

  test("tell the replication factor, unless they are marked or older than many_streams", () => {
    const catalogue = catalogueOf([]);
    const old = create(catalogue, "old");
    apply(catalogue, { kind: "featureUsed", feature: "many_streams" });
    create(catalogue, "new");
    const changed = create(catalogue, "changed");
    apply(catalogue, { kind: "factorMarked", id: changed });
    assert.deepEqual([...catalogue.streams()].map(initialFactorOf), [undefined, 2, undefined]);
    assert.deepEqual([...catalogue.marks.keys()], [old, changed]);
  });
});
