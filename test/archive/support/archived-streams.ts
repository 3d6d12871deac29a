/**
 * Fills streams on real nodes, moves them to the archive, and reads them back. A record's value begins with its offset.
 * @module
 */
import assert from "node:assert/strict";
import type { NodeClient } from "../../../src/client/index.ts";
import { Form } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import type { MemoryBucket } from "../../support/memory-bucket.ts";
import { StoredChain } from "../../support/stored-chain.ts";
import { until } from "../../support/until.ts";

/** These many records make a segment large enough to be sealed. */
export const segmentRecords = 110;
const valueBytes = 10_000;
const batchRecords = 10;

export function archiveArgs(location: string): string[] {
  return ["--archive", location, "--retention-interval", "1s"];
}

export function textOf(offset: number): string {
  return `${offset}`.padEnd(valueBytes, ".");
}

export function offsetIn(value: Uint8Array | string | undefined): number {
  const text = Buffer.from(value ?? "").toString();
  const offset = Number.parseInt(text, 10);
  assert.ok(text === textOf(offset), `a record has changed: ${text.slice(0, 40)}`);
  return offset;
}

export function range(start: number, end: number): number[] {
  return Array.from({ length: end - start }, (_, at) => start + at);
}

export function at(offset: number) {
  return { at: { case: "offset", value: BigInt(offset) } } as const;
}

/** Appends the records from `start` to `end`, and resolves with the receipts. */
export async function fill({ log }: NodeClient, stream: string, start = 0, end = start + segmentRecords) {
  const receipts = [];
  for (let offset = start; offset < end; offset += batchRecords) {
    const records = range(offset, Math.min(offset + batchRecords, end)).map((each) => ({
      value: Buffer.from(textOf(each)),
    }));
    receipts.push(await log.append({ stream, records, expectedOffset: BigInt(offset) }));
  }
  return receipts;
}

/** Moves all records of a stream to the archive. Later ones stay on the disk. */
export async function evict(client: NodeClient, name: string): Promise<void> {
  await client.streams.updateStream({ name, settings: { localRetentionAgeS: 1n } });
  await untilEvicted(client, name);
  await client.streams.updateStream({ name, settings: { localRetentionAgeS: 0n } });
}

/** Waits until the answering replica has no record below `endOffset` on its disk. Default: the stream's end. */
export async function untilEvicted({ streams }: NodeClient, name: string, endOffset?: number): Promise<void> {
  let last: unknown;
  const isEvicted = async () => {
    const { stream } = await streams.getStream({ name });
    last = stream?.archive?.localStart;
    return Number(last) >= (endOffset ?? Number(stream?.highWatermark));
  };
  await until(isEvicted, () => `the local part of ${name} starts at ${last}`);
}

/** The offsets in the values of a stream, from `start` to its end. */
export async function readOffsets({ log }: NodeClient, stream: string, start = 0): Promise<number[]> {
  const offsets: number[] = [];
  for (;;) {
    const { batches, nextOffset, highWatermark } = await log.read({ stream, start: at(start + offsets.length) });
    offsets.push(...batches.flatMap(({ records }) => records.map(({ value }) => offsetIn(value))));
    if (nextOffset >= highWatermark) return offsets;
  }
}

/** Yields all stored batches of a stream, and verifies their digest chain. */
export async function* storedBatches({ log }: NodeClient, stream: string): AsyncGenerator<Batch> {
  const chain = new StoredChain();
  for (let startIndex = 0n; ;) {
    const { batches } = await log.read({ stream, start: at(chain.nextOffset), startIndex, form: Form.STORED });
    if (batches.length === 0) return;
    for (const batch of batches) {
      chain.add(batch);
      startIndex = batch.index + 1n;
      yield batch;
    }
  }
}

/** Leaves all downloads of pieces unanswered, until the returned function is called. */
export function holdDownloads(bucket: MemoryBucket): () => void {
  let release = () => {};
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  bucket.before = ({ line }) => (isDownload(line) ? released : undefined);
  return release;
}

export function isDownload(line: string): boolean {
  return /^GET archive\/\d/.test(line);
}
