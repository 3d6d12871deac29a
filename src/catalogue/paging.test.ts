import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import fc from "../../test/support/properties.ts";
import { type BatchHeader, BatchKind } from "../model/batch.ts";
import { decodeCatalogue, encodeCatalogue, type StoredCatalogue } from "../wire/catalogue.ts";
import { Catalogue } from "./catalogue.ts";
import { encodeMetaChange, type MetaChange } from "./change.ts";
import { change, creation, summaryOf } from "./testdata/random-changes.ts";

const features = ["many_streams", "packed_streams"] as const;

/** A log of `_meta`, and a replica that has applied all of it. */
class Log {
  readonly batches: { header: BatchHeader; payload: Uint8Array; stored?: StoredCatalogue }[] = [];
  readonly leader = catalogueOf([], features);

  get end(): number {
    return this.batches.length + 1;
  }

  append(change: MetaChange): void {
    this.#add(BatchKind.records, encodeMetaChange(change));
  }

  create(name: string): void {
    this.append({ kind: "created", creation: creation(name, ["a"]), nodes: ["a"] });
  }

  roll(): void {
    this.#add(BatchKind.checkpoint, new Uint8Array(0), decodeCatalogue(encodeCatalogue(this.leader.checkpoint())));
  }

  page(maxBytes: number): boolean {
    const page = this.leader.nextPage(maxBytes);
    if (page) this.append({ kind: "page", ...page });
    return page !== undefined;
  }

  complete(): void {
    do this.leader.commit(this.end);
    while (this.page(1));
  }

  /** Applies and commits the batches from `start` on, one by one. */
  replay(catalogue: Catalogue, start: number, end = this.end): void {
    for (const { header, payload } of this.batches.slice(start - 1, end - 1)) {
      catalogue.addBatch(header, payload);
      catalogue.commit(header.index + 1);
    }
  }

  #add(kind: BatchKind, payload: Uint8Array, stored?: StoredCatalogue): void {
    const header = { kind, index: this.end, appendTimeMicros: 1.7e15 + this.end } as BatchHeader;
    this.batches.push({ header, payload, ...(stored && { stored }) });
    this.leader.addBatch(header, payload);
  }
}

/** The ids of `change` are below 13, so the streams are created first. */
const history = fc.record({
  first: fc.array(change, { minLength: 8, maxLength: 12 }),
  steps: fc.array(
    fc.oneof(change, fc.constantFrom("roll", "commit", "commit", "truncate"), fc.constantFrom(1, 1, 400)),
    {
      maxLength: 60,
      size: "max",
    },
  ),
  known: fc.nat(12),
});

function stateOf(catalogue: Catalogue) {
  const facts = encodeCatalogue({ ...catalogue.facts, streams: [] });
  return { ...summaryOf(catalogue), facts, end: catalogue.end };
}

test("loading a checkpoint's pages gives the same catalogue as replaying all changes", async () => {
  await fc.assert(
    fc.property(history, ({ first, steps, known }) => {
      const log = new Log();
      for (const change of first) log.append(change);
      for (const step of ["roll", ...steps] as const) {
        if (typeof step === "object") log.append(step);
        else if (typeof step === "number") log.page(step);
        else if (step === "commit") log.leader.commit(log.end);
        else if (step === "roll") {
          if (!log.leader.paging.latest.due) log.roll();
        } else if (log.end > log.leader.end) {
          log.batches.pop();
          log.leader.truncate(log.end);
        }
      }
      log.complete();
      const expected = stateOf(log.leader);
      for (const { header, stored } of log.batches) {
        if (stored === undefined) continue;
        const start = header.index + 1;
        const [fresh, behind] = [new Catalogue(stored, start), catalogueOf([], features)];
        log.replay(behind, 1, Math.min(known + 1, header.index));
        behind.restore(stored, start);
        for (const loaded of [fresh, behind]) {
          log.replay(loaded, start);
          assert.deepEqual(stateOf(loaded), expected);
        }
      }
    }),
    { numRuns: 60 },
  );
});

test("a catalogue keeps its end until the last page, so no stream counts as deleted", () => {
  const log = new Log();
  for (const name of ["c", "a", "b"]) log.create(name);
  log.roll();
  log.complete();
  const loaded = new Catalogue(log.batches[3]?.stored ?? assert.fail(), 5);
  const seen = log.batches.slice(4).map(({ header: { index } }) => {
    log.replay(loaded, index, index + 1);
    return [loaded.size, loaded.end];
  });
  assert.deepEqual(seen, [...[1, 2, 3, 3, 3].map((size) => [size, 0]), [3, 11]]);
});

test("the names are in order if a second checkpoint replaces an incomplete one", () => {
  const log = new Log();
  for (const name of ["b", "c"]) log.create(name);
  log.roll();
  log.complete();
  log.create("a");
  const start = log.end + 1;
  log.roll();
  log.complete();
  const loaded = new Catalogue(log.batches[2]?.stored ?? assert.fail(), 4);
  log.replay(loaded, 4, 7);
  loaded.restore(log.batches[start - 2]?.stored ?? assert.fail(), start);
  log.replay(loaded, start);
  assert.deepEqual(stateOf(loaded), stateOf(log.leader));
});

test("a page waits until its checkpoint is committed, and a repeated one has no effect", () => {
  const log = new Log();
  for (const name of ["a", "b"]) log.create(name);
  log.roll();
  assert.equal(log.page(1), false);
  log.leader.commit(log.end);
  const page = log.leader.nextPage(1) ?? assert.fail();
  for (const _ of [1, 2]) log.append({ kind: "page", ...page });
  assert.deepEqual([log.leader.paging.latest.index, log.leader.paging.latest.due], [4, page.end]);
});

test("a checkpoint has its entries until packed_streams is used", () => {
  const stream = { id: 2, createdMicros: 1, creation: creation("s", ["a"]), nodes: ["a"], isDeleting: false };
  const [before, after] = [catalogueOf([stream], ["many_streams"]), catalogueOf([stream], features)];
  assert.deepEqual([before.checkpoint().streams.length, after.checkpoint().streams.length], [1, 0]);
  assert.equal(encodeCatalogue(before.checkpoint()).paged, false);
  assert.equal(after.streamBytes, 0);
});
