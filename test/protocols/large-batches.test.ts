/** Batches of 4 MiB, which version 0.1.0 accepted, read by clients with gRPC's default message limit of 4 MiB. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { create, fromBinary, type JsonObject, toBinary } from "@bufbuild/protobuf";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { newCluster, ServedNode } from "../cluster/support/served-node.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { allCallers, type Caller, callerKinds } from "./support/callers.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const clientMaxBytes = 4 << 20;
const batchMaxBytes = 4 << 20;

/** A serialized Records of exactly this size; each record begins with its number, from `first` on. */
function batchOf(first: number, records: number, bytes: number): Uint8Array {
  const ofSize = (valueBytes: number, lastBytes: number) =>
    toBinary(
      RecordsSchema,
      create(RecordsSchema, {
        records: Array.from({ length: records }, (_, at) => {
          const value = new Uint8Array(at === records - 1 ? lastBytes : valueBytes);
          new DataView(value.buffer).setUint32(0, first + at);
          return { value };
        }),
      }),
    );
  const each = Math.floor(bytes / records) - 16;
  // Larger lengths take more bytes to encode, so the last record may need another attempt.
  for (let last = each; ;) {
    const batch = ofSize(each, last);
    if (batch.length === bytes) return batch;
    last += bytes - batch.length;
  }
}

/** For each batch: the number of its first record, its record count, and its size. */
const batches: [first: number, records: number, bytes: number][] = [
  [0, 2, 100],
  [2, 100, batchMaxBytes],
  [102, 1, 100],
  [103, 5, batchMaxBytes],
  [108, 1, 100],
];
const count = 109;
const all = Array.from({ length: count }, (_, number) => number);

/** Appends all batches, and returns their receipts. */
async function fill(caller: Caller, stream: string): Promise<JsonObject[]> {
  const receipts: JsonObject[] = [];
  for (const [first, records, bytes] of batches) {
    const batch = Buffer.from(batchOf(first, records, bytes)).toString("base64");
    const { answers, error } = await caller.call("LogService/Append", { stream, batch });
    assert.equal(error, undefined, error?.message);
    receipts.push(...answers);
  }
  return receipts;
}

interface Batch {
  readonly records?: readonly { readonly value: string }[];
  readonly payload?: string;
  readonly startOffset?: string;
  readonly skip?: number;
  readonly take?: number;
}

/** The numbers of a batch's records, which are their offsets. */
function numbersIn({ records = [], payload = "", startOffset = "0", skip = 0, take = 0 }: Batch): number[] {
  const inPayload = fromBinary(RecordsSchema, Buffer.from(payload, "base64")).records.map(({ value }) => value);
  const values = [...records.map(({ value }) => Buffer.from(value, "base64")), ...inPayload];
  const numbers = values.map((value) => Buffer.from(value).readUInt32BE(0));
  assert.equal(numbers[0], Number(startOffset));
  return numbers.slice(skip, take === 0 ? undefined : skip + take);
}

async function readAll(caller: Caller, stream: string, more: JsonObject): Promise<number[]> {
  const numbers: number[] = [];
  for (let offset = "0"; offset !== String(count);) {
    const { answers, error } = await caller.call("LogService/Read", { stream, start: { offset }, ...more });
    assert.equal(error, undefined, `${caller.name} from ${offset}: ${error?.message}`);
    const [answer] = answers as unknown as [{ batches: Batch[]; nextOffset: string }];
    const read = answer.batches.flatMap(numbersIn);
    assert.notEqual(read.length, 0, `a read from ${offset} gives something`);
    numbers.push(...read);
    offset = answer.nextOffset;
    assert.equal(numbers.length, Number(offset));
  }
  return numbers;
}

async function tailAll(caller: Caller, stream: string, more: JsonObject): Promise<number[]> {
  const request = { streams: [{ stream, start: { earliest: true }, endOffset: String(count) }], ...more };
  const { answers, error } = await caller.call("LogService/Tail", request);
  assert.equal(error, undefined, `${caller.name}: ${error?.message}`);
  return (answers as { batch?: Batch }[]).flatMap(({ batch }) => (batch === undefined ? [] : numbersIn(batch)));
}

