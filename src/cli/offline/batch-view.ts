import { viewOf } from "../../base/bytes.ts";
import { predecessorOf } from "../../log/format/batch-chain.ts";
import { batchHeader } from "../../log/format/format.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import type { BatchPlace } from "../../offline/check/log-findings.ts";
import { metaGroup } from "../../offline/check/streams-seen.ts";
import { toBatchMessage } from "../../wire/batch-message.ts";
import { metaChangesJson } from "../../wire/control-payload.ts";
import { JsonPrinter } from "../read/json-printer.ts";
import { hex, kindName, messageOf, timeOf } from "./log-summary.ts";

/** One batch as `inspect --batch` prints it. Its records are formatted as by `read --json`. */
export function batchView(batch: StoredBatch, { file, position }: BatchPlace): object {
  const view = viewOf(batch.header);
  const { producer } = batch;
  const before = predecessorOf(batch);
  return {
    file,
    position,
    bytes: batch.header.length + batch.payload.length,
    kind: kindName(batch.kind),
    streamId: batch.group,
    index: batch.index,
    baseOffset: batch.baseOffset,
    records: batch.recordCount,
    term: batch.term,
    appendTime: timeOf(batch.appendTimeMicros),
    codec: batch.codec,
    flags: view.getUint16(batchHeader.flagsAt, true),
    payloadBytes: batch.payloadBytes,
    headerCrc: crcText(view.getUint32(batchHeader.crcAt, true)),
    payloadCrc: crcText(view.getUint32(batchHeader.payloadCrcAt, true)),
    producer: producer && { id: hex(producer.id), epoch: producer.epoch, sequence: producer.sequence },
    digest: hex(batch.digest),
    before: before && { term: before.term, digest: hex(before.digest) },
    ...contentOf(batch),
  };
}

function contentOf(batch: StoredBatch): object {
  if (batch.kind !== BatchKind.records) return { says: messageOf(batch) };
  if (batch.group === metaGroup) return { changes: metaChangesJson(batch.payload) };
  const printer = new JsonPrinter();
  try {
    printer.add(toBatchMessage(batch, 0, batch.recordCount, "payload"), 0, batch.recordCount);
  } catch {
    return { payload: hex(batch.payload) };
  }
  const lines = Buffer.concat(printer.takeAll()).toString().trim().split("\n");
  return { content: lines.map((line) => JSON.parse(line)) };
}

function crcText(crc: number): string {
  return crc.toString(16).padStart(8, "0");
}
