import assert from "node:assert/strict";
import { test } from "node:test";
import { create, toBinary, toJsonString } from "@bufbuild/protobuf";
import { BinaryWriter } from "@bufbuild/protobuf/wire";
import fc from "../../../test/support/properties.ts";
import { payloadOf } from "../../../test/support/streams.ts";
import { joinBytes } from "../../base/bytes.ts";
import { atOnce, runSteps, StepMeter, sharedWork, stepBytes } from "../../base/steps.ts";
import { BatchKind } from "../../model/batch.ts";
import { recordsTag } from "../../model/records.ts";
import type { BatchSlice } from "../../stream/types.ts";
import { toBatchMessage } from "../../wire/batch-message.ts";
import { BatchSchema, RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { dataEvent } from "./durable-streams/events.ts";
import { bodyOfSlices } from "./durable-streams/messages.ts";
import { addBatchJson, TextParts } from "./record-encoding.ts";

function sliceOf(payload: Uint8Array, recordCount: number, skip = 0): BatchSlice {
  const place = { group: 1, term: 1, index: 1, baseOffset: 0, appendTimeMicros: 1 };
  const content = { kind: BatchKind.records, codec: 0, recordCount, payload, payloadBytes: payload.length };
  const batch = { ...place, ...content, digest: Uint8Array.of(1), header: Uint8Array.of(2) };
  return { batch, skip, take: recordCount - skip };
}

test("a batch has the JSON of protobuf-es, even if its records repeat fields", async () => {
  const bytes = fc.oneof(fc.uint8Array(), fc.constant(new Uint8Array(3_001)));
  const headers = fc.array(fc.record({ name: fc.constantFrom("a", '"é\n', "\ufeffa"), value: bytes }), {
    maxLength: 2,
  });
  const time = fc.record({ seconds: fc.bigInt(-2n, 2n), nanos: fc.nat(2) });
  const part = fc
    .record({ key: bytes, value: bytes, headers, time }, { requiredKeys: [] })
    .map((fields) => toBinary(RecordSchema, create(RecordSchema, fields)));
  const record = fc
    .array(part, { maxLength: 2 })
    .map((parts) => new BinaryWriter().uint32(recordsTag).bytes(joinBytes(parts)).finish());
  await fc.assert(
    fc.property(
      fc.array(record, { minLength: 1 }),
      fc.nat(1),
      fc.constantFrom("records", "payload", "stored"),
      (records, skip, form) => {
        const slice = sliceOf(joinBytes(records), records.length, skip);
        const text = new TextParts();
        atOnce(addBatchJson(text, new StepMeter(), slice, form));
        assert.equal(
          Buffer.concat(text.take()).toString(),
          toJsonString(BatchSchema, toBatchMessage(slice.batch, skip, slice.take, form)),
        );
      },
    ),
  );
});

test("a step may end anywhere in the line breaks of an event", () => {
  for (let short = 0; short < 12; short++) {
    const line = "x".repeat(3 * stepBytes - short);
    const event = atOnce(dataEvent([sliceOf(payloadOf(` ${line}\r\n  a\r\r \n`), 1)], "text/plain", ""));
    assert.equal(Buffer.concat(event).toString(), `event: data\ndata:  ${line}\ndata:   a\ndata:\ndata:  \ndata:\n\n`);
  }
});

test("readers that share an encoding don't depend on the one that began it", async () => {
  const values = Array.from({ length: 10_000 }, (_, at) => String(at));
  const work = sharedWork(bodyOfSlices([sliceOf(payloadOf(...values), values.length)], "application/json"));
  await assert.rejects(async () => runSteps(work, () => Promise.reject(new Error("the call has ended"))));
  const bodies = await Promise.all([1, 2].map(() => runSteps(work, () => Promise.resolve())));
  for (const body of bodies) assert.equal(Buffer.from(body).toString(), `[${values}]`);
});
