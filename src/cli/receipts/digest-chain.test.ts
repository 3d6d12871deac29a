import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { describe, test } from "node:test";
import { crc32 } from "node:zlib";
import { create } from "@bufbuild/protobuf";
import { type Batch, BatchSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { DigestChain } from "./digest-chain.ts";

const streamId = 5;

/** A stored batch of two records in the layout of docs/internals/format.md. `before` is the previous batch's digest. */
function batchOf(index: number, before: Uint8Array, change: (header: Buffer) => void = () => {}, kind = 0): Batch {
  const payload = kind === 1 ? Buffer.alloc(44, 1) : Buffer.from(`payload ${index}`);
  if (kind === 1) payload.set(before, 8);
  const header = Buffer.alloc(128);
  header.write("TR", 4);
  header.set([1, kind], 6);
  header.writeUInt32LE(payload.length, 12);
  header.writeBigUInt64LE(BigInt(streamId), 16);
  header.writeBigUInt64LE(BigInt(index), 24);
  header.writeBigUInt64LE(BigInt(index * 2), 32);
  header.writeUInt32LE(2, 40);
  header.writeUInt32LE(2, 44);
  header.writeUInt32LE(crc32(payload), 92);
  header.set(before, 96);
  header.set(createHash("sha256").update(header.subarray(4)).update(payload).digest(), 96);
  change(header);
  header.writeUInt32LE(crc32(header.subarray(4)), 0);
  return create(BatchSchema, { header, payload });
}

function digestOf({ header }: Batch): Uint8Array {
  return header.subarray(96);
}

describe("a chain of digests", () => {
  const first = batchOf(0, new Uint8Array(32));
  const second = batchOf(1, digestOf(first));

  test("is recomputed from batch 0 on", () => {
    const chain = new DigestChain(streamId);
    assert.equal(chain.add(first), undefined);
    assert.equal(chain.add(second), undefined);
    assert.deepEqual([chain.firstIndex, chain.last?.index, chain.last?.nextOffset], [0, 1, 4]);
    assert.deepEqual(chain.last?.digest, Uint8Array.from(digestOf(second)));
  });

  test("can begin in the middle, from a batch's own digest or the previous digest in a checkpoint", () => {
    const chain = new DigestChain(streamId);
    assert.equal(chain.add(second), undefined);
    assert.equal(chain.firstIndex, undefined);
    assert.equal(chain.add(batchOf(2, digestOf(second))), undefined);
    assert.equal(chain.firstIndex, 2);
    const other = new DigestChain(streamId);
    assert.equal(other.add(batchOf(9, Buffer.alloc(32, 3), undefined, 1)), undefined);
    assert.equal(other.firstIndex, 9);
  });

  const cases: { name: string; batch: Batch; says: RegExp }[] = [
    {
      name: "a batch that is chained to a different digest",
      batch: batchOf(1, new Uint8Array(32)),
      says: /digest of batch 1 does not match its bytes/,
    },
    {
      name: "a digest that was changed",
      batch: batchOf(1, digestOf(first), (header) => header.fill(9, 100, 101)),
      says: /digest of batch 1 does not match its bytes/,
    },
    { name: "a skipped batch", batch: batchOf(2, digestOf(first)), says: /comes after batch 0/ },
    {
      name: "another stream's batch",
      batch: batchOf(1, digestOf(first), (header) => header.writeBigUInt64LE(6n, 16)),
      says: /belongs to another stream/,
    },
    { name: "no header", batch: create(BatchSchema, { payload: second.payload }), says: /without its header/ },
    {
      name: "a payload that was changed",
      batch: create(BatchSchema, { header: second.header, payload: Buffer.from("payload 2") }),
      says: /does not match its checksums/,
    },
  ];
  for (const { name, batch, says } of cases) {
    test(`rejects ${name}`, () => {
      const chain = new DigestChain(streamId);
      assert.equal(chain.add(first), undefined);
      assert.match(chain.add(batch) ?? "", says);
    });
  }

  test("rejects a batch 0 that has a predecessor", () => {
    const chain = new DigestChain(streamId);
    assert.match(chain.add(batchOf(0, Buffer.alloc(32, 1))) ?? "", /digest of batch 0/);
  });
});
