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
import { change, creation, summaryOf, time } from "./testdata/random-changes.ts";

/** Without branches, which take the room that the entries leave. */
function bytesOf(catalogue: StoredCatalogue): number {
  const size = (of: StoredCatalogue) =>
    toBinary(CatalogueSchema, { ...encodeCatalogue(of), branches: undefined }).length;
  return size(catalogue) - size({ ...catalogue, streams: [] });
}

function plain({ name, startOffset, checkpoint }: StoredCreation): StoredCreation {
  return { name, startOffset, checkpoint };
}

const history = fc.array(fc.record({ change, micros: time }), { maxLength: 40, size: "max" });

describe("the catalogue in a checkpoint", () => {
  test("is read back as it was, and is never larger than its size says, in both forms", async () => {
    await fc.assert(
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

  test("includes uncommitted changes", async () => {
    await fc.assert(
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

  test("are found by name and in the order of their names, whatever was created and deleted", async () => {
    const steps = fc.array(fc.tuple(fc.stringMatching(/^[a-h]{1,4}$/), fc.nat(3)), { minLength: 600, maxLength: 900 });
    await fc.assert(
      fc.property(steps, fc.stringMatching(/^[a-h]{0,3}$/), (steps, start) => {
        const [catalogue, ids] = [catalogueOf([]), new Map<string, number>()];
        for (const [name, kind] of steps) {
          if (kind > 0 && !ids.has(name)) ids.set(name, create(catalogue, name));
          const doomed = kind > 0 ? [] : [...ids].filter(([other]) => other.startsWith(name.padEnd(2, "a")));
          for (const [other, id] of doomed) if (ids.delete(other)) apply(catalogue, { kind: "deleted", id });
        }
        for (const [name] of steps) assert.equal(catalogue.idOf(name), ids.get(name));
        const names = [...ids.keys()].filter((name) => name >= start).sort();
        assert.deepEqual(
          [...catalogue.byName(start)].map(({ name }) => name),
          names,
        );
      }),
      { numRuns: 10 },
    );
  });

  test("keep their batch 0 if too many differ to be shared", () => {
    const parts = splitCreation(creation("s", ["a"]));
    const streams = Array.from({ length: 16_400 }, (_, id): StoredStream => {
      const creation = new SplitCreation(`s${id}`, 0, { ...parts, state: `${parts.state}${id}` });
      return { id, createdMicros: 1, creation, nodes: ["a"], isDeleting: false };
    });
    const catalogue = catalogueOf(streams, ["many_streams"]);
    assert.deepEqual([catalogue.stream(16_399), catalogue.peek(16_399)?.nodes], [streams.at(-1), ["a"]]);
    assert.ok(bytesOf(catalogue.snapshot()) <= catalogue.streamBytes);
    catalogue.restore({ ...catalogue.facts, streams: [] }, 20_000);
    catalogue.commit(20_000);
    assert.equal(catalogue.streamBytes, catalogueOf([], ["many_streams"]).streamBytes);
  });

  test("become those of a later checkpoint, with events only for those that differ", async () => {
    await fc.assert(
      fc.property(history, fc.nat(40), (changes, known) => {
        const [ahead, behind] = [catalogueOf([]), catalogueOf([])];
        for (const catalogue of [ahead, behind])
          for (const [at, { change, micros }] of changes.entries()) catalogue.add({ index: at + 1, micros, change });
        ahead.commit(41);
        behind.commit(known);
        const followed = new Map([...behind.streams()].map((stream) => [stream.id, stream]));
        behind.restore(ahead.snapshot(), 42);
        for (const { kind, stream } of behind.commit(42)) {
          assert.equal(followed.has(stream.id), kind !== "created");
          if (kind === "changed") assert.notDeepEqual(stream, followed.get(stream.id));
          if (kind === "deleted") followed.delete(stream.id);
          else followed.set(stream.id, stream);
        }
        assert.deepEqual([...followed.values()], [...ahead.streams()]);
        assert.deepEqual(summaryOf(behind), summaryOf(ahead));
      }),
    );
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