/** One client per protocol, and a stock client. */
const names = ["gRPC", "grpc-js", "gRPC-Web over HTTP/1.1", "Connect over HTTP/2"];
const kinds = [...callerKinds().entries()].filter(([, { name }]) => names.includes(name));

describe("batches of 4 MiB, for clients that accept messages of 4 MiB", () => {
  let node: RealNode;
  let callers: Caller[] = [];
  let receipts: JsonObject[] = [];
  before(async () => {
    node = await startRealNode({ batchMaxBytes });
    callers = allCallers(node.url, clientMaxBytes);
    const [caller] = callers;
    assert.ok(caller);
    receipts = await fill(caller, "large");
  });
  after(async () => {
    for (const caller of callers) caller.close();
    await node.close();
  });

  for (const [at, { name }] of kinds)
    test(`${name}: each record comes once and in order`, { timeout: 60_000 }, async () => {
      const caller = callers[at];
      assert.ok(caller);
      assert.deepEqual(await readAll(caller, "large", {}), all);
      assert.deepEqual(await tailAll(caller, "large", { form: "FORM_PAYLOAD", maxBytes: 4 << 20 }), all);
    });

  test("tailrace verify accepts the receipts of these batches", { timeout: 60_000 }, async () => {
    const file = path.join(temporaryFolder(), "receipts");
    fs.writeFileSync(file, receipts.map((receipt) => JSON.stringify(receipt)).join("\n"));
    const { code, stdout, stderr } = await runCli(node.url, ["verify", "large", "--receipt", file]);
    assert.equal(code, 0, stderr);
    assert.equal(stdout.toString().match(/^proven/gm)?.length, batches.length);
  });
});

describe("records above 4 MiB", () => {
  let node: RealNode;
  before(async () => {
    node = await startRealNode({ recordMaxBytes: 6 << 20, batchMaxBytes: 7 << 20 });
  });
  after(() => node.close());

  test("are sent alone, to clients that accept them", { timeout: 60_000 }, async () => {
    const [caller, strict] = [...allCallers(node.url).slice(0, 1), ...allCallers(node.url, clientMaxBytes).slice(0, 1)];
    assert.ok(caller !== undefined && strict !== undefined);
    const records = [10, 5 << 20, 10].map((bytes, at) => {
      const value = Buffer.alloc(bytes);
      value.writeUInt32BE(at);
      return { value: value.toString("base64") };
    });
    await caller.call("LogService/Append", { stream: "huge", records });
    const parts: number[][] = [];
    for (let offset = 0; offset < 3; offset = (parts.at(-1)?.at(-1) ?? 3) + 1) {
      const { answers } = await caller.call("LogService/Read", { stream: "huge", start: { offset: String(offset) } });
      const [{ batches: read }] = answers as unknown as [{ batches: Batch[] }];
      parts.push(read.flatMap(numbersIn));
    }
    assert.deepEqual(parts, [[0], [1], [2]]);
    const { error } = await strict.call("LogService/Read", { stream: "huge", start: { offset: "1" } });
    assert.equal(error?.code, "resource_exhausted");
    for (const one of [caller, strict]) one.close();
  });
});

test("a node without the stream forwards reads of 4 MiB batches", { timeout: 60_000 }, async () => {
  const folder = temporaryFolder();
  const cluster = await newCluster(folder, ["a", "b"], { batchMaxBytes });
  cluster.place = () => ["a"];
  const nodes = await Promise.all(cluster.ids.map((id) => ServedNode.start(cluster, id)));
  const callers = nodes.flatMap(({ url }) => allCallers(url, clientMaxBytes).filter(({ name }) => name === "grpc-js"));
  const [holder, other] = callers;
  assert.ok(holder !== undefined && other !== undefined);
  await fill(holder, "there");
  assert.deepEqual(await readAll(other, "there", {}), all);
  assert.deepEqual(await tailAll(other, "there", {}), all);
  for (const caller of callers) caller.close();
  for (const node of nodes) await node.kill();
});
