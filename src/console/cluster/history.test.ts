import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { assemble } from "../../cluster/diagnosis/overview.ts";
import { GetServersResponseSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { GetActivityResponseSchema } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { History, historyMaxMs, type Measure, measured } from "./history.ts";

interface Counters {
  readonly startedS?: number;
  readonly records?: number;
  readonly appends?: number;
  readonly appendMs?: number;
}

/** Adds a sample of the nodes a and b. A node without counters didn't answer. */
function add(history: History, atS: number, nodes: Record<string, Counters>, { id = "one", skewMs = 0 } = {}): void {
  const status = create(GetServersResponseSchema, { cluster: { id }, servers: [{ id: "a" }, { id: "b" }] });
  const activities = Object.entries(nodes).map(([node, { startedS = 0, records = 0, appends = 0, appendMs = 0 }]) => {
    const value = create(GetActivityResponseSchema, {
      started: { seconds: BigInt(startedS) },
      uptimeMs: BigInt(1000 * (atS - startedS)),
      appendedRecords: BigInt(records),
      timedAppends: BigInt(appends),
      appendMicros: BigInt(1000 * appendMs),
    });
    return [node, { ok: true, value }] as const;
  });
  const sample = { atMs: 1000 * atS + skewMs, overview: assemble([status], []), activities: new Map(activities) };
  history.add(sample, 1000 * atS);
}

function line(history: History, measure: Measure = "appendedRecordsPerS"): (number | undefined)[] {
  return history.points.map((point) => measured(point, measure));
}

test("the nodes' rates are added up, whichever node collects them and whatever its clock says", () => {
  const history = new History();
  add(history, 2, { a: { records: 0 }, b: { records: 1000 } });
  add(history, 4, { b: { records: 1020 }, a: { records: 200 } }, { skewMs: -60_000 });
  add(history, 6, { a: { records: 400 }, b: { records: 1040 } });
  assert.deepEqual(line(history), [undefined, 110, 110]);
});

test("a restart causes neither a negative rate nor a peak", () => {
  const history = new History();
  add(history, 2, { a: { records: 9000 } });
  add(history, 4, { a: { records: 9200 } });
  add(history, 6, { a: { startedS: 5, records: 50 } });
  add(history, 8, { a: { startedS: 5, records: 250 } });
  assert.deepEqual(line(history), [undefined, 100, undefined, 100]);
});

test("a missed sample is filled in when the node answers again", () => {
  const history = new History();
  add(history, 2, { a: { records: 0 }, b: { records: 0 } });
  add(history, 4, { a: { records: 200 } });
  add(history, 6, { a: { records: 400 }, b: { records: 40 } });
  assert.deepEqual(line(history), [undefined, 110, 110]);
});

test("a long pause breaks the line", () => {
  const history = new History();
  for (const atS of [2, 4, 100, 102]) add(history, atS, { a: { records: 100 * atS } });
  assert.deepEqual(line(history), [undefined, 100, undefined, 100]);
});

test("the latency of the cluster is the mean of its appends, not of its nodes", () => {
  const history = new History();
  add(history, 2, { a: {}, b: {} });
  add(history, 4, { a: { appends: 90, appendMs: 90 }, b: { appends: 10, appendMs: 110 } });
  assert.deepEqual(line(history, "meanAppendMs"), [undefined, 2]);
});

test("the history is bounded, and starts anew for another cluster", () => {
  const history = new History();
  for (let atS = 0; atS < 2000; atS += 2) add(history, atS, { a: {} });
  assert.equal(history.points.length, historyMaxMs / 2000 + 1);
  add(history, 2000, { a: {} }, { id: "another" });
  assert.deepEqual(line(history), [undefined]);
});
