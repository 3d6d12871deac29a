import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { AppendError, RequestError } from "../../client/index.ts";
import { ErrorDetailSchema } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { LineBatcher } from "./line-batcher.ts";
import { findLongLine } from "./long-line.ts";

test("the lines before a line that is too long don't close the stream", () => {
  const batcher = new LineBatcher({});
  batcher.begin("input");
  batcher.take(Buffer.from(`short\n${"long".repeat(100)}\nlast\n`), 0);
  const detail = create(ErrorDetailSchema, { limit: { name: "record_max_bytes", value: 100n } });
  const rejection = new AppendError(new RequestError("refused", Code.ResourceExhausted, "too large", detail), 0, 3);
  const { before } = findLongLine(rejection, { ...batcher.takeBatch(), close: true, closeReason: "failed" }) ?? {};
  assert.deepEqual([before?.records, before?.close, before?.closeReason], [1, false, undefined]);
});
