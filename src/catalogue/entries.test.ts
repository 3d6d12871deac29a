import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { toBinary } from "@bufbuild/protobuf";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import fc from "../../test/support/properties.ts";
import {
  decodeCatalogue,
  encodeCatalogue,
  initialFactorOf,
  type StoredCatalogue,
  type StoredCreation,
  type StoredStream,
} from "../wire/catalogue.ts";
import { decodeCompactStreams, encodeCompactStreams } from "../wire/compact-streams.ts";
import { CatalogueSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";
import type { Catalogue } from "./catalogue.ts";
import type { MetaChange } from "./change.ts";
import { catalogueMaxBytes } from "./entries.ts";
import { change, creation, time } from "./testdata/random-changes.ts";

function bytesOf(catalogue: StoredCatalogue): number {
  const size = (of: StoredCatalogue) => toBinary(CatalogueSchema, encodeCatalogue(of)).length;
  return size(catalogue) - size({ ...catalogue, streams: [] });
}

function plain({ name, startOffset, checkpoint }: StoredCreation): StoredCreation {
  return { name, startOffset, checkpoint };
}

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
    assert.deepEqual([...catalogue.placement.marks.keys()], [old, changed]);
  });
});
