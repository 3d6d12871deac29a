import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { LocalStream } from "./local-stream.ts";

test("a lookup of a trimmed record reports the log start, not a deleted stream", async () => {
  const { stream } = await (await streamsOf(new MemoryFolder())).create("a", {});
  assert.ok(stream instanceof LocalStream);
  for (const value of ["x", "y", "z"]) await stream.append(payloadOf(value));
  await stream.trim(2);
  const facts = { stream: "a", logStart: 2, nextOffset: 3 };
  await assertRejectsWith(stream.log.times.of(0), { reason: "below_log_start", facts });
});
