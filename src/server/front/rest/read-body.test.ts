import assert from "node:assert/strict";
import { test } from "node:test";
import { payloadOf } from "../../../../test/support/streams.ts";
import { BatchKind } from "../../../model/batch.ts";
import { builtInSettings } from "../../../model/stream-settings.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import { recordsResponse } from "./read-body.ts";

const batches = 20;
const recordsEach = 1_000;

/** A response with many small records. */
function answerOf(): ReadOutput {
  const payload = payloadOf(...new Array<string>(recordsEach).fill("x"));
  const none = new Uint8Array(0);
  const batch = {
    kind: BatchKind.records,
    codec: 0,
    group: 1,
    term: 1,
    index: 1,
    baseOffset: 0,
    appendTimeMicros: 0,
    recordCount: recordsEach,
    payload,
    payloadBytes: payload.length,
    digest: none,
    header: none,
  };
  const slices = Array.from({ length: batches }, (): BatchSlice => ({ batch, skip: 0, take: recordsEach }));
  const nextOffset = batches * recordsEach;
  return {
    batches: slices,
    streamId: 1,
    nextOffset,
    logStart: 0,
    highWatermark: nextOffset,
    lagMs: 0,
    closeReason: undefined,
    keeping: builtInSettings,
    isImmutable: true,
  };
}

/** Turns of the event loop until `work` is done: in each of them, the node can do something else. */
async function turnsDuring(work: Promise<unknown>): Promise<number> {
  let turns = 0;
  let isDone = false;
  const count = () => {
    turns++;
    if (!isDone) setImmediate(count);
  };
  setImmediate(count);
  await work;
  isDone = true;
  return turns;
}

test("other calls are served between the batches of a large response", async () => {
  const respond = (format: "json" | "text") => {
    const options = { turns: { take: () => undefined }, headers: {} };
    return recordsResponse(answerOf(), { format, values: undefined }, options);
  };
  assert.ok((await turnsDuring(respond("json"))) >= batches, "as JSON");
  assert.ok((await turnsDuring(respond("text"))) >= batches, "as lines");
});
