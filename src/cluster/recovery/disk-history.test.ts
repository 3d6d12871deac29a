import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { encodeMetaChange, type MetaChange } from "../../catalogue/change.ts";
import { BatchKind } from "../../model/batch.ts";
import { replicaOf } from "../../replica/core-batch.ts";
import { encodeVoters } from "../../wire/checkpoint.ts";
import { readDiskHistory } from "./disk-history.ts";

const on = (node: string, disk: number) => `${node}/${String(disk).repeat(32)}/0`;
const [a, b1, b2, b3, c] = [on("a", 0), on("b", 1), on("b", 2), on("b", 3), on("c", 4)];
const voters = (...names: string[]) => ({ kind: BatchKind.voters, payload: encodeVoters(names.map(replicaOf)) });
const change = (one: MetaChange) => ({ kind: BatchKind.records, payload: encodeMetaChange(one) });
const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(40) };
const log = [
  voters(a, b1, c),
  change({ kind: "created", creation, nodes: ["a"] }),
  voters(a, b2, c),
  change({ kind: "placed", placements: [{ id: 1, nodes: ["b"] }] }),
  voters(a, b3, c),
  change({ kind: "placed", placements: [{ id: 1, nodes: ["a", "b"] }] }),
  change({ kind: "created", creation, nodes: [] }),
].map((batch, index) => ({ ...batch, index }));

test("a stream's holders are the disks that its nodes have had since it was first placed there", async () => {
  const history = await readDiskHistory(Readable.from(log));
  assert.deepEqual(history.holders(1), [a, b2, b3]);
});

test("a stream that was created without a placement may have been on any voter since", async () => {
  assert.deepEqual((await readDiskHistory(Readable.from(log))).holders(6), [a, c, b3]);
});

test("a stream that is older than a trim, before or during the reading, may be on the latest disks", async () => {
  for (const left of [log.slice(4), log.toSpliced(2, 2)]) {
    const history = await readDiskHistory(Readable.from(left));
    assert.ok(history.holders(1).includes(b3));
  }
});
