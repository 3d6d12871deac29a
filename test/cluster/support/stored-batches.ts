/**
 * Streams whose batches are in segments, and ways to change those batches on a node's disk.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { connect, text } from "../../../src/client/index.ts";
import { batchesIn, segmentsOf } from "../../offline/folders.ts";
import { until } from "../../support/until.ts";

/** Large enough that each batch is written directly to a segment. Four of them fill a segment of 1 MiB. */
const valueBytes = 300_000;

export const values = Array.from({ length: 10 }, (_, offset) => `<${offset}>`.padEnd(valueBytes, "."));

/** Creates a stream with one batch for each of `values`, and returns its id. */
export async function fillStream(url: string, name: string, replicationFactor?: bigint): Promise<number> {
  await using client = connect(url);
  const settings = { segmentMaxBytes: 1n << 20n, ...(replicationFactor ? { replicationFactor } : {}) };
  const { stream } = await client.services.streams.createStream({ name, settings });
  for (const value of values) await client.stream(name, { codec: text }).append(value);
  return Number(stream?.id);
}

interface FoundBatch {
  readonly file: string;
  readonly position: number;
  readonly batch: Buffer;
  readonly digestBefore: Buffer;
}

/** The stored batch with the record at `offset`, if it is in a segment. */
export function storedBatch(data: string, id: number, offset: number): FoundBatch | undefined {
  if (!fs.existsSync(path.join(data, `groups/${id}/1`))) return undefined;
  for (const segment of segmentsOf(data, id)) {
    const file = path.join(data, segment);
    const bytes = fs.readFileSync(file);
    let digestBefore = Buffer.alloc(0);
    for (const { position, length } of batchesIn(data, segment)) {
      const batch = bytes.subarray(position, position + length);
      if (length > valueBytes && batch.includes(`<${offset}>.`)) return { file, position, batch, digestBefore };
      digestBefore = batch.subarray(96, 128);
    }
  }
  return undefined;
}

/** Changes the batch with the record at `offset` in place, once the node has stored all of `values`. */
export async function changeBatch(
  data: string,
  { id, offset }: { id: number; offset: number },
  change: (batch: Buffer, digestBefore: Buffer) => void,
): Promise<void> {
  await until(() => storedBatch(data, id, values.length - 1) !== undefined);
  const found = storedBatch(data, id, offset);
  assert.ok(found, `no segment has offset ${offset}`);
  change(found.batch, found.digestBefore);
  const handle = fs.openSync(found.file, "r+");
  fs.writeSync(handle, found.batch, 0, found.batch.length, found.position);
  fs.closeSync(handle);
}

/** Flips a bit of the payload. */
export function flipBit(batch: Buffer): void {
  batch[1000] = (batch[1000] ?? 0) ^ 1;
}

/** Reads all of a stream by REST. Fails at the first error. */
export async function readByRest(url: string, stream: string, from = "0"): Promise<string[]> {
  const read: string[] = [];
  for (let next = from; read.length === 0 || Number(next) < values.length;) {
    const response = await fetch(`${url}/v1/streams/${stream}/records?from=${next}`, {
      headers: { accept: "text/plain" },
    });
    const body = await response.text();
    if (!response.ok) throw new Error(`${response.status}: ${body}`);
    read.push(...body.trimEnd().split("\n"));
    next = response.headers.get("tailrace-next-offset") ?? "";
  }
  return read;
}

/** Compares without printing megabytes. */
export function assertValues(read: readonly unknown[], what: string): void {
  const differences = values.flatMap((value, offset) => (read[offset] === value ? [] : [offset]));
  assert.deepEqual({ differences, count: read.length }, { differences: [], count: values.length }, what);
}
