import assert from "node:assert/strict";
import { test } from "node:test";
import { toBinary } from "@bufbuild/protobuf";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import { builtInSettings } from "../model/stream-settings.ts";
import { creationOf } from "../replica/checkpoints.ts";
import { emptyState } from "../replica/types.ts";
import { decodeCatalogue, encodeCatalogue, noneChosen, type StoredStream } from "../wire/catalogue.ts";
import { CatalogueSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { SplitCreation, splitCreation } from "../wire/split-creation.ts";
import type { Catalogue } from "./catalogue.ts";
import { decodeMetaChange, encodeMetaChange, type MetaChange } from "./change.ts";

const parts = splitCreation(
  creationOf({ ...emptyState, name: "s", settings: { version: 1, ...builtInSettings } }, 0, []),
);

function entry(id: number, name = `s${id}`): StoredStream {
  return { id, createdMicros: 1, creation: new SplitCreation(name, 0, parts), nodes: [], isDeleting: false };
}

function commit(catalogue: Catalogue, change: MetaChange, micros = 1): void {
  catalogue.add({ change: decodeMetaChange(encodeMetaChange(change)), index: catalogue.end, micros });
  catalogue.commit(catalogue.end + 1);
}

for (const features of [[], ["many_streams"]] as const) {
  test(`a ${features.length > 0 ? "compact" : "plain"} checkpoint keeps pauses, and four branches of which the oldest are merged`, () => {
    const catalogue = catalogueOf([entry(1), entry(2), entry(3), entry(4, "_consumers")], features);
    for (const [at, offset] of [10, 50, 30, 70, 90, 90].entries())
      commit(catalogue, { kind: "branched", ends: new Map([[1, offset]]) }, 100 + at);
    commit(catalogue, { kind: "branched", ends: new Map([3, 4].map((id) => [id, 7])) }, 200);
    commit(catalogue, { kind: "retentionResumed", ids: [3] });
    const found = decodeCatalogue(encodeCatalogue(catalogue.snapshot()))?.streams.map((stream) => [
      stream.branches?.map(({ offset, micros }) => `${offset}@${micros}`).join(" "),
      stream.isRetentionPaused,
    ]);
    assert.deepEqual(found, [
      ["10@101 30@102 70@103 90@105", true],
      [undefined, undefined],
      ["7@200", undefined],
      ["7@200", undefined],
    ]);
    assert.deepEqual([...catalogue.paused], [[1, "s1"]]);
  });
}

test("an expiry that was decided before a pause has no effect, during the pause or after it", () => {
  const lifetime = { expiresAtMicros: 0, idleTtlS: 1, renewedMicros: 5, hasExpired: false };
  const catalogue = catalogueOf([{ ...entry(1), lifetime }]);
  const expiry = { kind: "expired", streams: [{ id: 1, renewedMicros: 5 }] } as const;
  commit(catalogue, { kind: "branched", ends: new Map([[1, 0]]) });
  commit(catalogue, expiry);
  commit(catalogue, { kind: "retentionResumed", ids: [1] });
  commit(catalogue, expiry);
  assert.deepEqual(catalogue.stream(1)?.lifetime, { ...lifetime, renewedMicros: 0 });
});

test("a full catalogue keeps its pauses, and coarser branches, within one batch", () => {
  const branches = [1, 2, 3, 4].map((micros) => ({ offset: 2 ** 45 + micros, micros }));
  const streams = Array.from({ length: 29_500 }, (_, at) => ({
    ...entry(at + 1, String(at).padEnd(250, "x")),
    ...(at > 0 && { branches, isRetentionPaused: true as const }),
  }));
  const message = encodeCatalogue({
    clusterId: new Uint8Array(16),
    chosen: noneChosen,
    features: ["many_streams"],
    streams,
  });
  assert.ok(toBinary(CatalogueSchema, message).length < 8 << 20);
  const [first, second] = decodeCatalogue(message)?.streams ?? [];
  assert.deepEqual(
    [first?.branches, second?.branches, second?.isRetentionPaused],
    [undefined, [{ offset: 0, micros: 4 }], true],
  );
});
