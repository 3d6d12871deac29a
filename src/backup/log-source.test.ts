import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { type NodeClient, RequestError } from "../client/index.ts";
import { ErrorDetailSchema, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { type LogRange, LogSource } from "./log-source.ts";

/** Its batches have left the disks since the range was fetched. */
const range: LogRange = {
  id: 7,
  name: "orders",
  startIndex: 0,
  endIndex: 9,
  digest: "00".repeat(32),
  nextOffset: 9,
  bytes: 900,
  segmentIndexes: [0],
  lastSegmentBytes: 900,
  archived: undefined,
};

test("a wait for the archive is announced once, and its error names the cause and what to do", async () => {
  const why = "the archive's object for offsets 0 to 3 is missing";
  let calls = 0;
  const readLog = async () => {
    const [code, reason] = ++calls <= 4 ? [Code.Unavailable, Reason.NOT_READY] : [Code.DataLoss, Reason.DAMAGED];
    throw new RequestError("refused", code, why, create(ErrorDetailSchema, { reason, needsArchive: true }));
  };
  const notices: string[] = [];
  const source = new LogSource({ streams: { readLog } } as unknown as NodeClient, (text) => notices.push(text));
  const message = /archived records of stream "orders".*0 to 3 is missing.*"tailrace archive check".*--exclude orders/;
  await Promise.all([1, 2].map((index) => assert.rejects(source.positionAt(range, index), message)));
  assert.deepEqual(notices, [`Waiting for the cluster's archive, for about a minute: ${why}.`]);
});

test("a wait for a leader is announced once", async () => {
  let calls = 0;
  const readLog = async () => {
    const [code, reason] =
      ++calls <= 2 ? [Code.Unavailable, Reason.NOT_READY] : [Code.NotFound, Reason.STREAM_NOT_FOUND];
    throw new RequestError("refused", code, "no majority", create(ErrorDetailSchema, { reason }));
  };
  const notices: string[] = [];
  await new LogSource({ streams: { readLog } } as unknown as NodeClient, (text) => notices.push(text)).rangeOf(
    "orders",
  );
  assert.deepEqual(notices, ['Waiting for a leader of "orders", for about a minute: no majority.']);
});
